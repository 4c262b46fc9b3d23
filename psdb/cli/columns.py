"""Tables for the terminal, as `psdb status` and `psdb shell` print them."""

from __future__ import annotations

from collections.abc import Sequence

WIDE = 60


def columns(head: Sequence[str], rows: Sequence[Sequence[object]], least: int = 0) -> list[str]:
    """Return the lines of a table: the first column to the left, figures below each other.

    Args:
        head: The names of the columns.
        rows: Their values.
        least: The least width of a column behind the first.

    """
    cells = [[_clean(value) for value in row] for row in (head, *rows)]
    first, *others = (max(map(len, column)) for column in zip(*cells, strict=True))
    widths = [max(width, least) for width in others]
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
    """Return a value in one line that cannot steer the terminal."""
    text = "".join(one if one.isprintable() else "?" for one in str(value))
    return text if len(text) <= WIDE else f"{text[: WIDE - 1]}…"
