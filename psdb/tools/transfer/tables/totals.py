"""Finds the rows of a table that hold totals, which would double every sum over the collection."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from psdb.tools.transfer.cells.column_profile import TOTAL, Example
from psdb.tools.transfer.cells.kinds import NUMBERS, classify, parse_number
from psdb.tools.transfer.tables.columns import Column
from psdb.tools.transfer.tables.table import Row, is_blank


def find_totals(rows: Iterable[Row], columns: Sequence[Column]) -> Iterator[Example]:
    """Yield the label of each row that sums up all others, or those since the previous total."""
    whole: Counter[int] = Counter()
    section: Counter[int] = Counter()
    previous: dict[int, Any] = {}
    opening: tuple[Example, dict[int, Any]] | None = None
    for count, (line, cells) in enumerate(rows):
        row = [(one, cells[one.position]) for one in columns if one.position < len(cells)]
        numbers = {
            one.position: n for one, cell in row if (n := _number(cell, one.type.decimal or "."))
        }
        label = next((cell for _, cell in row if type(cell) is str and TOTAL.match(cell)), None)
        # A row with an `_id` of its own is a document.
        ids = [cell for one, cell in row if one.path[0] == "_id" and not is_blank(cell)]
        if label and numbers and ids in ([], [label]):
            if any(_holds_sums(numbers, sums, previous) for sums in (section, whole)):
                section = Counter()
                yield Example(line, label)
                continue
            if not count:
                opening = Example(line, label), numbers
                continue
        whole.update(numbers)
        section.update(numbers)
        previous = numbers
    if opening and _holds_sums(opening[1], whole, previous):
        yield opening[0]


def _number(cell: Any, decimal: str) -> Any:
    if cell is None or classify(cell) not in NUMBERS[decimal]:
        return None
    number = parse_number(cell, decimal) if type(cell) is str else cell
    return None if type(number) is str else number


def _holds_sums(numbers: dict[int, Any], sums: Counter[int], previous: dict[int, Any]) -> bool:
    """One sum suffices beside averages, unless it may be a row number (1, 2, 3) or a repetition."""
    steps = [
        number - previous.get(position, 0)
        for position, number in numbers.items()
        # The addends may have been rounded for display.
        if math.isclose(number, sums[position], rel_tol=0 if type(sums[position]) is int else 1e-3)
    ]
    return len(steps) == len(numbers) or any(step not in (0, 1) for step in steps)
