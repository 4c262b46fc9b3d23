"""Numbers that commands take, read as MongoDB reads them; members and routers use the same.

Every place takes all four numeric types. Most make a whole number of any (`taken`: 1.9 is 1, NaN
is 0, infinity the largest); some want it whole already (`whole`, `exact`).
"""

from __future__ import annotations

import math
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.describe import type_name
from psdb_query.numeric import INT64_MAX, as_integer, clamp_to_long

MAX_TIME_MS_MAX: Final = 2**31 - 1


def is_number(value: Any) -> bool:
    """Tell whether a value is of one of the four numeric types."""
    return type(value) in (int, float, Int64, Decimal128)


def is_nan(value: Any) -> bool:
    """Tell whether a number is NaN, double or decimal."""
    return math.isnan(value) if type(value) is float else str(value).endswith("NaN")


def _not_a_number(value: Any, path: str) -> MongoError:
    expected = "[long, int, decimal, double']"
    return MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{path}' is the wrong type '{type_name(value)}', expected types '{expected}",
    )


def taken(value: Any, path: str) -> int:
    """Make a whole number of 64 bits of any number; 14 for anything else."""
    if type(value) is int:
        return value
    if type(value) is Int64:
        return int(value)
    if not is_number(value):
        raise _not_a_number(value, path)
    return clamp_to_long(value)


def coerced(value: Any, bits: int) -> int:
    """Make a whole number of so many bits of a number or a bool; ValueError says why not."""
    if type(value) is not bool and not is_number(value):
        raise ValueError("Unable to coerce value to integral type")
    exact = value.to_decimal() if type(value) is Decimal128 else value
    if type(exact) is not int and not math.isfinite(exact):
        raise ValueError("Unable to coerce NaN/Inf to integral type")
    if not -(2 ** (bits - 1)) <= exact < 2 ** (bits - 1):
        raise ValueError("Out of bounds coercing to integral value")
    return int(exact)


def at_least(least: int, value: Any, path: str) -> int:
    """Make a whole number of any number; 2 for one below the bound."""
    number = taken(value, path)
    if number < least:
        raise MongoError(
            Code.BAD_VALUE,
            f"BSON field '{path.rpartition('.')[2]}' value must be >= {least}, actual value "
            f"'{number}'",
        )
    return number


def whole(value: Any, path: str) -> int:
    """Take a number that is whole; 2 for a fraction, 14 for what is no number."""
    if not is_number(value):
        raise _not_a_number(value, path)
    number = as_integer(value)
    if number is None:
        raise MongoError(
            Code.BAD_VALUE, f"Expected an integer, but found a number with a fraction: {path}"
        )
    return number


def exact(value: Any, path: str) -> int:
    """Take a number that is whole and has 64 bits; 9 for others, 14 for what is no number."""
    if not is_number(value):
        raise _not_a_number(value, path)
    number = as_integer(value)
    if number is None or number != clamp_to_long(value):
        what = "NaN" if is_nan(value) else str(value)
        raise MongoError(Code.FAILED_TO_PARSE, f"Expected an integer, but found: {what} in: {path}")
    return number


def max_time_ms(value: Any, command: str) -> int:
    """Read `maxTimeMS`; 14 for no number, 9 for a fraction, 2 for one out of range."""
    number = at_least(0, exact(value, f"{command}.maxTimeMS"), "maxTimeMS")
    if number > MAX_TIME_MS_MAX:
        raise MongoError(
            Code.BAD_VALUE,
            f"BSON field 'maxTimeMS' value must be <= {MAX_TIME_MS_MAX}, actual value '{number}'",
        )
    return number


def count_limit(body: Document) -> int:
    """Return the `limit` of a count, 0 for none; 2 for what is no number, 9 for a fraction."""
    limit = body.get("limit", 0)
    if not is_number(limit):
        raise MongoError(Code.BAD_VALUE, "limit value is not a valid number")
    return min(abs(exact(limit, "limit")), INT64_MAX)


def with_whole(body: Document, *names: str) -> Document:
    """Return a command whose numbers of these names are whole, and null ones left out.

    What is no number stays, for a shard to refuse.
    """
    return {
        name: clamp_to_long(value) if name in names and is_number(value) else value
        for name, value in body.items()
        if value is not None or name not in names
    }


def shortest(number: int) -> int | Int64:
    """Return a number as it is answered: of 32 bits where it fits."""
    return number if -(2**31) <= number < 2**31 else Int64(number)


def sum_of(left: int, right: int) -> Int64:
    """Add two counts, at most as much as 64 bits hold."""
    return Int64(min(left + right, INT64_MAX))
