"""Finds the rows of a table that hold totals, which would double every sum over the collection."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from typing import Any, Final

from psdb.transfer.cells.column_profile import TOTAL, Example
from psdb.transfer.cells.kinds import NUMBERS, classify, normalize_number
from psdb.transfer.tables.columns import Column
from psdb.transfer.tables.table import Row, is_blank

_UNIT: Final = re.compile(r"^[A-Z]{3}\s|\s[A-Za-z]{1,3}$|[$€£¥%()\s]")


def find_totals(rows: Iterable[Row], columns: Sequence[Column], decimal: str) -> Iterator[Example]:
    """Yield the label of each row that sums up all others, or those since the previous total."""
    names: set[str] = set()
    whole: Counter[int] = Counter()
    section: Counter[int] = Counter()
    previous: dict[int, Any] = {}
    opening: tuple[Example, dict[int, Any]] | None = None
    for count, (line, cells) in enumerate(rows):
        row = [(one, cells[one.position]) for one in columns if one.position < len(cells)]
        numbers = {c.position: n for c, v in row if (n := _amount(v, c.type.decimal or decimal))}
        label = next((cell for _, cell in row if type(cell) is str and re.match(TOTAL, cell)), None)
        # A row with an `_id` of its own is a document.
        ids = [cell for one, cell in row if one.path[0] == "_id" and not is_blank(cell)]
        if label and label not in names and numbers and ids in ([], [label]):
            if any(_holds_sums(numbers, sums, previous, count) for sums in (section, whole)):
                section = Counter()
                yield Example(line, label)
                continue
            if not count:
                opening = Example(line, label), numbers
                continue
            # It is a name, such as a company's, whose later rows may meet a running sum by chance.
            names.add(label)
        whole.update(numbers)
        section.update(numbers)
        previous = numbers
    if opening and _holds_sums(opening[1], whole, previous, count):
        yield opening[0]


def is_unlabeled_total(
    rows: Iterable[Row], last: Row, columns: Sequence[Column], decimal: str
) -> bool:
    """Return whether the last row has only the sums of the others, and a blank for their label."""

    def cells_of(row: Row) -> dict[int, Any]:
        cells = (
            (one.position, row[1][one.position]) for one in columns if one.position < len(row[1])
        )
        return {at: cell for at, cell in cells if not is_blank(cell)}

    marks = {one.position: one.type.decimal or decimal for one in columns}
    filled = cells_of(last)
    totals: dict[int, Any] = {at: _amount(cell, marks[at]) for at, cell in filled.items()}
    labels = {
        one.position
        for one in columns
        if one.position not in filled and (one is columns[0] or one.type.name != "number")
    }
    has_id = any(one.path[0] == "_id" and one.position in filled for one in columns)
    if has_id or not labels or None in totals.values():
        return False
    sums, previous, count = Counter[int](), {}, 0
    for row in rows:
        if row[0] != last[0]:
            cells, count = cells_of(row), count + 1
            labels &= cells.keys()
            if not labels:  # a blank is ordinary in those columns
                return False
            previous = {at: n for at in totals if (n := _amount(cells.get(at), marks[at]))}
            sums.update(previous)
    # Without a label, a row number (1, 2, 3) is no evidence, even if there is no other.
    totals = {at: n for at, n in totals.items() if n and n - previous.get(at, 0) not in (0, 1)}
    return count > 1 and bool(totals) and _holds_sums(totals, sums, previous, count)


def _amount(cell: Any, decimal: str) -> Decimal | None:
    """Return the number in a cell, which may have a unit, or parentheses for its sign."""
    if type(cell) is not str:
        return Decimal(f"{cell:.15g}") if type(cell) in (int, float) else None
    kind = classify(text := _UNIT.sub("", cell))
    marks = [mark for mark in (decimal, ".", ",") if kind in NUMBERS[mark]]
    if not marks or (text := normalize_number(text, marks[0])).count(".") > 1:
        return None
    return -Decimal(text) if "(" in cell else Decimal(text)


def _holds_sums(
    totals: dict[int, Any], sums: Counter[int], last: dict[int, Any], rows: int
) -> bool:
    """One sum suffices beside averages, unless it may be a row number (1, 2, 3) or a repetition."""
    steps = []
    for at, total in totals.items():
        # Each number may have been rounded for display, and the errors mostly cancel out. Without
        # the bound of 5 %, 4 would pass for the sum of 2 and 3.
        rounding = Decimal(rows + 1).sqrt().scaleb(total.as_tuple().exponent)
        if abs(total - sums[at]) <= min(rounding, abs(total) / 20):
            steps.append(total - last.get(at, 0))
    return len(steps) == len(totals) or any(step not in (0, 1) for step in steps)
