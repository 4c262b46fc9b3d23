"""Projection of stored records to BSON, for `find` and for prepared reads.

Decoding and encoding usually cost more than the projection itself, so `Projector.project` chooses
the cheapest of four codecs for each batch. All give the same bytes.

1. Many records, or large ones: NumPy copies the fields of all at once, or computes them on columns.
2. Small records: they are decoded whole, and encoded with one call.
3. Other records, if only fields are kept or dropped: those are located, and the rest is skipped.
4. Otherwise each record is decoded, projected and encoded.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import pausable
from psdb_query import columnar
from psdb_query.context import Env
from psdb_query.projection import Projection
from psdb_query.projections import tree
from psdb_query.stages.encoding import encode_result
from psdb_store import columns
from psdb_store.records.record import NOT_PLAIN, Record, documents_of
from psdb_store.records.states import State

type Project = Callable[[list[Record]], list[bytes]]
"""Returns the results for the leading records: as many as may be projected without a yield."""

_SELECTED_FIELDS_MAX: Final = 32
_COPIED_FIELDS_MAX: Final = 6
"""For more fields than this, decoding and encoding a small document is faster."""
_BATCH_RECORDS_MIN: Final = 8
_COPY_SPEEDUP: Final = 3
"""Copying fields is this many times as fast as selecting, decoding and encoding them."""
_RECORDS_MIN: Final = 200
"""So many records repay the fixed costs of NumPy."""
_LARGE_RECORDS_MIN: Final = 32
_LARGE_BYTES_MIN: Final = 256 * 1024
"""Fewer records do if they have this many bytes."""
_DOTTED_BYTES_MIN: Final = 24 * 1024
"""The same for dotted paths, on which even a small document can have many values."""
_BYTES_MAX: Final = 4 * 1024 * 1024


class Projector:
    """Applies a projection to records. It keeps nothing of them, so queries may share it.

    Attributes:
        is_pruning: It only keeps or drops a moderate number of fields.
        vectorized_bytes: The least size of a few records that are worth vectorizing.
    """

    __slots__ = (
        "_computes", "_copies", "_env", "_is_dotted", "_selected_bytes", "_selector", "is_pruning",
        "projection", "vectorized_bytes",
    )  # fmt: skip

    def __init__(self, projection: Projection, env: Env) -> None:
        self.projection, self._env, leaves = projection, env, projection.leaves
        self._is_dotted = tree.Fields in map(type, projection.tree.children.values())
        self.vectorized_bytes = _DOTTED_BYTES_MIN if self._is_dotted else _LARGE_BYTES_MIN
        self._selector: FieldSelector | None = None
        self._selected_bytes = 0.0
        self._copies = self.is_pruning = False
        self._computes = any(type(leaf) not in (tree.Drop, tree.Keep) for _, leaf in leaves)
        if len(leaves) > _SELECTED_FIELDS_MAX or projection.added:
            return
        self.is_pruning = not self._computes
        self._copies = self.is_pruning and not self._is_dotted
        is_omitting = self._copies and projection.kind == "exclusion"
        paths = projection.removed if is_omitting else projection.paths
        if paths is not None and len(paths) <= _SELECTED_FIELDS_MAX:
            self._selector = FieldSelector(path.partition(".")[0] for path in sorted(paths))
            if not self._copies or len(paths) > _COPIED_FIELDS_MAX:
                self._selected_bytes = self._selector.worthwhile_bytes

    @pausable
    def project(self, state: State | None, records: list[Record]) -> list[bytes]:
        """See `Project`. `state` has the records, and is None if vectorizing is not allowed."""
        if len(records) == 1:
            return [self._encoded(records[0])]
        sizes = [len(record.raw) for record in records if record.doc is not NOT_PLAIN]
        size = sum(sizes)
        if state is not None and self._repays_numpy(len(records), size) and has_numpy():
            is_copyable = len(sizes) == len(records) and size <= _BYTES_MAX
            if (raws := self._vectorized(state, records, is_copyable=is_copyable)) is not None:
                return raws
        if len(sizes) == len(records) and self._decodes_whole(records, size):
            documents = documents_of(records[:YIELD_DOCUMENTS])
            apply, env = self.projection.apply, self._env
            return bson_codec.encode_plain([apply(document, env) for document in documents])
        return _leading(self._encoded, records)

    def narrowing(self) -> Callable[[Record], bytes] | None:
        """Return a function that shrinks a record's BSON and leaves its projection the same."""
        if self.is_pruning:
            return self._encoded
        if (paths := self.projection.paths) is None or len(paths) > _SELECTED_FIELDS_MAX:
            return None
        selector = FieldSelector(path.partition(".")[0] for path in sorted(paths))
        return lambda record: selector.select_all(record.raw)

    def _repays_numpy(self, count: int, size: int) -> bool:
        if count >= _RECORDS_MIN or self._computes:
            return count >= _RECORDS_MIN
        if count >= _LARGE_RECORDS_MIN:
            return size >= self.vectorized_bytes
        return self._is_dotted and size >= _LARGE_BYTES_MIN

    def _decodes_whole(self, records: list[Record], size: int) -> bool:
        if not self.is_pruning or len(records) < _BATCH_RECORDS_MIN or size > YIELD_BYTES:
            return False
        if self._selector is None:
            return True
        limit = len(records) * self._selector.worthwhile_bytes
        undecoded = sum([len(record.raw) for record in records if record.doc is None])
        return size <= limit and (bool(self._selected_bytes) or undecoded * _COPY_SPEEDUP <= limit)

    @pausable
    def _vectorized(
        self, state: State, records: list[Record], *, is_copyable: bool
    ) -> list[bytes] | None:
        """Return the results, or None if the projection or the values are not supported."""
        projection, attempt = self.projection, columnar.fallback.attempt
        if self._computes:
            return attempt(self._computed, state, records)
        if not is_copyable or (kept := columnar.bson_projection.selection_of(projection)) is None:
            return None
        raws, including = [record.raw for record in records], projection.kind == "inclusion"
        return attempt(columnar.bson_projection.project, raws, kept, including=including)

    @pausable
    def _computed(self, state: State, records: list[Record]) -> list[bytes] | None:
        batch = columns.reader.ColumnReader(state).batch_of(records)
        return columnar.pipeline.projected(self.projection, batch, self._env)

    @pausable
    def _encoded(self, record: Record) -> bytes:
        selector, projection = self._selector, self.projection
        if selector is None or len(record.raw) < self._selected_bytes:
            document = record.document()
        elif record.doc is NOT_PLAIN:
            raw = selector.select_all(record.raw) if projection.kind == "inclusion" else record.raw
            document = bson_codec.decode(raw)
        elif self._copies:
            copy = selector.select if projection.kind == "inclusion" else selector.omit
            return copy(record.raw)
        else:
            document = record.doc or bson_codec.decode_plain(selector.select(record.raw))
        return encode_result(projection.apply(document, self._env))


@pausable
def project_each(shape: Callable[[Record], Document], records: list[Record]) -> list[bytes]:
    """A `Project` for results that depend on more than the documents, such as their scores."""

    @pausable
    def encoded(record: Record) -> bytes:
        return encode_result(shape(record))

    return _leading(encoded, records)


@pausable
def _leading(encoded: Callable[[Record], bytes], records: list[Record]) -> list[bytes]:
    raws, size = [], 0
    for record in records[:YIELD_DOCUMENTS]:
        raws.append(raw := encoded(record))
        if (size := size + len(raw)) > YIELD_BYTES:
            break
    return raws
