"""The source collections of a text index's synonym mappings."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.search.segments.contents import SegmentedContents
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record


class _Source:
    """A source collection, or its absence, and whether it has changed since it was read."""

    def __init__(self, collection: Collection | None) -> None:
        self.collection = collection
        self.has_changed = False
        if collection is not None:
            collection.observers += (self._note_change,)

    def _note_change(self, _rid: int, _record: Record | None) -> None:
        self.has_changed = True

    def close(self) -> None:
        if self.collection is not None:
            self.collection.unobserve(self._note_change)


class SynonymSources:
    """Loads synonym mappings into the contents of an index when their documents have changed.

    Args:
        names: The name of each mapping's source collection.
    """

    def __init__(self, names: Mapping[str, str], contents: SegmentedContents) -> None:
        self._names = names
        self._contents = contents
        self._read: dict[str, _Source] = {}
        self._supplied: dict[str, list[Document]] = {}

    async def read(
        self, find: Callable[[str], Collection | None], pause: Callable[[], Awaitable[None]]
    ) -> None:
        """Read the mappings from this member's collections, which `find` looks up by name."""
        for mapping, name in self._names.items():
            collection, known = find(name), self._read.get(mapping)
            if known is not None and known.collection is collection and not known.has_changed:
                continue
            source = _Source(collection)
            try:
                documents: list[Document] = []
                for records in () if collection is None else collection.batches(YIELD_DOCUMENTS):
                    documents += [record.peek() for record in records]
                    await pause()
                self._load(mapping, documents)
            except BaseException:
                source.close()
                raise
            self._read[mapping] = source

    def supply(self, mappings: Mapping[str, list[Document]]) -> None:
        """Use the documents that a router has read."""
        for mapping in self._names:
            documents = mappings.get(mapping, [])
            if self._supplied.get(mapping) != documents:
                self._load(mapping, documents)
                self._supplied[mapping] = documents

    def _load(self, mapping: str, documents: list[Document]) -> None:
        self._supplied.pop(mapping, None)
        if (previous := self._read.pop(mapping, None)) is not None:
            previous.close()
        self._contents.load_synonyms(mapping, documents)

    def close(self) -> None:
        while self._read:
            self._read.popitem()[1].close()
