"""Division of a batch of documents into pieces."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

_PIECE_BYTES: Final = 20 * 1024
"""The BSON in a piece. Its decoded documents take up to ten times as much memory."""
_PIECE_DOCUMENTS_MIN: Final = 16


def cache_sized[T](items: list[T], total_bytes: int) -> Iterator[list[T]]:
    """Split a batch whose documents have `total_bytes` of BSON.

    Bulk writes make several passes over the decoded documents. Those passes are about a quarter
    faster while the documents stay in the second-level cache.
    """
    size = max(_PIECE_DOCUMENTS_MIN, _PIECE_BYTES * len(items) // max(total_bytes, 1))
    return (items[start : start + size] for start in range(0, len(items), size))


def drained[T](items: list[T], size: int) -> Iterator[list[T]]:
    """Move the items of a list into pieces, so that they are not all freed at once at its end."""
    items.reverse()
    while items:
        piece = items[: -size - 1 : -1]
        del items[-size:]
        yield piece
