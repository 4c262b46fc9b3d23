"""The form in which delimited text and worksheets are passed to the table reader."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from psdb.tools.transfer.errors import Problem

Row: TypeAlias = tuple[int, list[Any]]
"""The line on which a row starts, and its cells. A blank cell is the empty string."""


@dataclass(frozen=True)
class Table:
    """A table that can be read repeatedly.

    Attributes:
        rows: Returns a new iterator over the rows that are not entirely blank.
        description: The detected format, as phrases for the summary.
        delimiter: None for a worksheet, whose cells already have types.
    """

    rows: Callable[[], Iterator[Row]]
    description: list[str]
    delimiter: str | None = None
    warnings: list[Problem] = field(default_factory=list)


def is_blank(cell: Any) -> bool:
    return type(cell) is str and not cell.strip()
