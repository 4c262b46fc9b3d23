"""The sizing of batches by bytes, for the stages whose output can be far larger than their input.

The size of a result is known only once it exists. Such a stage therefore starts with a few
documents, and takes more at a time for as long as their results prove small.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from psdb_base.scheduling.pausing import has_permit, hold, pace, release_permit
from psdb_query.stages.meta import cut
from psdb_query.stages.ports import Batch

BATCH_BYTES: Final = 4 * 1024 * 1024
"""The memory that the results of one batch should take at most."""
_FIRST_DOCUMENTS: Final = 4
_GROWTH: Final = 8
_SAMPLED_FIELDS: Final = 32
_SAMPLED_DEPTH: Final = 5
_VALUE_BYTES: Final = 40
_SIZED: Final = (dict, list, str, bytes)

_NOT_BUILDING: Final = frozenset(
    """
    $abs $add $allElementsTrue $and $anyElementTrue $arrayElemAt $avg $ceil $cmp $cond $dateAdd
    $dateDiff $dateSubtract $dateTrunc $dayOfMonth $dayOfWeek $dayOfYear $divide $eq $exp $first
    $floor $getField $gt $gte $hour $ifNull $in $indexOfArray $isArray $isNumber $last $let $literal
    $ln $log $log10 $lt $lte $max $meta $millisecond $min $minute $mod $month $multiply $ne $not $or
    $pow $rand $round $second $size $sqrt $strLenBytes $strLenCP $subtract $sum $switch $toBool
    $toDate $toDecimal $toDouble $toInt $toLong $toObjectId $trunc $type $week $year
    """.split()  # noqa: SIM905
)
"""The operators that return a small value or one of their operands."""


def builds_values(spec: Any) -> bool:
    """Return whether the expressions of a specification may create large values."""
    pending = [spec]
    while pending:
        part = pending.pop()
        pace(1)
        if type(part) is list:
            pending += part
        elif type(part) is dict:
            for name, value in part.items():
                if name[:1] == "$" and name not in _NOT_BUILDING:
                    return True
                if name != "$literal":
                    pending.append(value)
    return False


def memory_of(value: Any, depth: int = _SAMPLED_DEPTH) -> int:
    """Estimate the memory of a value from a sample of its parts, in nearly constant time."""
    kind = type(value)
    if kind is dict:
        parts = list(islice(value.values(), _SAMPLED_FIELDS))
    elif kind is list:
        parts = value[:: len(value) - 1] if len(value) > 2 else value
    else:
        return _VALUE_BYTES + len(value) if isinstance(value, (str, bytes)) else _VALUE_BYTES
    if not depth or not parts:
        return _VALUE_BYTES * (1 + len(value))
    sampled = _VALUE_BYTES * len(parts)
    for part in parts:
        if isinstance(part, _SIZED):
            sampled += memory_of(part, depth - 1) - _VALUE_BYTES
    return _VALUE_BYTES + sampled * len(value) // len(parts)


class BatchSizer:
    """Chooses the `count` of documents that one execution of a stage handles at a time."""

    def __init__(self) -> None:
        self._count = _FIRST_DOCUMENTS
        self._bytes_each = 0
        self._unmeasured: list[Any] = []

    @property
    def count(self) -> int:
        if results := self._unmeasured:  # most small reads never ask again
            self._unmeasured = []
            self.adapt(len(results), memory_of(list(results)))
        return self._count

    def split(self, batch: Batch) -> Iterator[Batch]:
        """Yield the consecutive parts of a batch. Call `observe` with the results of each."""
        at, is_nested = 0, has_permit()
        while at < len(batch):
            part = batch if not at and len(batch) <= self.count else cut(batch, at, at + self.count)
            at += len(part)
            hold(len(part) * self._bytes_each, is_batch=True)
            yield part
        if not is_nested:  # the output of a sort reaches no yield point that would do this
            release_permit()

    def observe(self, results: list[Any]) -> None:
        """Adapt to the results of some documents, one for each."""
        self._unmeasured = results

    def adapt(self, documents: int, size: int) -> None:
        """Adapt to the memory that the results of some documents take."""
        self._bytes_each = size // max(documents, 1)
        fitting = documents * BATCH_BYTES // max(size, 1)
        self._count = max(1, min(fitting, max(self._count, _GROWTH * documents)))
