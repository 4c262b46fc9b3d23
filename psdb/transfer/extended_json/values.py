"""Conversion of Extended JSON v2 and of mongo shell notation to BSON, without losing any type."""

from __future__ import annotations

import json
import re
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final

from bson import Decimal128, Int64
from bson.datetime_ms import DatetimeMS

from psdb.notation import parser as notation
from psdb.notation.constructors import CONSTRUCTORS, Constructor
from psdb.notation.parser import Dialect
from psdb.transfer.errors import Problem, excerpt
from psdb_base.documents.values import UNDEFINED, Symbol
from psdb_base.encoding import bson_codec, extjson
from psdb_base.errors import MongoError

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_DEPRECATED_TYPES: Final = frozenset({"$dbPointer", "$symbol", "$undefined"})


class JsonSyntaxError(ValueError):
    """Invalid syntax at `position`, an offset into the text."""

    def __init__(self, message: str, position: int) -> None:
        super().__init__(message)
        self.position = position


class Losses:
    """Parses JSON, and notes what BSON cannot keep of it. `found` has the first of each kind."""

    def __init__(self, *, has_decimals: bool = True) -> None:
        self._has_decimals = has_decimals
        self.line = 1
        self.found: dict[str, Problem] = {}
        self.decoder = json.JSONDecoder(object_pairs_hook=self._object, parse_float=self.double)

    def _note(self, kind: str, message: str) -> None:
        self.found.setdefault(kind, Problem(self.line, message))

    def _object(self, pairs: list[tuple[str, Any]]) -> Any:
        """Unwrap types while parsing, which saves a pass. Raises MongoError for a rare form."""
        fields = dict(pairs)
        if len(fields) < len(pairs):
            ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
            self._note("name", f"the field {excerpt(name)} is repeated; its last value is stored")
        if not pairs or pairs[0][0] not in extjson.TYPE_TAGS:
            return fields
        if len(fields) == 1 and type(date := fields.get("$date")) is Int64:
            return DatetimeMS(int(date))
        return extjson.read_value(fields)

    def double(self, text: str) -> float:
        if is_rounded(text):
            remedy = 'to keep 34 digits, write it as {"$numberDecimal": "…"}'
            self._note("digits", f"{excerpt(text)} is rounded to a double; {remedy}")
        return float(text)

    def wide_integer(self, text: str) -> Any:
        try:
            return Decimal128(text) if self._has_decimals else self.double(text)
        except ArithmeticError:
            raise ValueError(f"{excerpt(text)} has more than 34 digits, and needs quotes") from None

    def text(self, text: str) -> str:
        if _SURROGATE.search(text) is None:
            return text
        self._note("surrogate", "half of a surrogate pair, such as \\ud83d, becomes U+FFFD")
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def is_rounded(text: str) -> bool:
    """Return whether conversion to a double loses digits of a number in Python's syntax.

    It does not if the text is a double that was printed with more digits than it needs.
    """
    is_short = len(text) <= 16 and "e" not in text and "E" not in text
    if is_short or repr(number := float(text)) == text:  # the usual cases, and much faster
        return False
    exact = Decimal(text)
    printed = f"{number:.{len(exact.as_tuple().digits)}g}"
    return exact != Decimal(repr(number)) and exact != Decimal(printed)


def parse_value(text: str) -> Any:
    """Parse any value in Extended JSON or mongo shell notation. Raises ValueError."""
    wrapped = f'{{"":{text}\n}}'
    (value,) = bson_codec.decode(parse_either(wrapped, 0, Dialect.OLD_EXPORT)).values()
    return value


def parse_either(text: str, start: int, dialect: Dialect) -> bytes:
    """Parse a document in Extended JSON or mongo shell notation that extends to the end."""
    try:
        raw, end = parse_document(text, start, None, Losses())
    except JsonSyntaxError:
        raw, end = parse_document(text, start, dialect, Losses())
    if text[end:].strip():
        raise JsonSyntaxError("unexpected text after the document", end)
    return raw


def parse_document(
    text: str, start: int, dialect: Dialect | None, losses: Losses
) -> tuple[bytes, int]:
    """Parse the document at offset `start`; return its BSON and the offset after it.

    With `dialect`, it is in shell notation. Raises JsonSyntaxError for invalid syntax, and
    ValueError for a value that BSON cannot hold.
    """
    try:
        if dialect is not None:
            parser = _LegacyParser(text, start, losses, dialect=dialect)
            return _encode(parser.value(0)), parser.position
        try:
            value, end = losses.decoder.raw_decode(text, start)
            return _encode(value), end
        except MongoError, UnicodeError:
            value, end = json.JSONDecoder(parse_float=losses.double).raw_decode(text, start)
            return _encode(_unwrap(_normalize(value, losses))), end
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


def _normalize(value: Any, losses: Losses) -> Any:
    """Rewrite the rare forms that are accepted here but are not strict Extended JSON."""
    if type(value) is int and not -(2**63) <= value < 2**63:
        number = losses.wide_integer(str(value))
        return number if type(number) is float else {"$numberDecimal": str(number)}
    if type(value) is str:
        return losses.text(value)
    if type(value) is list:
        return [_normalize(item, losses) for item in value]
    if type(value) is not dict:
        return value
    date = value.get("$date") if len(value) == 1 else None
    if type(date) is int:
        return {"$date": {"$numberLong": str(date)}}
    if type(date) is str:
        moment = datetime.fromisoformat(date)
        return {"$date": moment.replace(tzinfo=moment.tzinfo or UTC).isoformat()}
    return {losses.text(name): _normalize(item, losses) for name, item in value.items()}


class _LegacyParser(notation.Parser):
    """Produces the types of `psdb_base.documents.values`, including those that PyMongo lacks."""

    keywords = notation.Parser.keywords | {"undefined": UNDEFINED}
    constructors = CONSTRUCTORS | {
        "BSONSymbol": Constructor(lambda name: Symbol(str.__str__(name)), '("name")')
    }

    def __init__(self, text: str, position: int, losses: Losses, *, dialect: Dialect) -> None:
        super().__init__(text, position, dialect=dialect)
        self._losses = losses

    def double(self, text: str) -> Any:
        is_integer = text.lstrip("+-").isdigit()
        return self._losses.wide_integer(text) if is_integer else self._losses.double(text)

    def string(self) -> str:
        return self._losses.text(super().string())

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
