"""Window bounds (by position, value or time) and the window of each row in a partition."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import islice, repeat
from operator import le, lt
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query import numeric, older_versions
from psdb_query.context import CompileContext
from psdb_query.dates.calendar import MS_DAY, MS_HOUR, MS_MINUTE, MS_SECOND
from psdb_query.dates.timezones import find_zone
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.dates import date_arithmetic
from psdb_query.expressions.variables import compile_constant
from psdb_query.sorting import Sorter
from psdb_query.stages.series.time_units import check_unit

UNBOUNDED: Final = "unbounded"
CURRENT: Final = "current"

EXACT_MAX: Final = 10**14
"""Whole numbers below this size, and their sums, are the same as doubles and as decimals."""
ROUNDING_MARGIN: Final = 1e-13
"""MongoDB adds a bound to an integer as a decimal. This covers the difference from doubles."""
_PLAIN_ROWS_MAX: Final = 1 << 18
"""The largest partition that is examined in single library calls."""
_UNIT_MS: Final = {
    "millisecond": 1,
    "second": MS_SECOND,
    "minute": MS_MINUTE,
    "hour": MS_HOUR,
    "day": MS_DAY,
    "week": 7 * MS_DAY,
}

type Window = tuple[int, int] | None
"""A half-open range of positions, or None for an empty window."""


class Bounds(Struct, frozen=True):
    """The bounds of a window. Each is `UNBOUNDED`, `CURRENT` or a number.

    Args:
        lower: The inclusive lower bound.
        upper: The inclusive upper bound.
        by_range: Whether the numbers are offsets from the sort value instead of the position.
        unit: The time unit of those offsets, if the sort values are dates.
    """

    lower: Any = UNBOUNDED
    upper: Any = UNBOUNDED
    by_range: bool = False
    unit: str | None = None
    version: Version = LATEST

    def windows(self, count: int, sort_values: list[Any]) -> Iterator[Window]:
        """Yield the window of each position in a partition.

        `sort_values` is used only if `by_range` is set. Only then can an edge move back.
        """
        if self.by_range:
            return self._by_range(sort_values)
        return self._by_position(count)

    def offsets(self) -> tuple[int | None, int | None]:
        """Return the bounds of a document window relative to the row. None means unbounded."""
        return _offset(self.lower), _offset(self.upper)

    def _by_position(self, count: int) -> Iterator[Window]:
        lower, upper = self.offsets()
        for position in range(count):
            first = 0 if lower is None else max(0, position + lower)
            end = count if upper is None else min(count, position + upper + 1)
            yield (first, end) if first < end else None

    def range_offsets(self) -> tuple[Any, Any] | None:
        """Return the bounds of a range window as plain numbers, in milliseconds for dates.

        The result is None for a decimal bound, and for a unit whose length varies.
        """
        scale = 1 if self.unit is None else _UNIT_MS.get(self.unit)
        offsets = []
        for bound in (self.lower, self.upper):
            if type(bound) is str:
                offsets.append(bound)
            elif scale is None or type(bound) is Decimal128 or not abs(bound * scale) < EXACT_MAX:
                return None
            else:
                offsets.append(bound * scale)
        return offsets[0], offsets[1]

    def _by_range(self, values: list[Any]) -> Iterator[Window]:
        numbers = self._plain_numbers(values)
        firsts, ends = (self._edges(values, numbers, is_upper=side) for side in (False, True))
        released = 0  # as in MongoDB, a row is gone once it and a window's start are both passed
        for position, base in enumerate(values):
            if numbers is None:
                self._check(base)
            first, end = next(firsts), next(ends)
            if first < released:
                first = released
            if first < end:
                released = min(position, first)
                yield first, end
            else:
                yield None

    def _edges(
        self, values: list[Any], numbers: list[Any] | None, *, is_upper: bool
    ) -> Iterator[int]:
        """Yield the first row of each row's range window, or the row after its last."""
        bound, count = self.upper if is_upper else self.lower, len(values)
        if bound == UNBOUNDED:
            return repeat(count if is_upper else 0)
        if bound == CURRENT:
            return iter(range(is_upper, count + 1))
        offsets = self.range_offsets()
        if numbers is None or offsets is None:
            return self._keyed_edges(values, bound, is_upper=is_upper)
        return self._plain_edges(numbers, offsets[is_upper], is_upper=is_upper)

    def _plain_numbers(self, values: list[Any]) -> list[Any] | None:
        """Return valid sort values as numbers of moderate size, or None if they are not that."""
        if not 0 < len(values) <= _PLAIN_ROWS_MAX:
            return None
        if self.unit is not None:
            if set(map(type, values)) != {DatetimeMS} or self.version is not LATEST:
                return None
            values = list(map(int, values))
        if not set(map(type, values)) <= {float, int, Int64} or (total := sum(values)) != total:
            return None
        # A sort by a path through an array need not order the values of that path.
        is_sorted = all(map(le, values, islice(values, 1, None)))
        return values if is_sorted and values[0] > -EXACT_MAX and values[-1] < EXACT_MAX else None

    def _plain_edges(self, numbers: list[Any], offset: Any, *, is_upper: bool) -> Iterator[int]:
        """Search in binary arithmetic, unless a value is so near the edge that rounding matters."""
        search = bisect_right if is_upper else bisect_left
        for base in numbers:
            if type(base) is float or offset % 1 == 0:
                yield search(numbers, base + offset)
                continue
            margin = (abs(base) + abs(offset)) * ROUNDING_MARGIN
            low = bisect_left(numbers, base + offset - margin)
            high = bisect_right(numbers, base + offset + margin, low)
            if low < high:
                low = search(
                    numbers, order.key(self._moved(base, offset)), low, high, key=order.key
                )
            yield low

    def _keyed_edges(self, values: list[Any], bound: Any, *, is_upper: bool) -> Iterator[int]:
        keys = order.keys(values)
        is_before = le if is_upper else lt
        edge = 0
        for base in values:
            threshold = order.key(self._moved(base, bound))
            while edge < len(keys) and is_before(keys[edge], threshold):
                edge += 1
            # Thresholds can decrease: at the end of a month, and by rounding among mixed types.
            while edge and not is_before(keys[edge - 1], threshold):
                edge -= 1
            yield edge

    def _moved(self, base: Any, difference: Any) -> Any:
        if type(base) is float:
            return base + numeric.to_double(difference)
        if self.unit is None:
            left, right = numeric.to_decimal(base), numeric.to_decimal(difference)
            return numeric.decimal128(numeric.CONTEXT.add(left, right))
        amount = numeric.as_integer(difference) or 0
        moved = date_arithmetic.add(int(base), self.unit, amount, find_zone("UTC"))
        return numeric.date_plus(
            moved + older_versions.date_error_ms(self.version, int(base), self.unit)
        )

    def _check(self, base: Any) -> None:
        is_date = type(base) is DatetimeMS
        if self.unit is not None:
            if not is_date:
                raise MongoError(
                    5429513,
                    "Invalid range: Expected the sortBy field to be a Date, but it was "
                    f"{type_name(base)}",
                )
            return
        if is_date:
            raise MongoError(
                5429413,
                "Invalid range: For windows that involve date or time ranges, a unit must be "
                "provided.",
            )
        if not numeric.is_number(base):
            raise MongoError(
                5429414,
                "Invalid range: Expected the sortBy field to be a number, but it was "
                f"{type_name(base)}",
            )


WHOLE_PARTITION: Final = Bounds()
"""The whole partition."""


def _offset(bound: Any) -> int | None:
    if bound == UNBOUNDED:
        return None
    return 0 if bound == CURRENT else int(bound)


def parse_error(message: str) -> MongoError:
    """Return a FailedToParse (9) error."""
    return MongoError(Code.FAILED_TO_PARSE, message)


def parse_bounds(spec: Any, sorter: Sorter | None, ctx: CompileContext) -> Bounds:
    """Parse a `window`: `{documents: […]}`, or `{range: […], unit?}`, or `{}`."""
    if type(spec) is not dict:
        raise parse_error("'window' field must be an object")
    if "documents" in spec and "range" in spec:
        raise parse_error("Window bounds can specify either 'documents' or 'unit', not both.")
    if "range" in spec:
        return _parse_range(spec, sorter, ctx)
    if "unit" in spec:
        raise parse_error("Window bounds can only specify 'unit' with range-based bounds.")
    if "documents" in spec:
        return _parse_documents(spec, sorter, ctx)
    if spec:
        raise parse_error(
            "'window' field can only contain 'documents' as the only argument or 'range' with an "
            "optional 'unit' field"
        )
    return WHOLE_PARTITION


def _pair(name: str, value: Any) -> tuple[Any, Any]:
    if type(value) is not list or len(value) != 2:
        raise parse_error(f"Window bounds must be a 2-element array: {name}: {text_of(value)}")
    return value[0], value[1]


def _parse_documents(spec: Document, sorter: Sorter | None, ctx: CompileContext) -> Bounds:
    if len(spec) != 1:
        raise parse_error("'window' field that specifies documents cannot have other fields")

    def check(value: Any) -> int:
        number = numeric.as_int32(value)
        if number is None:
            raise parse_error("Numeric document-based bounds must be an integer")
        return number

    lower, upper = _pair("documents", spec["documents"])
    bounds = Bounds(_bound(lower, ctx, check), _bound(upper, ctx, check))
    _check_bound_order(bounds)
    if sorter is None and not bounds.lower == bounds.upper == UNBOUNDED:
        raise MongoError(5339901, "Document-based bounds require a sortBy")
    return bounds


def _parse_range(spec: Document, sorter: Sorter | None, ctx: CompileContext) -> Bounds:
    unit = spec.get("unit")
    if "unit" in spec:
        if len(spec) != 2:
            raise parse_error(
                "'window' field that specifies unit cannot have other fields besides 'range'"
            )
        if type(unit) is not str:
            raise parse_error("'unit' must be a string")
    elif len(spec) != 1:
        raise parse_error(
            "'window' field that specifies range cannot have other fields besides 'unit'"
        )

    def check(value: Any) -> Any:
        if unit is not None and numeric.as_int32(value) is None:
            raise parse_error("With 'unit', range-based bounds must be an integer")
        if not numeric.is_number(value):
            raise parse_error("Range-based bounds expression must be a number")
        return value

    lower, upper = _pair("range", spec["range"])
    bounds = Bounds(
        _bound(lower, ctx, check),
        _bound(upper, ctx, check),
        by_range=True,
        unit=unit,
        version=ctx.version,
    )
    _check_bound_order(bounds)
    if unit is not None:
        check_unit(unit)
    if sorter is None or len(sorter.parts) != 1:
        raise MongoError(5339902, "Range-based bounds require sortBy a single field")
    if sorter.parts[0].meta is not None:
        raise MongoError(8947400, "Range-based bounds require a non-expression sortBy")
    if not sorter.parts[0].ascending:
        raise MongoError(8947401, "Range-based bounds require an ascending sortBy")
    return bounds


def _bound(value: Any, ctx: CompileContext, check: Callable[[Any], Any]) -> Any:
    if type(value) is str:
        if value not in (UNBOUNDED, CURRENT):
            raise parse_error("Window bounds must be 'unbounded', 'current', or a number.")
        return value
    expr = compile_constant(value, ctx)
    if not expr.is_constant:
        raise parse_error("Window bounds expression must be a constant.")
    return check(expr.value)


def _check_bound_order(bounds: Bounds) -> None:
    lower = 0 if bounds.lower == CURRENT else bounds.lower
    upper = 0 if bounds.upper == CURRENT else bounds.upper
    if UNBOUNDED in (lower, upper):
        return
    if order.compare(lower, upper) > 0:
        raise MongoError(
            5339900,
            f"Lower bound must not exceed upper bound: [{text_of(lower)}, {text_of(upper)}]",
        )
