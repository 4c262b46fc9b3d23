"""Kinds of fields that are made to measure: words of a list, numbers in bounds, documents.

They stand in a `Field` where a name of `psdb_server.arguments.fields.CHECKS` does not say enough. What a
command's document holds is checked with the command, before its handler sees any of it.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments import numbers
from psdb_server.arguments.fields import CHECKS, Check, Field, FieldSet


def choice(*words: str) -> Check:
    """Take one of some words; 14 for what is no string, 2 for another one."""

    def check(value: Any, path: str) -> str:
        word: str = CHECKS["string"](value, path)
        if word not in words:
            raise MongoError(
                Code.BAD_VALUE,
                f"Enumeration value '{word}' for field '{path}' is not a valid value.",
            )
        return word

    return check


def within(least: int, most: int) -> Check:
    """Make a whole number of any; 2 for one out of bounds."""

    def check(value: Any, path: str) -> int:
        number = numbers.at_least(least, value, path)
        if number > most:
            raise MongoError(
                Code.BAD_VALUE,
                f"BSON field '{path.rpartition('.')[2]}' value must be <= {most}, actual value "
                f"'{number}'",
            )
        return number

    return check


def struct(*fields: Field, strict: bool = True) -> Check:
    """Take a document of certain fields; errors name them by their whole path."""
    by_path: dict[str, FieldSet] = {}

    def check(value: Any, path: str) -> Document:
        found = by_path.get(path)
        if found is None:
            found = by_path[path] = FieldSet(path, fields, strict=strict)
        return found.parse(CHECKS["object"](value, path))

    return check
