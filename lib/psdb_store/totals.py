"""Running totals of the collections' sizes, so that `serverStatus` need not visit each of them.

Writes and catalog changes add their namespace to `Catalog.resized`. A refresh replaces what those
collections have contributed. It also measures a few others in turn, because a read can change a
size too: the first range scan by `_id` builds that index's tree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import islice
from operator import add, sub
from typing import Final, NamedTuple

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_store.records.catalog import Catalog
from psdb_store.records.collection import Collection
from psdb_store.statistics import blocks_size, storage_size

_ROTATED_COLLECTIONS: Final = 16


class Sizes(NamedTuple):
    documents: int = 0
    data_bytes: int = 0
    storage_bytes: int = 0
    index_bytes: int = 0
    unpaged_documents: int = 0
    unpaged_index_bytes: int = 0
    paged_collections: int = 0


class Totals:
    """The sums over all persistent collections, as of the last `refresh`.

    Attributes:
        kinds: The number of collections of each kind, by its name in `catalogStats`.
    """

    def __init__(self, catalog: Catalog, wants_blocks: Callable[[Collection], bool]) -> None:
        self._catalog, self._wants_blocks = catalog, wants_blocks
        self.sizes = Sizes()
        self.kinds: Counter[str] = Counter()
        self._counted: dict[str, tuple[Sizes, list[str]]] = {}
        self._large: dict[str, bytes] = {}  # UUIDs, which keep no dropped collection in memory

    def __len__(self) -> int:
        return len(self._counted)

    @property
    def large(self) -> list[Collection]:
        """The collections that may have pages or blocks, which change without any write."""
        return list(map(self._catalog.by_uuid.__getitem__, self._large.values()))

    def refresh(self) -> None:
        resized = self._catalog.resized
        resized.update(dict.fromkeys(islice(self._counted, _ROTATED_COLLECTIONS)))
        for ns in resized:
            self._remove(ns)
            db, _, name = ns.partition(".")
            if (c := self._catalog.by_name.get(db, {}).get(name)) is not None and not c.virtual:
                self._add(c)
        resized.clear()

    def note_checkpoint(self) -> None:
        """Refresh, including the collections that have just been saved or compacted."""
        for c in self._catalog.all():
            sizes, _ = self._counted.get(c.ns) or (Sizes(), None)
            if sizes.storage_bytes != storage_size(c):
                c.note_resized()
        self.refresh()

    def _remove(self, ns: str) -> None:
        if ns in self._counted:
            sizes, kinds = self._counted.pop(ns)
            self.sizes = Sizes(*map(sub, self.sizes, sizes))
            self.kinds.subtract(kinds)
            self._large.pop(ns, None)

    def _add(self, c: Collection) -> None:
        sizes, kinds = self._counted[c.ns] = _sizes(c), _kinds(c)
        self.sizes = Sizes(*map(add, self.sizes, sizes))
        self.kinds.update(kinds)
        if c.pages is not None or self._wants_blocks(c) or blocks_size(c):
            self._large[c.ns] = bytes(c.uuid)


def _sizes(c: Collection) -> Sizes:
    index_bytes = c.index_size_bytes
    common = c.count, c.data_size_bytes, storage_size(c), index_bytes
    if c.pages is not None:
        return Sizes(*common, paged_collections=1)
    return Sizes(*common, unpaged_documents=c.count, unpaged_index_bytes=index_bytes)


def _kinds(c: Collection) -> list[str]:
    if c.db in INTERNAL_DATABASES or c.name.startswith("system."):
        return ["internalViews" if c.is_view else "internalCollections"]
    kind = "views" if c.is_view else "timeseries" if c.is_timeseries else "collections"
    return [kind] + ["capped"] * c.is_capped + ["clustered"] * c.is_clustered
