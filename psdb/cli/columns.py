"""Plain-text tables for the terminal."""

from __future__ import annotations

from collections.abc import Sequence

_CELL_WIDTH_MAX = 60


def columns(head: Sequence[str], rows: Sequence[Sequence[object]], min_width: int = 0) -> list[str]:
    """Return a table's lines, with the first column left-aligned and the others right-aligned.

    `min_width` applies to all columns but the first.
    """
    cells = [[_clean(value) for value in row] for row in (head, *rows)]
    first, *others = (max(map(len, column)) for column in zip(*cells, strict=True))
    widths = [max(width, min_width) for width in others]
    return [
        "  ".join(
            [
                f"{row[0]:<{first}}",
                *(f"{cell:>{width}}" for cell, width in zip(row[1:], widths, strict=True)),
            ]
        )
        for row in cells
    ]


def _clean(value: object) -> str:
    """Return a value as one truncated line without terminal control characters."""
    text = "".join(char if char.isprintable() else "?" for char in str(value))
    return text if len(text) <= _CELL_WIDTH_MAX else f"{text[: _CELL_WIDTH_MAX - 1]}…"
