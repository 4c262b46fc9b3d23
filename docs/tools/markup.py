"""Markdown formatting for the generated measurement pages."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence
from typing import Final

BEGIN: Final = "<!-- figures:begin"
END: Final = "<!-- figures:end -->"


def join(blocks: Iterable[str]) -> str:
    """Join headings, tables and paragraphs, wrapping the paragraphs."""
    wrapped = (
        block
        if block.startswith(("|", "#", "!["))
        else textwrap.fill(block, 100, break_long_words=False, break_on_hyphens=False)
        for block in blocks
    )
    return "\n\n".join(wrapped) + "\n"


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a table whose first column is text and whose other columns are numbers."""
    lines = [f"| {' | '.join(row)} |" for row in (heading, *rows)]
    lines.insert(1, "|---|" + "---:|" * (len(heading) - 1))
    return "\n".join(lines)


def number(value: float) -> str:
    """Format a measurement with three significant digits, or as a whole number if it is larger."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def with_figures(page: str, figures: str) -> str:
    """Return a page with the text between `BEGIN` and `END` replaced."""
    head, begin, rest = page.partition(BEGIN)
    note, _, rest = rest.partition("-->\n")
    _old, end, tail = rest.partition(END)
    assert begin, f"the page lacks the marker {BEGIN}"
    assert end, f"the page lacks the marker {END}"
    return f"{head}{begin}{note}-->\n{figures}{end}{tail}"
