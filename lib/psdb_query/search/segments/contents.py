"""The segments of an index, and their maintenance under writes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Protocol

from xxhash import xxh3_64_intdigest

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, decode_plain
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import joined
from psdb_query.search.projection import Projection
from psdb_query.search.segments.builders import SegmentBuilder
from psdb_query.search.segments.merging import merge_segments
from psdb_query.search.segments.segment import Segment, SegmentView
from psdb_query.search.segments.snapshot import SegmentSnapshot
from psdb_query.search.slices import BATCH

SEGMENT_BYTES: Final = 16 * 1024 * 1024
"""No segment is built much larger, so this bounds the memory that a build or a merge needs."""
_SMALL_SEGMENT_BYTES: Final = 16 * 1024
_MERGED_SEGMENTS_MIN: Final = 4
_MEASURE_BYTES: Final = 64 * 1024
"""The input between two measurements of the unpublished documents. One visits every column."""
_PENDING_KEY_BYTES: Final = 64
_ABSENT: Final = 0
"""Not a fingerprint, because those are odd."""


class Encoded(Protocol):
    """A stored document. For `is_plain`, see `bson_codec.is_plain`."""

    @property
    def raw(self) -> bytes: ...

    @property
    def is_plain(self) -> bool: ...


class ExpansionError(Exception):
    """A document expands to more than an index accepts. The contents cannot be used afterward.

    Attributes:
        key: The key of the document.
    """

    key = 0


class SegmentedContents:
    """The base class of both engines' contents.

    One task calls `apply` and `publish`, and one calls `merge`. Searches run on snapshots, and may
    be interleaved with both. All three pause, but not while they change what is published, so a
    document replaces its earlier version atomically. If `apply` or `publish` is canceled, the
    published documents remain valid, but no further change may be applied.

    Args:
        projection: Selects what `_add` reads.

    Attributes:
        changes: The number of times that the segments or their live documents have changed.
    """

    def __init__(self, projection: Projection) -> None:
        self._projection = projection
        self._views: dict[Segment, SegmentView] = {}
        self._snapshot: SegmentSnapshot | None = None
        self.changes = self._unmeasured_bytes = 0
        # The changes that are not yet published:
        self._builder = SegmentBuilder()
        self._pending: set[int] = set()
        self._superseded: list[int] = []

    def _decode(self, part: bytes, *, is_plain: bool) -> Document:
        return decode_plain(part) if is_plain else decode(part)

    def _add(self, builder: SegmentBuilder, doc: int, document: Document) -> int:
        """Add the values of a root document to the columns, and return the size of its tokens."""
        raise NotImplementedError

    def load_synonyms(self, name: str, documents: list[Document]) -> None:
        """Replace a synonym mapping with the documents of its source collection."""
        raise NotImplementedError

    @property
    def size_bytes(self) -> int:
        """The size of the segments, in memory or not."""
        return sum(segment.size_bytes for segment in self._views)

    def snapshot(self) -> SegmentSnapshot:
        """Return the published documents."""
        if self._snapshot is None:
            self._snapshot = SegmentSnapshot(list(self._views.values()))
        return self._snapshot

    def install(self, views: Iterable[SegmentView]) -> None:
        """Replace all segments."""
        self._views = {view.segment: view for view in views if view.count}
        self.changes += 1
        self._snapshot = None

    def key_batches(self) -> Iterator[list[int]]:
        """Yield the keys of the published documents."""
        for view in self.snapshot().views:
            keys = view.segment.keys.read()[view.live()]
            for start in range(0, len(keys), BATCH):
                yield keys[start : start + BATCH].tolist()

    def apply(self, changes: Mapping[int, Encoded | None]) -> dict[int, Encoded | None]:
        """Index documents by key, and remove the keys that map to None.

        A document whose indexed part has not changed is skipped without being decoded. The changes
        become visible with `publish`, or earlier. A call ends once it has published a segment, so
        that the caller can page that out before the next is built.

        Returns:
            The changes that remain to be applied.

        Raises:
            ExpansionError: A document is too large for the index.
        """
        if not self._pending.isdisjoint(changes):
            self.publish()
            return dict(changes)
        remaining = iter(changes.items())
        for known, (key, stored) in zip(self._fingerprints(changes), remaining, strict=True):
            part = (
                b"" if stored is None else self._projection.of(stored.raw, is_plain=stored.is_plain)
            )
            fingerprint = xxh3_64_intdigest(part) | 1 if part else _ABSENT
            if fingerprint != known:
                self._pending.add(key)
                self._unmeasured_bytes += _PENDING_KEY_BYTES + len(part)
                if known != _ABSENT:
                    self._superseded.append(key)
                if stored is not None:
                    document = self._decode(part, is_plain=stored.is_plain)
                    doc = self._builder.add_root(key, fingerprint)
                    try:
                        self._unmeasured_bytes += self._add(self._builder, doc, document)
                    except ExpansionError as error:
                        error.key = key
                        raise
            pace(3 + len(part) // 256)
            if self._unmeasured_bytes >= _MEASURE_BYTES:
                self._unmeasured_bytes = 0
                pending_bytes = _PENDING_KEY_BYTES * len(self._pending)
                if self._builder.size_bytes + pending_bytes >= SEGMENT_BYTES:
                    self.publish()
                    break
        return dict(remaining)

    def _fingerprints(self, keys: Iterable[int]) -> list[int]:
        sought = np.fromiter(keys, np.int64)
        found = np.full(len(sought), _ABSENT, np.uint64)
        for view in self._views.values():
            indexes, docs = view.find(sought)
            if len(docs):
                found[indexes] = view.segment.fingerprints.read()[docs]
        return list(found.tolist())

    def publish(self) -> None:
        """Make all applied changes visible to the searches that begin afterward."""
        if not self._pending:
            return
        added = []
        if len(self._builder):
            added.append(SegmentView(self._builder.seal()))
        views: Iterable[SegmentView] = self._views.values()
        if self._superseded:
            superseded = np.sort(self._superseded)
            views = [view.without(superseded) for view in views]
        self.install([*views, *added])
        self._builder, self._pending, self._superseded = SegmentBuilder(), set(), []

    def merge(self) -> bool:
        """Merge one group of segments, and return False if there was none to merge."""
        sources = _choose(self.snapshot().views)
        if not sources:
            return False
        segment = merge_segments(sources)
        # Documents may have been deleted meanwhile, even all those of a segment.
        masks = []
        for source in sources:
            current = self._views.pop(source.segment, None)
            masks.append(
                np.zeros(source.count, bool) if current is None else current.live()[source.live()]
            )
        self.install([*self._views.values(), SegmentView(segment, joined(masks))])
        return True


def _choose(views: list[SegmentView]) -> list[SegmentView]:
    """Choose the segments to merge next.

    A segment is merged with the smaller ones once they are together as large as it is. A document
    is thus copied a logarithmic number of times, and the number of segments that are not full is
    logarithmic too. A segment that is mostly deleted is rewritten on its own.
    """
    ascending = sorted(views, key=lambda view: view.live_bytes)
    count = total = 0
    for at, view in enumerate(ascending):
        size = view.live_bytes
        if size * _MERGED_SEGMENTS_MIN >= SEGMENT_BYTES or total + size > SEGMENT_BYTES:
            break
        if size <= max(total, _SMALL_SEGMENT_BYTES):
            count = at + 1
        total += size
    if count >= _MERGED_SEGMENTS_MIN:
        return ascending[:count]
    return [view for view in views if 2 * view.count < len(view.segment.keys)][:1]
