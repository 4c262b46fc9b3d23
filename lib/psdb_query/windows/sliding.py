"""Removable aggregate states for sliding windows.

Values are removed in the order in which they were added, so a state can be a queue. Integer sums
are exact. Sums of doubles are compensated: a second double holds the rounding error.
"""

from __future__ import annotations

import decimal
import math
from abc import ABC, abstractmethod
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any

from bson.decimal128 import Decimal128

from psdb_base.documents import order
from psdb_base.documents.values import MISSING
from psdb_base.scheduling.pausing import CHUNK, paced
from psdb_query.accumulators.core import State, null_if_missing
from psdb_query.accumulators.keys import key_of
from psdb_query.accumulators.quantiles import discrete_percentile
from psdb_query.context import Collation
from psdb_query.expressions.core import is_nullish
from psdb_query.numeric import (
    CONTEXT,
    DECIMAL,
    DOUBLE,
    RANKS,
    bson_integer,
    decimal128,
    decimal_of,
    is_finite,
    multiply,
    rank,
    subtract,
    to_double,
)
from psdb_query.windows.bounds import Window

if TYPE_CHECKING:
    from psdb_query.columnar.segments import Floats


class WindowState(ABC):
    """An aggregate state that supports removing its oldest value."""

    __slots__ = ()

    @abstractmethod
    def add(self, value: Any) -> None:
        """Add a value at the end of the window."""

    @abstractmethod
    def remove(self, value: Any) -> None:
        """Remove the oldest value, which the caller passes again."""

    @abstractmethod
    def result(self) -> Any:
        """Return the aggregate of the current window."""


def slide(
    values: list[Any], windows: Iterator[Window], new: Callable[[], WindowState]
) -> Iterator[Any]:
    """Yield the aggregate of each window. An edge that moves back stays where it was."""
    state = new()
    empty = new()
    first = end = 0
    last: Window = None
    result: Any = None
    for window in windows:
        if window is None:
            yield empty.result()
            continue
        if window == last:
            yield result
            continue
        last = window
        start, stop = window
        if start >= end:
            state, first, end = new(), start, start
        for at in range(end, stop) if stop - end < CHUNK else paced(range(end, stop)):
            state.add(values[at])
        end = max(end, stop)
        while first < start:
            state.remove(values[first])
            first += 1
        result = state.result()
        yield result


class NonRemovableWindow(WindowState):
    """Adapts an accumulator state to windows from which values are never removed."""

    __slots__ = ("_state",)

    def __init__(self, state: State) -> None:
        self._state = state

    def add(self, value: Any) -> None:
        self._state.add(value)

    def remove(self, value: Any) -> None:
        raise AssertionError(value)

    def result(self) -> Any:
        return self._state.finish()


def two_sum[T: (float, Floats)](a: T, b: T) -> tuple[T, T]:
    """Return the sum of two doubles, or of two arrays of them, and its rounding error."""
    total = a + b
    part = total - a
    return total, (a - (total - part)) + (b - part)


class DoubleDouble:
    """A compensated sum of doubles. Infinities and NaNs are counted separately."""

    __slots__ = ("_high", "_low", "_nan", "_negative", "_positive")

    def __init__(self) -> None:
        self._high = 0.0
        self._low = 0.0
        self._nan = 0
        self._positive = 0
        self._negative = 0

    def add(self, value: float, sign: int = 1) -> None:
        """Add a double, or remove it if `sign` is -1."""
        if value - value != 0:
            self._count_non_finite(value, sign)
            return
        value *= sign
        high = self._high + value
        part = high - self._high
        self._low += (self._high - (high - part)) + (value - part)
        self._high = high

    def _count_non_finite(self, value: float, sign: int) -> None:
        if value != value:
            self._nan += sign
        elif value > 0:
            self._positive += sign
        else:
            self._negative += sign

    def value(self) -> float:
        if self._nan or (self._positive and self._negative):
            return math.nan
        if self._positive or self._negative:
            return math.inf if self._positive else -math.inf
        found = self._high + self._low
        return found if found == found else self._high  # the sum overflowed

    def exact(self) -> decimal.Decimal:
        value = self.value()
        if value - value != 0:
            return decimal.Decimal(value)
        return CONTEXT.add(decimal.Decimal(self._high), decimal.Decimal(self._low))


class SumWindow(WindowState):
    """`$sum`. If `narrow` is set, a long result that fits in 32 bits is returned as an int."""

    __slots__ = ("_counts", "_decimals", "_doubles", "_infinite", "_integer", "_narrow")

    def __init__(self, *, narrow: bool = False) -> None:
        self._narrow = narrow
        self._counts = [0, 0, 0, 0]
        self._integer = 0
        self._doubles = DoubleDouble()
        self._infinite = DoubleDouble()
        self._decimals = decimal.Decimal(0)

    def add(self, value: Any) -> None:
        self._change(value, 1)

    def remove(self, value: Any) -> None:
        self._change(value, -1)

    def _change(self, value: Any, sign: int) -> None:
        kind = type(value)
        if kind is float:
            self._counts[DOUBLE] += sign
            if self._counts[DOUBLE]:
                self._doubles.add(value, sign)
            else:
                self._doubles = DoubleDouble()
        elif kind is Decimal128:
            self._counts[DECIMAL] += sign
            exact = decimal_of(value)
            if exact.is_finite():
                self._decimals = CONTEXT.add(
                    self._decimals, exact if sign > 0 else exact.copy_negate()
                )
            else:
                self._infinite.add(float(exact), sign)
            if not self._counts[DECIMAL]:
                self._decimals = decimal.Decimal(0)
        elif kind in RANKS:
            self._counts[rank(value)] += sign
            self._integer += sign * value

    def result(self) -> Any:
        """Return the sum in its widest type."""
        if self._counts[DECIMAL]:
            return decimal128(self._exact())
        if self._counts[DOUBLE]:
            return self._double()
        if -(1 << 63) <= self._integer < 1 << 63:
            return bson_integer(self._integer, 1 if self._counts[1] and not self._narrow else 0)
        return float(self._integer)

    def _exact(self) -> decimal.Decimal:
        rest = CONTEXT.add(self._doubles.exact(), self._integer)
        total = CONTEXT.add(self._decimals, rest)
        infinite = self._infinite.value()
        return CONTEXT.add(total, decimal.Decimal(infinite)) if infinite else total

    def _double(self) -> float:
        total = self._doubles.value()
        return total + self._integer if self._integer else total

    def average(self) -> Any:
        """Return the average, or null if the window has no numbers."""
        count = sum(self._counts)
        if not count:
            return None
        if self._counts[DECIMAL]:
            return decimal128(CONTEXT.divide(self._exact(), decimal.Decimal(count)))
        return self._double() / count


class AvgWindow(SumWindow):
    """`$avg`."""

    __slots__ = ()

    def result(self) -> Any:
        return self.average()


class ExtremeWindow(WindowState):
    """`$min` (`sign` 1) and `$max` (`sign` -1), using a monotonic queue."""

    __slots__ = ("_added", "_collation", "_queue", "_removed", "_sign")

    def __init__(self, sign: int, collation: Collation | None) -> None:
        self._sign = sign
        self._collation = collation
        self._queue: deque[tuple[int, Any]] = deque()
        self._added = 0
        self._removed = 0

    def add(self, value: Any) -> None:
        self._added += 1
        if is_nullish(value):
            return
        queue = self._queue
        while queue and order.compare(value, queue[-1][1], self._collation) * self._sign < 0:
            queue.pop()
        queue.append((self._added, value))

    def remove(self, value: Any) -> None:  # noqa: ARG002 -- always the oldest
        self._removed += 1
        if self._queue and self._queue[0][0] <= self._removed:
            self._queue.popleft()

    def result(self) -> Any:
        return self._queue[0][1] if self._queue else None


class RankedWindow(WindowState):
    """A window kept sorted by key, for `$minN`, `$maxN` and the `$top` and `$bottom` families.

    Args:
        key: Maps a value to its sort key, or to None if the value is ignored.
        output: Maps a value to its output.
        n: The number of outputs.
        last: Whether to take the last entries in sort order instead of the first.
        single: Whether to return one output (or null) instead of an array.
    """

    __slots__ = ("_added", "_entries", "_key", "_last", "_n", "_output", "_removed", "_single")

    def __init__(
        self,
        key: Callable[[Any], bytes | None],
        output: Callable[[Any], Any],
        n: int,
        *,
        last: bool = False,
        single: bool = False,
    ) -> None:
        self._key = key
        self._output = output
        self._n = n
        self._last = last
        self._single = single
        self._entries: list[tuple[bytes, int, Any]] = []
        self._added = 0
        self._removed = 0

    def add(self, value: Any) -> None:
        """Insert a value in key order. Equal keys stay in insertion order."""
        self._added += 1
        key = self._key(value)
        if key is not None:
            insort(self._entries, (key, self._added, self._output(value)))

    def remove(self, value: Any) -> None:
        self._removed += 1
        key = self._key(value)
        if key is not None:
            position = bisect_left(self._entries, (key, self._removed))
            del self._entries[position]

    def result(self) -> Any:
        chosen = self._entries[-self._n :] if self._last else self._entries[: self._n]
        outputs = [entry[2] for entry in chosen]
        if self._single:
            return outputs[0] if outputs else None
        return outputs


class QuantileWindow(WindowState):
    """`$percentile` and `$median`: the numbers of the window, sorted.

    As in MongoDB, NaN counts only in a window with a moving lower bound (`counts_nan`).
    """

    __slots__ = ("_counts_nan", "_fractions", "_nans", "_single", "_sorted")

    def __init__(self, fractions: list[float], *, single: bool, counts_nan: bool) -> None:
        self._counts_nan = counts_nan
        self._fractions = fractions
        self._single = single
        self._sorted: list[float] = []
        self._nans = 0

    def add(self, value: Any) -> None:
        if type(value) in RANKS:
            number = to_double(value)
            if number != number:
                self._nans += self._counts_nan
            else:
                insort(self._sorted, number)

    def remove(self, value: Any) -> None:
        if type(value) in RANKS:
            number = to_double(value)
            if number != number:
                self._nans -= self._counts_nan
            else:
                del self._sorted[bisect_left(self._sorted, number)]

    def result(self) -> Any:
        """Return the percentiles, with NaN sorted before all other numbers."""
        values = [math.nan] * self._nans + self._sorted if self._nans else self._sorted
        found = [discrete_percentile(values, p) if values else None for p in self._fractions]
        return found[0] if self._single else found


class PushWindow(WindowState):
    """`$push`."""

    __slots__ = ("_queue",)

    def __init__(self) -> None:
        self._queue: deque[Any] = deque()

    def add(self, value: Any) -> None:
        if value is not MISSING:
            self._queue.append(value)

    def remove(self, value: Any) -> None:
        if value is not MISSING:
            self._queue.popleft()

    def result(self) -> Any:
        return list(self._queue)


class FirstLastWindow(WindowState):
    """`$firstN` and `$lastN`; missing values count as null."""

    __slots__ = ("_last", "_n", "_queue")

    def __init__(self, n: int, *, last: bool) -> None:
        self._n = n
        self._last = last
        self._queue: deque[Any] = deque()

    def add(self, value: Any) -> None:
        self._queue.append(null_if_missing(value))

    def remove(self, value: Any) -> None:  # noqa: ARG002 -- always the oldest
        self._queue.popleft()

    def result(self) -> Any:
        queue, n = self._queue, self._n
        if self._last:
            return list(islice(reversed(queue), min(n, len(queue))))[::-1]
        return list(islice(queue, min(n, len(queue))))


class SetWindow(WindowState):
    """`$addToSet`, as a multiset with a count for each distinct value."""

    __slots__ = ("_collation", "_counts", "_values")

    def __init__(self, collation: Collation | None) -> None:
        self._collation = collation
        self._values: dict[Any, Any] = {}
        self._counts: dict[Any, int] = {}

    def add(self, value: Any) -> None:
        if value is MISSING:
            return
        key = key_of(value, self._collation)
        if key in self._counts:
            self._counts[key] += 1
        else:
            self._counts[key] = 1
            self._values[key] = value

    def remove(self, value: Any) -> None:
        if value is MISSING:
            return
        key = key_of(value, self._collation)
        self._counts[key] -= 1
        if not self._counts[key]:
            del self._counts[key], self._values[key]

    def result(self) -> Any:
        return list(self._values.values())


class ElementsWindow(WindowState):
    """`$concatArrays` and `$setUnion`, which pass each array element to an inner state."""

    __slots__ = ("_inner",)

    def __init__(self, inner: WindowState) -> None:
        self._inner = inner

    def add(self, value: Any) -> None:
        for element in value:
            self._inner.add(element)

    def remove(self, value: Any) -> None:
        for element in value:
            self._inner.remove(element)

    def result(self) -> Any:
        return self._inner.result()


class DeviationWindow(WindowState):
    """`$stdDevPop` and `$stdDevSamp` for windows with a moving lower bound.

    The sum of squared differences is updated incrementally with the same operations as in MongoDB,
    so that the last digits agree. `ddof` is 0 for a population and 1 for a sample.
    """

    __slots__ = ("_count", "_ddof", "_error", "_non_finite", "_squares", "_total")

    def __init__(self, ddof: int) -> None:
        self._ddof = ddof
        self._non_finite = 0
        self._reset()

    def _reset(self) -> None:
        self._count = 0
        self._total = SumWindow()
        self._squares = self._error = 0.0

    def add(self, value: Any) -> None:
        self._change(value, 1)

    def remove(self, value: Any) -> None:
        self._change(value, -1)

    def _change(self, value: Any, sign: int) -> None:
        if type(value) not in RANKS:
            return
        if not is_finite(value):
            self._non_finite += sign
        elif self._count + sign == 0:
            self._reset()
        else:
            if self._count:
                deviation = self._deviation(value)
                self._add_square(
                    sign * deviation * deviation / ((self._count + sign) * self._count)
                )
            self._count += sign
            (self._total.add if sign > 0 else self._total.remove)(value)

    def _deviation(self, value: Any) -> float:
        """Return a value's distance from the mean, multiplied by the count."""
        total = self._total.result()
        if type(value) is Decimal128 or type(total) is Decimal128:
            return to_double(subtract(multiply(self._count, value), total))
        return self._count * to_double(value) - to_double(total)

    def _add_square(self, value: float) -> None:
        """Add a term with compensation. The rounding error is carried into the next addition."""
        value, rest = two_sum(value, self._error)
        self._squares, value = two_sum(self._squares, value)
        self._error = value + rest

    def result(self) -> Any:
        """Return the deviation, or null if there are too few numbers or one is not finite."""
        count = self._count - self._ddof
        if self._non_finite or count <= 0:
            return None
        if self._squares < 0 or self._count == 1:
            self._squares = self._error = 0.0
            return 0
        return math.sqrt(self._squares / count)
