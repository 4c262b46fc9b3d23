"""Conversion of arrays and objects to and from plain JSON text, for `$convert`.

This is not Extended JSON: a BSON type that JSON lacks is written as a string, and `{"$oid": ...}`
is read as an ordinary object.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import orjson

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, paced
from psdb_query import numeric
from psdb_query.expressions.core import is_nullish
from psdb_query.sizes import check_expanded, check_text_length, checked_text
from psdb_query.steps import counted_if_long

_DEPTH_MAX: Final = 200
_OTHER_CONTROLS: Final = re.compile("[\x7f-\x9f]")
"""The control characters that MongoDB escapes although JSON does not require it."""


def write_json(value: Any, scalar_text: Callable[[Any], str]) -> str:
    """Return an array or object as JSON. `scalar_text` converts any other value to a string."""
    check_expanded(value, "$convert")
    pieces, length = [], 0
    for piece in _pieces(value, scalar_text):
        length += len(piece)
        check_text_length(length)
        pieces.append(piece)
    return checked_text("".join(pieces))


def _pieces(value: Any, scalar_text: Callable[[Any], str]) -> Iterator[str]:
    if type(value) is dict:
        yield "{"
        for at, (name, field) in enumerate(paced(value.items(), 3)):
            yield f"{',' if at else ''}{_quoted(name)}:"
            yield from _pieces(field, scalar_text)
        yield "}"
    elif type(value) is list:
        yield "["
        for at, element in enumerate(counted_if_long(value)):
            if at:
                yield ","
            yield from _pieces(element, scalar_text)
        yield "]"
    elif is_nullish(value):
        yield "null"
    elif type(value) is bool or (numeric.is_number(value) and numeric.is_finite(value)):
        yield scalar_text(value)
    else:
        yield _quoted(scalar_text(value))


def _quoted(text: str) -> str:
    return _OTHER_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", orjson.dumps(text).decode())


def read_json(text: str) -> Any:
    """Parse a JSON array or object. Raises ConversionFailure (241) for any other text."""
    try:
        value = orjson.loads(text.removeprefix("\ufeff"))
    except orjson.JSONDecodeError:
        raise _invalid() from None
    pace(len(text) // BYTES_PER_STEP)
    if type(value) not in (dict, list):
        raise _invalid(": Unexpected standalone value")
    return _to_bson(value, 1)


def _to_bson(value: Any, depth: int) -> Any:
    kind = type(value)
    if kind is int:
        return numeric.bson_integer(value) if numeric.fits_long(value) else float(value)
    if kind is not dict and kind is not list:
        return value
    if depth > _DEPTH_MAX:
        raise _invalid(f": Result exceeds maximum depth limit of {_DEPTH_MAX} levels of nesting")
    if kind is list:
        return [_to_bson(element, depth + 1) for element in counted_if_long(value)]
    if any("\0" in name for name in paced(value)):
        raise _invalid(": Illegal embedded null byte")
    return {name: _to_bson(field, depth + 1) for name, field in paced(value.items())}


def _invalid(detail: str = "") -> MongoError:
    return MongoError(Code.CONVERSION_FAILURE, f"Input doesn't represent valid JSON{detail}")
