"""Parsing of `writeConcern`, shared by members, routers and the cluster-wide default.

In the result, numbers are integers, and `w` is a count, a mode name or a `{tag: count}` document.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of, type_name
from psdb_server.arguments import numbers
from psdb_server.arguments.fields import Field, FieldSet

_MEMBERS_MAX: Final = 50
_INT_MAX: Final = 2**31 - 1
PROVENANCES: Final = (
    "clientSupplied",
    "customDefault",
    "getLastErrorDefaults",
    "implicitDefault",
    "internalWriteDefault",
)
"""The valid values of `provenance` in a read or write concern."""

_FIELDS: Final = FieldSet(
    "WriteConcernOptions",
    (
        Field("w"),
        Field("j", "safe bool"),
        Field("wtimeout"),
        Field("fsync", "safe bool"),
        Field("provenance", "string"),
        Field("getLastError"),
        Field("wOpTime"),
        Field("wElectionId"),
    ),
)


def check_provenance(value: str, owner: str) -> None:
    """Raise BadValue (2) for an unknown provenance."""
    if value not in PROVENANCES:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{value}' for field '{owner}.provenance' is not a valid value.",
        )


def _parse_w(w: Any) -> Any:
    """Parse `w`. Null becomes the empty mode name."""
    if w is None or type(w) is str:
        if w is not None and "\0" in w:
            raise MongoError(103742, f"illegal embedded NUL byte in write concern {w}")
        return w or ""
    if type(w) is dict:
        return _tags(w)
    if not numbers.is_number(w):
        raise _parse_error(f"w has to be a number, string, or object; found: {type_name(w)}")
    if numbers.is_nan(w):
        raise _parse_error("w cannot be NaN")
    number = numbers.truncated(w, "WriteConcernOptions.w")
    if not 0 <= number <= _MEMBERS_MAX:
        raise _parse_error(
            "w has to be a non-negative number and not greater than "
            f"{_MEMBERS_MAX}; found: {number}"
        )
    return number


def _tags(w: Document) -> Document:
    if not w:
        raise _parse_error("tagged write concern requires tags")
    for name, value in w.items():
        if not numbers.is_number(value):
            raise _parse_error(
                "tags must be a single level document with only number values; found: "
                f"{name}: {text_of(value)}"
            )
    return {
        name: max(-_INT_MAX - 1, min(numbers.truncated(value, name), _INT_MAX))
        for name, value in w.items()
    }


def _timeout_ms(wtimeout: Any) -> int:
    """Parse `wtimeout`. A non-numeric or negative value means no limit."""
    if not numbers.is_number(wtimeout):
        return 0
    milliseconds = numbers.truncated(wtimeout, "WriteConcernOptions.wtimeout")
    if milliseconds > _INT_MAX:
        raise _parse_error("wtimeout must be a 32-bit integer")
    return max(0, milliseconds)


def _parse_error(message: str) -> MongoError:
    return MongoError(Code.FAILED_TO_PARSE, message)


_PARSERS: Final[dict[str, Callable[[Any], Any]]] = {"w": _parse_w, "wtimeout": _timeout_ms}


def parse_write_concern(value: Any) -> Document:
    """Parse a write concern.

    Raises:
        MongoError: TypeMismatch (14), IDLUnknownField (40415), FailedToParse (9) or BadValue (2).
    """
    if type(value) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f'"writeConcern" had the wrong type. Expected object, found {type_name(value)}',
        )
    concern = _FIELDS.parse(value)
    if concern.get("fsync") and concern.get("j"):
        raise _parse_error("fsync and j options cannot be used together")
    if "provenance" in concern:
        check_provenance(concern["provenance"], _FIELDS.owner)
    return {
        name: _PARSERS[name](item) if name in _PARSERS else item for name, item in concern.items()
    }


def check_write_concern(reply: Document) -> None:
    """Raise a reply's `writeConcernError`, for a step that later ones must not follow."""
    if (failure := reply.get("writeConcernError")) is not None:
        raise MongoError(failure["code"], failure["errmsg"])
