"""The order in which a query plan reads the stored documents."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.index_options import plain_directions
from psdb_query.context import Collation


class ScanOrder(NamedTuple):
    """The order of an index scan or a collection scan. Ties are in the order of their record ids.

    Attributes:
        key: The paths, which ascend (1), descend (-1), or are hashed or otherwise special (0).
        collation: That of the index.
        is_backward: Whether the record ids descend.
    """

    key: tuple[tuple[str, int], ...] = ()
    collation: Collation | None = None
    is_backward: bool = False


NATURAL_ORDER: Final = ScanOrder()


def order_of_scan(pattern: Document, collation: Collation | None, *, reverse: bool) -> ScanOrder:
    """Return the order of a scan, given its `keyPattern` as `explain` shows that."""
    key = tuple(
        (path, 0 if type(way) is str else -way if reverse else way)
        for path, way in plain_directions(pattern).items()
        if path != "$_path"
    )
    return ScanOrder(key, collation, reverse)


def order_of_union(scans: Iterable[ScanOrder | None]) -> ScanOrder | None:
    """Return the order of a plan with some scans, or None unless they all have the same."""
    distinct = set(scans)
    return distinct.pop() if len(distinct) == 1 else None


def most_frequent(orders: Counter[ScanOrder]) -> ScanOrder | None:
    """Return the order of most queries. A few values may have selected another index."""
    return max(orders, key=orders.__getitem__, default=None)
