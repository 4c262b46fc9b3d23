"""Parsing and validation of the operands of `$jsonSchema` keywords, with MongoDB's errors."""

from __future__ import annotations

from typing import Any, NoReturn

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.filters.operands import parse_non_negative_long
from psdb_query.filters.predicates import NUMBERS


def mismatch(keyword: str, rest: str) -> NoReturn:
    """Raise TypeMismatch (14) for an operand of the wrong type."""
    raise MongoError(Code.TYPE_MISMATCH, f"$jsonSchema keyword '{keyword}' {rest}")


def invalid(keyword: str, rest: str) -> NoReturn:
    """Raise FailedToParse (9) for an operand with an invalid value."""
    raise MongoError(Code.FAILED_TO_PARSE, f"$jsonSchema keyword '{keyword}' {rest}")


def number(spec: Document, keyword: str) -> Any:
    if spec[keyword].__class__ not in NUMBERS:
        mismatch(keyword, "must be a number")
    return spec[keyword]


def boolean(spec: Document, keyword: str) -> bool:
    value = spec[keyword]
    if value.__class__ is not bool:
        mismatch(keyword, "must be a boolean")
    return bool(value)


def string(spec: Document, keyword: str) -> str:
    value = spec[keyword]
    if value.__class__ is not str:
        mismatch(keyword, "must be a string")
    return str(value)


def document(spec: Document, keyword: str) -> Document:
    value = spec[keyword]
    if value.__class__ is not dict:
        mismatch(keyword, "must be an object")
    out: Document = value
    return out


def count(spec: Document, keyword: str) -> int:
    """Parse a non-negative integer."""
    return parse_non_negative_long(keyword, spec[keyword])


def strings(value: Any, keyword: str) -> list[str]:
    """Parse a non-empty array of distinct strings."""
    if value.__class__ is not list:
        mismatch(keyword, f"must be an array, but found an element of type {type_name(value)}")
    if not value:
        invalid(keyword, "cannot be an empty array")
    for item in value:
        if item.__class__ is not str:
            mismatch(
                keyword,
                f"must be an array of strings, but found an element of type: {type_name(item)}",
            )
    if len(set(value)) != len(value):
        invalid(keyword, "array cannot contain duplicate values")
    return list(value)


def schemas(spec: Document, keyword: str) -> list[Document]:
    """Parse a non-empty array of objects."""
    value = spec[keyword]
    if value.__class__ is not list:
        mismatch(keyword, "must be an array")
    if not value:
        message = f"$jsonSchema keyword '{keyword}' must be a non-empty array"
        raise MongoError(Code.BAD_VALUE, message)
    for item in value:
        if item.__class__ is not dict:
            mismatch(
                keyword,
                f"must be an array of objects, but found an element of type {type_name(item)}",
            )
    return list(value)


def unordered_key(value: Any) -> bytes:
    """Return an equality key that ignores the order of fields."""
    return order.key(_sorted(value))


def _sorted(value: Any) -> Any:
    if value.__class__ is dict:
        return {name: _sorted(value[name]) for name in sorted(value)}
    if value.__class__ is list:
        return [_sorted(item) for item in value]
    return value
