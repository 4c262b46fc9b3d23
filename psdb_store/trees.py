"""B+ trees. Their library takes a sixth of a start to load, so servers load it after theirs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any


def sorted_set(entries: Iterable[bytes] = ()) -> Any:
    """Return a tree of keys."""
    from BTrees.OOBTree import OOTreeSet

    return OOTreeSet(entries)


def sorted_map() -> Any:
    """Return an empty tree of keys with values."""
    from BTrees.OOBTree import OOBTree

    return OOBTree()
