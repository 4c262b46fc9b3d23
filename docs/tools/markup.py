"""Markdown formatting for the generated measurement pages."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence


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
