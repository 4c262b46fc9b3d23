"""The memory of the input values that `$first`, `$last`, `$min` and `$max` keep for a `$group`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import Column


class SelectedSizes:
    """A running total. A sample would miss a few large values among many small ones.

    Attributes:
        touched: The slots that have received input since they were last measured.
    """

    def __init__(self, columns: Sequence[Column], measure: Callable[[Any], int]) -> None:
        self.touched: set[int] = set()
        self._measure = measure
        self._measured: list[tuple[Column, list[Any]]] = [(column, []) for column in columns]
        self._total = 0

    def exceeds(self, limit: int, *, is_exact: bool) -> bool:
        """Return whether the values are larger than a limit.

        `$last` replaces its value for every document. Unless `is_exact`, replacements are therefore
        measured only to confirm an excess.
        """
        for column, measured in self._measured:
            opened = column.selected()[len(measured) :]
            measured.extend(opened)
            self._total += sum(map(self._measure, paced(opened)))
        if is_exact or self._total > limit:
            self._measure_replacements()
        return self._total > limit

    def _measure_replacements(self) -> None:
        slots, self.touched = self.touched, set()
        for column, measured in self._measured:
            values = column.selected()
            for slot in paced(slots) if values else ():
                if values[slot] is not measured[slot]:
                    self._total += self._measure(values[slot]) - self._measure(measured[slot])
                    measured[slot] = values[slot]
