"""Plain-text tables for the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

_CELL_WIDTH_MAX: Final = 60


def columns(
    head: Sequence[str],
    rows: Sequence[Sequence[object]],
    min_width: int = 0,
    *,
    align: Literal["<", ">"] = ">",
    truncate: bool = True,
) -> list[str]:
    """Return a table's lines. `min_width` and `align` apply to all columns but the first."""
    cells = [[_printable(value, truncate=truncate) for value in row] for row in (head, *rows)]
    first, *others = (max(map(len, column)) for column in zip(*cells, strict=True))
    formats = [f"<{first}", *(f"{align}{max(width, min_width)}" for width in others)]
    return ["  ".join(map(format, row, formats)).rstrip() for row in cells]


def _printable(value: object, *, truncate: bool) -> str:
    """Return a value as one line without terminal control characters."""
    text = "".join(char if char.isprintable() else "?" for char in str(value))
    return f"{text[: _CELL_WIDTH_MAX - 1]}…" if truncate and len(text) > _CELL_WIDTH_MAX else text
