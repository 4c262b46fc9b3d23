"""Factories for field validators: enumerations, bounded integers and nested documents.

Use them as the kind of a `Field` when no entry of `psdb_server.arguments.fields.CHECKS` is specific
enough. Nested documents are then validated with the command, before its handler runs.
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments import numbers
from psdb_server.arguments.fields import CHECKS, Check, Field, FieldSet


def choice(*words: str) -> Check:
    """Accept one of the given strings. Raises TypeMismatch (14) or BadValue (2) otherwise."""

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
    """Accept a number, truncated to an integer. Raises BadValue (2) if it is out of bounds."""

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
    """Accept a document with the given fields. Errors name a field by its full path."""
    by_path: dict[str, FieldSet] = {}

    def check(value: Any, path: str) -> Document:
        found = by_path.get(path)
        if found is None:
            found = by_path[path] = FieldSet(path, fields, strict=strict)
        return found.parse(CHECKS["object"](value, path))

    return check
