"""Conversion of Extended JSON v2 and of mongo shell notation to BSON, without losing any type."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb.tools import notation
from psdb_base import bson_codec, extjson
from psdb_base.errors import MongoError
from psdb_base.values import UNDEFINED

_DECODER: Final = json.JSONDecoder()
_DEPRECATED_TYPES: Final = frozenset({"$dbPointer", "$symbol", "$undefined"})


class JsonSyntaxError(ValueError):
    """Invalid syntax at `position`, an offset into the text."""

    def __init__(self, message: str, position: int) -> None:
        super().__init__(message)
        self.position = position


def parse_document(text: str, start: int, *, legacy: bool) -> tuple[bytes, int]:
    """Parse the document at offset `start`; return its BSON and the offset after it.

    Raises JsonSyntaxError for invalid syntax, and ValueError for a value that BSON cannot hold.
    """
    try:
        if legacy:
            parser = _LegacyParser(text, start)
            return _encode(parser.value(0)), parser.position
        value, end = _DECODER.raw_decode(text, start)
        has_wrappers = text.find('"$', start, end) >= 0 or text.find("\\u0024", start, end) >= 0
        try:
            return _encode(_unwrap(value) if has_wrappers else value), end
        except MongoError:
            return _encode(_unwrap(_normalize(value))), end
    except json.JSONDecodeError as error:
        message = error.msg.removesuffix(" at").removesuffix(" starting")
        raise JsonSyntaxError(message[0].lower() + message[1:], error.pos) from error
    except notation.NotationError as error:
        raise JsonSyntaxError(error.reason, error.position) from error
    except MongoError as error:
        raise ValueError(error.message) from error
    except OverflowError as error:
        raise ValueError("a number is too large for a double") from error
    except RecursionError as error:
        raise ValueError("it is nested too deeply") from error


def _encode(value: Any) -> bytes:
    if type(value) is not dict:
        raise ValueError("it is a single value or an array, not an object of fields")
    return bson_codec.encode(value)


def _unwrap(value: Any) -> Any:
    # The extra level keeps `from_json` from taking the value for a line of a PSDB data file.
    return extjson.from_json({"": value})[""]


def _normalize(value: Any) -> Any:
    """Rewrite the rare forms that are accepted here but are not strict Extended JSON."""
    if type(value) is int and not -(2**63) <= value < 2**63:
        return float(value)
    if type(value) is list:
        return [_normalize(item) for item in value]
    if type(value) is not dict:
        return value
    date = value.get("$date") if len(value) == 1 else None
    if type(date) is int:
        return {"$date": {"$numberLong": str(date)}}
    if type(date) is str:
        moment = datetime.fromisoformat(date)
        return {"$date": moment.replace(tzinfo=moment.tzinfo or UTC).isoformat()}
    return {name: _normalize(item) for name, item in value.items()}


class _LegacyParser(notation.Parser):
    """Produces the types of `psdb_base.values`, which include those that PyMongo lacks."""

    keywords = notation.Parser.keywords | {"undefined": UNDEFINED}

    def value(self, depth: int) -> Any:
        value = super().value(depth)
        return DatetimeMS(value) if type(value) is datetime else value

    def unwrap(self, document: dict[str, Any]) -> Any:
        first = next(iter(document))
        if first == "$date" and len(document) == 1 and isinstance(document[first], int):
            return DatetimeMS(int(document[first]))
        if first == "$dbPointer":
            pointer = document[first]
            document = {first: pointer | {"$id": {"$oid": str(pointer["$id"])}}}
        if first in _DEPRECATED_TYPES:
            return _unwrap(document)
        return document if "$ref" in document else super().unwrap(document)
