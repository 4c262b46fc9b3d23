"""Parsing of numeric command arguments, with MongoDB's conversions and errors.

Every numeric argument accepts all four BSON number types. Most are truncated to an integer
(`truncated`: 1.9 becomes 1, NaN becomes 0, and infinity saturates). Some must already be integral
(`whole`, `exact`).
"""

from __future__ import annotations

import math
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.numeric import INT64_MAX, as_integer, clamp_to_long

MAX_TIME_MS_MAX: Final = 2**31 - 1


def is_number(value: Any) -> bool:
    """Return whether a value has one of the four BSON number types."""
    return type(value) in (int, float, Int64, Decimal128)


def is_nan(value: Any) -> bool:
    """Return whether a double or decimal is NaN."""
    return math.isnan(value) if type(value) is float else str(value).endswith("NaN")


def _not_a_number(value: Any, path: str) -> MongoError:
    expected = "[long, int, decimal, double']"
    return MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected types '{expected}",
    )


def truncated(value: Any, path: str) -> int:
    """Truncate a number to a 64-bit integer. Raises TypeMismatch (14) for other types."""
    if type(value) is int:
        return value
    if type(value) is Int64:
        return int(value)
    if not is_number(value):
        raise _not_a_number(value, path)
    return clamp_to_long(value)


def coerced(value: Any, bits: int) -> int:
    """Convert a number or boolean to an integer of `bits` bits. Raises ValueError if impossible."""
    if type(value) is not bool and not is_number(value):
        raise ValueError("Unable to coerce value to integral type")
    exact = value.to_decimal() if type(value) is Decimal128 else value
    if type(exact) is not int and not math.isfinite(exact):
        raise ValueError("Unable to coerce NaN/Inf to integral type")
    if not -(2 ** (bits - 1)) <= exact < 2 ** (bits - 1):
        raise ValueError("Out of bounds coercing to integral value")
    return int(exact)


def at_least(least: int, value: Any, path: str) -> int:
    """Truncate a number to an integer. Raises BadValue (2) if it is below `least`."""
    number = truncated(value, path)
    if number < least:
        raise MongoError(
            Code.BAD_VALUE,
            f"BSON field '{path.rpartition('.')[2]}' value must be >= {least}, actual value "
            f"'{number}'",
        )
    return number


def whole(value: Any, path: str) -> int:
    """Accept an integral number. Raises BadValue (2) for a fraction, or TypeMismatch (14)."""
    if not is_number(value):
        raise _not_a_number(value, path)
    number = as_integer(value)
    if number is None:
        raise MongoError(
            Code.BAD_VALUE, f"Expected an integer, but found a number with a fraction: {path}"
        )
    return number


def exact(value: Any, path: str) -> int:
    """Accept an integral 64-bit number. Raises FailedToParse (9) or TypeMismatch (14)."""
    if not is_number(value):
        raise _not_a_number(value, path)
    number = as_integer(value)
    if number is None or number != clamp_to_long(value):
        what = "NaN" if is_nan(value) else str(value)
        raise MongoError(Code.FAILED_TO_PARSE, f"Expected an integer, but found: {what} in: {path}")
    return number


def max_time_ms(value: Any, command: str) -> int:
    """Parse `maxTimeMS` as `exact` does. Raises BadValue (2) if it is out of range."""
    number = at_least(0, exact(value, f"{command}.maxTimeMS"), "maxTimeMS")
    if number > MAX_TIME_MS_MAX:
        raise MongoError(
            Code.BAD_VALUE,
            f"BSON field 'maxTimeMS' value must be <= {MAX_TIME_MS_MAX}, actual value '{number}'",
        )
    return number


def count_limit(body: Document) -> int:
    """Return the `limit` of a `count` command, or 0 if it has none.

    Raises BadValue (2) for a non-number and FailedToParse (9) for a fraction.
    """
    limit = body.get("limit", 0)
    if not is_number(limit):
        raise MongoError(Code.BAD_VALUE, "limit value is not a valid number")
    return min(abs(exact(limit, "limit")), INT64_MAX)


def with_whole(body: Document, *names: str) -> Document:
    """Return the command with the named fields truncated to integers, or removed if null.

    Non-numeric values are kept so that the shard rejects them.
    """
    for name in names:
        if (value := body.get(name, 0)) is None:
            body = {other: field for other, field in body.items() if other != name}
        elif type(value) is not int and is_number(value):
            body = {**body, name: clamp_to_long(value)}
    return body


def shortest(number: int) -> int | Int64:
    """Return a number as a BSON int32 if it fits, and as an int64 otherwise."""
    return int(number) if -(2**31) <= number < 2**31 else Int64(number)


def sum_of(left: int, right: int) -> Int64:
    """Add two counts, saturating at the largest 64-bit integer."""
    return Int64(min(left + right, INT64_MAX))
