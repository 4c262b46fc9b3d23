"""Declarative validation of command fields, equivalent to MongoDB's IDL parser.

A command declares a tuple of `Field`, and `FieldSet.parse` validates a document against it. As in
MongoDB, null or undefined counts as an absent field, except for the kinds in `TAKES_NULL`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents.repeated_names import single_valued
from psdb_base.documents.values import UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.expressions.core import truthy
from psdb_server.arguments import numbers
from psdb_server.arguments.numbers import is_number

__all__ = ["CHECKS", "Field", "FieldSet", "is_number", "type_name"]


def _wrong_type(value: Any, path: str, expected: str) -> MongoError:
    return MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected type '{expected}'",
    )


def _bool(value: Any, path: str) -> bool:
    if type(value) is bool:
        return value
    raise _wrong_type(value, path, "bool")


def _safe_bool(value: Any, path: str) -> bool:
    if type(value) is bool:
        return value
    if is_number(value):
        return bool(value if type(value) is not Decimal128 else value.to_decimal())
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', "
        "expected types '[bool, long, int, decimal, double]'",
    )


def _number(value: Any, path: str) -> Any:
    if is_number(value):
        return value
    raise _wrong_type(value, path, "number")


def _string(value: Any, path: str) -> str:
    if type(value) is str:
        return value
    raise _wrong_type(value, path, "string")


def _object(value: Any, path: str) -> Document:
    if type(value) is dict:
        return value
    raise _wrong_type(value, path, "object")


def _array(value: Any, path: str) -> list[Any]:
    if type(value) is list:
        return value
    raise _wrong_type(value, path, "array")


def _objects(value: Any, path: str) -> list[Document]:
    """Accept an array of documents, dropping null elements."""
    for index, item in enumerate(_array(value, path)):
        if type(item) is not dict and item not in (None, UNDEFINED):
            raise _wrong_type(item, f"{path}.{index}", "object")
    return [item for item in value if type(item) is dict]


def _date(value: Any, path: str) -> DatetimeMS:
    if type(value) is DatetimeMS:
        return value
    raise _wrong_type(value, path, "date")


def _timestamp(value: Any, path: str) -> Timestamp:
    if type(value) is Timestamp:
        return value
    raise _wrong_type(value, path, "timestamp")


def _uuid(value: Any, path: str) -> Binary:
    if type(value) is Binary and value.subtype == 4 and len(value) == 16:
        return value
    subtype = value.subtype if type(value) is Binary else 0
    if subtype == 4:
        raise MongoError(
            Code.INVALID_UUID, "uuid must be a 16-byte binary field with UUID (4) subtype"
        )
    if type(value) in (bytes, Binary):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{path}' is the wrong binData type '{_SUBTYPES.get(subtype, 'Custom')}', "
            "expected type 'UUID'",
        )
    raise _wrong_type(value, path, "binData")


_SUBTYPES: Final = {
    0: "general",
    1: "function",
    2: "byte array(deprecated)",
    3: "UUID(deprecated)",
    5: "MD5",
    6: "encrypt",
    7: "column",
    8: "sensitive",
    9: "vector",
}


def _binary(value: Any, path: str) -> Any:
    if type(value) in (bytes, Binary):
        return value
    raise _wrong_type(value, path, "binData")


def _truth(value: Any, _path: str) -> bool:
    """Convert any value to a boolean, as MongoDB's older commands do."""
    return truthy(value)


def _any(value: Any, _path: str) -> Any:
    return value


def _bool_not_null(value: Any, path: str) -> bool:
    if type(value) is bool:
        return value
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"Field '{path.rpartition('.')[2]}' should be a boolean value, but found: "
        f"{type_name(value)}",
    )


def _explain(value: Any, _path: str) -> bool:
    if type(value) is bool:
        return value
    raise MongoError(Code.TYPE_MISMATCH, "explain must be a boolean")


def _object_not_null(value: Any, path: str) -> Document:
    if type(value) is dict:
        return value
    name = path.rpartition(".")[2]
    raise MongoError(Code.TYPE_MISMATCH, f"Expected field {name}to be of type object")


def _pipeline(value: Any, _path: str) -> list[Any]:
    if type(value) is not list:
        raise MongoError(Code.TYPE_MISMATCH, "A pipeline must be an array of objects")
    for stage in value:
        if type(stage) is not dict:
            raise MongoError(
                Code.TYPE_MISMATCH, "Each element of the 'pipeline' array must be an object"
            )
    return value


def _long(value: Any, path: str) -> Int64:
    if type(value) is Int64:
        return value
    raise _wrong_type(value, path, "long")


def _longs(value: Any, path: str) -> list[Int64]:
    """Accept an array of 64-bit integers, dropping null elements."""
    items = enumerate(_array(value, path))
    return [
        _long(item, f"{path}.{index}") for index, item in items if item not in (None, UNDEFINED)
    ]


def _update(value: Any, _path: str) -> Document | list[Any]:
    """Accept an update document or an update pipeline."""
    if type(value) is dict:
        return value
    if type(value) is not list:
        raise MongoError(
            Code.FAILED_TO_PARSE, "Update argument must be either an object or an array"
        )
    return _pipeline(value, _path)


def _hint(value: Any, _path: str) -> str | Document:
    if type(value) in (str, dict):
        return value  # type: ignore[no-any-return]
    raise MongoError(Code.FAILED_TO_PARSE, "Hint must be a string or an object")


def _collection(value: Any, _path: str) -> str:
    if type(value) is str:
        return value
    if type(value) is Binary and value.subtype == 4:
        raise MongoError(
            Code.INVALID_NAMESPACE,
            "Collection name must be provided. UUID is not valid in this context",
        )
    raise MongoError(Code.INVALID_NAMESPACE, f"collection name has invalid type {type_name(value)}")


type Check = Callable[[Any, str], Any]
"""A validator: receives a value and its field path, and returns the parsed value or raises."""

type _Row = tuple[str, type | None, Check, bool, str]
"""A field's name, pass-through type, validator, whether null is a value, and path."""
_SHAPES_MAX: Final = 64

CHECKS: Final[dict[str, Check]] = {
    "any": _any,
    "array": _array,
    "binary": _binary,
    "bool": _bool,
    "bool, not null": _bool_not_null,
    "collection": _collection,
    "count": partial(numbers.at_least, 0),
    "date": _date,
    "exact": numbers.exact,
    "explain": _explain,
    "hint": _hint,
    "int": numbers.truncated,
    "long": _long,
    "longs": _longs,
    "number": _number,
    "object": _object,
    "object, not null": _object_not_null,
    "objects": _objects,
    "pipeline": _pipeline,
    "safe bool": _safe_bool,
    "string": _string,
    "text": _string,
    "timestamp": _timestamp,
    "truth": _truth,
    "update": _update,
    "uuid": _uuid,
    "whole": numbers.whole,
}

_PASS_THROUGH: Final[dict[str, type]] = {
    "array": list,
    "bool": bool,
    "bool, not null": bool,
    "collection": str,
    "object": dict,
    "object, not null": dict,
    "safe bool": bool,
    "string": str,
    "update": dict,
}
"""The pass-through type of each kind: values of this type are valid without a validator call."""

TAKES_NULL: Final = frozenset(
    {
        "any",
        "bool, not null",
        "collection",
        "explain",
        "hint",
        "object, not null",
        "pipeline",
        "update",
    }
)
"""Kinds whose validator receives null. For all other kinds, null means that the field is absent."""


def sample_rate(value: Any) -> float | None:
    """Return `sampleRate` as a float, or None. Raises BadValue (2) outside the range 0 to 1."""
    rate = None if value is None else float(str(value))
    if rate is not None and (rate < 0 or rate > 1):
        raise MongoError(Code.BAD_VALUE, "'sampleRate' must be between 0.0 and 1.0 inclusive")
    return rate


class Field(Struct, frozen=True):
    """The declaration of one command field.

    `kind` is a key of `CHECKS` or a validator built by `psdb_server.arguments.kinds`. Null counts
    as absent unless `takes_null` is set or the kind is in `TAKES_NULL`.
    """

    name: str
    kind: str | Check = "any"
    required: bool = False
    takes_null: bool = False


class FieldSet:
    """The fields of one command or statement, validated in one pass."""

    def __init__(self, owner: str, fields: tuple[Field, ...], *, strict: bool = True) -> None:
        self.owner = owner
        self.strict = strict
        self.by_name = {
            field.name: (
                _PASS_THROUGH.get(field.kind) if isinstance(field.kind, str) else None,
                CHECKS[field.kind] if isinstance(field.kind, str) else field.kind,
                field.takes_null or field.kind in TAKES_NULL,
                f"{owner}.{field.name}",
            )
            for field in fields
        }
        self.required = tuple(field.name for field in fields if field.required)
        self._shapes: dict[tuple[str, ...], list[_Row]] = {}

    def parse(self, document: Document, skip: frozenset[str] = frozenset()) -> Document:
        """Return the parsed values of the fields present in `document`.

        `skip` names fields that are validated elsewhere, such as the generic arguments.

        Raises:
            MongoError: IDLUnknownField (40415), IDLFailedToParse (40414) for a missing field,
                IDLDuplicateField (40413), or TypeMismatch (14).
        """
        rows = self._shapes.get(tuple(document))
        if rows is None:
            document = single_valued(document, self.owner)
            rows = self._rows(tuple(document), skip)
        result: Document = {}
        for name, plain, check, takes_null, path in rows:
            value = document[name]
            if type(value) is plain:
                result[name] = value
            elif takes_null or (value is not None and value is not UNDEFINED):
                result[name] = check(value, path)
        for name in self.required:
            if name not in result:
                raise MongoError(
                    40414, f"BSON field '{self.owner}.{name}' is missing but a required field"
                )
        return result

    def without_nulls(self, document: Document) -> Document:
        """Drop the options for which null means absent, and validate the other null ones."""
        given = document.copy()
        for name, (_, check, takes_null, path) in self.by_name.items():
            if name in given and given[name] is None and name != self.owner:
                if takes_null:
                    check(None, path)
                else:
                    del given[name]
        return given

    def _rows(self, names: tuple[str, ...], skip: frozenset[str]) -> list[_Row]:
        """Return the validators for these field names. Cached, since clients repeat shapes."""
        rows: list[_Row] = []
        for name in names:
            row = self.by_name.get(name)
            if row is not None:
                rows.append((name, *row))
            elif name not in skip and self.strict:
                # Validate the preceding fields first, so that errors come in document order.
                return [*rows, (name, None, self._unknown, True, f"{self.owner}.{name}")]
        if self.strict:  # only declared names get here, so cache keys are small
            if len(self._shapes) >= _SHAPES_MAX:
                self._shapes.clear()
            self._shapes[names] = rows
        return rows

    @staticmethod
    def _unknown(_value: Any, path: str) -> Any:
        message = f"BSON field '{path}' is an unknown field."
        if path.endswith(".jsonSchema"):  # a driver with automatic encryption has the wrong address
            hint = "This command may be meant for a mongocryptd process."
            raise MongoError(4662500, f"{message} {hint}")
        raise MongoError(40415, message)
