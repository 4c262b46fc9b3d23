"""Late materialization for `$push` of `$$ROOT`: groups collect row numbers instead of documents.

The rows are decoded into the ordinary states as soon as anything else needs those: a batch for row
code, a spill, or a group that is too large for one step. Otherwise they are never decoded here.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_query.accumulators.core import Accumulator
from psdb_query.columnar.column import Column, Heap
from psdb_query.columnar.nested import arrays
from psdb_query.columnar.segments import Ints, bounded_slices
from psdb_query.columnar.stages.model import DECODE_ROWS
from psdb_query.expressions.core import FIELD_PATH
from psdb_query.sizes import sizes_of
from psdb_query.stages.batch_sizes import BATCH_BYTES
from psdb_query.stages.model import Run

_DECODED_RATIO: Final = 7
"""Decoded documents take about this many times their size, so heaps that take more save nothing."""


def pushes_documents(accumulator: Accumulator) -> bool:
    if accumulator.name != "$push":
        return False
    return accumulator.operands[0].operator == FIELD_PATH and not accumulator.operands[0].argument


class PushedRows:
    """The stored documents of each group.

    Attributes:
        sizes: The estimated bytes of each group.
    """

    def __init__(self) -> None:
        self.sizes = np.zeros(0, np.int64)
        self._parts: list[tuple[Ints, Column]] = []
        self._heap_bytes: dict[Heap, int] = {}

    def add(self, slots: Ints, documents: Column, bytes_max: int) -> bool:
        """Add a batch, and return whether the groups may remain undecoded."""
        self._parts.append((slots, documents))
        if not documents.heap.is_stored:
            return False
        sample = documents.take(np.array([0, len(documents) // 2, -1])).values()
        document_bytes = sizes_of(sample) // len(sample)
        sizes = np.bincount(slots, minlength=len(self.sizes)) * document_bytes
        sizes[: len(self.sizes)] += self.sizes
        self.sizes = sizes
        # However few rows a filter has left, their heap keeps each column for all of its records.
        self._heap_bytes[documents.heap] = documents.heap.size * document_bytes
        allowed = min(bytes_max, _DECODED_RATIO * int(sizes.sum()))
        return bool(sizes.max() <= BATCH_BYTES and sum(self._heap_bytes.values()) <= allowed)

    async def decode_into(self, states: list[Any], run: Run) -> None:
        for slots, documents in self._parts:
            for start in range(0, len(slots), DECODE_ROWS):
                rows = slice(start, start + DECODE_ROWS)
                values = documents.take(rows).values()
                for each in states:
                    each.add(slots[rows].tolist(), values)
                await run.ports.yield_point(len(values))

    def results(self) -> Iterator[tuple[range, Column]]:
        """Yield ranges of slots with the array of each, a bounded size at a time."""
        slots = np.concatenate([slots for slots, _ in self._parts])
        documents = Column.concat([documents for _, documents in self._parts])
        pushed = arrays(np.bincount(slots), documents.take(np.argsort(slots, kind="stable")))
        for part in bounded_slices(self.sizes, BATCH_BYTES):
            yield range(part.start, part.stop), pushed.take(part)
