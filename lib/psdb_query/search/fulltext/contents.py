"""The contents of a full-text index, and their maintenance under writes."""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import uninterrupted
from psdb_query.search.fulltext.analysis.tokens import Analyzer
from psdb_query.search.fulltext.columns import Column, stored, view
from psdb_query.search.fulltext.indexer import Indexer
from psdb_query.search.fulltext.levels import Level, renumbered
from psdb_query.search.fulltext.mappings import DocumentType, TextType
from psdb_query.search.fulltext.slices import Meter, batched
from psdb_query.search.fulltext.snapshot import Snapshot
from psdb_query.search.fulltext.synonyms import Synonyms
from psdb_query.search.model import Steps

GARBAGE_MIN: Final = 20_000
"""The weight of deleted documents below which compaction is not worthwhile."""

_DOCUMENT_BYTES: Final = 140


class FullTextContents:
    """Implements `psdb_query.search.model.Contents`.

    Analyzing a document can take seconds, so writes are queued and `settle` applies them in slices.
    A document becomes visible, and replaces its earlier version, in a single step.
    """

    def __init__(
        self, root: DocumentType, default_text: TextType, synonyms: Mapping[str, Analyzer]
    ) -> None:
        self.default_text = default_text
        self.synonyms = {name: Synonyms(name, analyzer) for name, analyzer in synonyms.items()}
        self._root = Level(root)
        self._numbers: dict[int, int] = {}
        # By document number:
        self._keys = array("q")
        self._weights = array("q")
        self._live = array("B")

        self._live_weight = self._dead_weight = 0
        self._queue: deque[tuple[int, Document | None]] = deque()
        self._applied = 0
        self._worker: Iterator[None] = iter(())
        self._snapshot: Snapshot | None = None

    def put(self, key: int, document: Document) -> None:
        self._queue.append((key, document))

    def remove(self, key: int) -> None:
        self._queue.append((key, None))

    def load_synonyms(self, name: str, documents: list[Document]) -> None:
        self.synonyms[name] = Synonyms(name, self.synonyms[name].analyzer, documents)

    @property
    def size_bytes(self) -> int:
        columns: Iterator[Column] = (
            column
            for level in (self._root, *self._root.descendants())
            for kinds in level.columns.values()
            for column in kinds.values()
        )
        return _DOCUMENT_BYTES * len(self._keys) + sum(column.size_bytes for column in columns)

    def settle(self) -> Steps[None]:
        """Apply the writes queued so far. All callers advance one worker, and any may give up."""
        target = self._applied + len(self._queue)
        while self._applied < target:
            try:
                uninterrupted(self._worker.__next__)
            except StopIteration:
                self._worker = self._apply_queue()
                continue
            yield

    def snapshot(self) -> Snapshot:
        if self._snapshot is None:
            self._snapshot = Snapshot(self._root, self._keys, view(self._live).astype(bool))
        return self._snapshot

    def _apply_queue(self) -> Steps[None]:
        meter = Meter()
        while self._queue:
            key, document = self._queue[0]
            doc = len(self._keys)
            indexer = Indexer(doc, meter)
            if document is not None:
                yield from indexer.add(self._root, document, doc)
            self._delete(key)
            if document is not None:
                self._numbers[key] = doc
                self._keys.append(key)
                self._weights.append(indexer.weight)
                self._live.append(True)
                self._live_weight += indexer.weight
            self._snapshot = None
            if self._dead_weight > max(self._live_weight, GARBAGE_MIN):
                yield from self._compact(meter)
            self._queue.popleft()
            self._applied += 1
            if meter.spent(3):
                yield

    def _delete(self, key: int) -> None:
        doc = self._numbers.pop(key, None)
        if doc is not None:
            self._live[doc] = False
            self._live_weight -= self._weights[doc]
            self._dead_weight += self._weights[doc]

    def _compact(self, meter: Meter) -> Steps[None]:
        """Replace the storage with a copy of its live documents. Snapshots keep the old one."""
        kept = view(self._live).astype(bool)
        new_numbers = renumbered(kept)
        root = Level(self._root.mapping)
        yield from self._root.copy_into(root, new_numbers, new_numbers, meter)
        keys = stored(view(self._keys)[kept])
        numbers: dict[int, int] = {}
        for batch in batched(keys):
            numbers.update(zip(batch, range(len(numbers), len(keys)), strict=False))
            if meter.spent(len(batch) // 4):
                yield
        self._root, self._keys, self._numbers = root, keys, numbers
        self._weights = stored(view(self._weights)[kept])
        self._live = stored(np.ones(len(keys)), "B")
        self._dead_weight = 0
        self._snapshot = None
