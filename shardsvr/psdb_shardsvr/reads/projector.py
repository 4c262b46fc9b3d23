"""Projection of stored records to BSON."""

from __future__ import annotations

from typing import Final

from psdb_base.encoding import bson_codec
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.limits import YIELD_BYTES
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import Env
from psdb_query.projection import Projection
from psdb_query.projections import tree
from psdb_store.records.record import NOT_PLAIN, Record, documents_of

_SELECTED_FIELDS_MAX: Final = 32
_COPIED_FIELDS_MAX: Final = 6
"""For more fields than this, decoding and encoding a small document is faster."""
_BATCH_RECORDS_MIN: Final = 8
_COPY_SPEEDUP: Final = 3
"""Copying fields is this many times as fast as selecting, decoding and encoding them."""


class Projector:
    """Applies a projection to records, without decoding the top-level fields that it leaves alone.

    Whole fields are copied or omitted as bytes. Any other inclusion decodes the fields it reads.
    """

    __slots__ = ("_copies", "_env", "_is_pruning", "_selected_bytes", "_selector", "projection")

    def __init__(self, projection: Projection, env: Env) -> None:
        self.projection = projection
        self._env = env
        self._selector: FieldSelector | None = None
        self._selected_bytes = 0.0
        self._copies = self._is_pruning = False
        leaves = projection.leaves
        if len(leaves) > _SELECTED_FIELDS_MAX:
            return
        self._is_pruning = all(type(leaf) in (tree.Drop, tree.Keep) for _, leaf in leaves)
        self._copies = self._is_pruning and all("." not in path for path, _ in leaves)
        is_omitting = self._copies and projection.kind == "exclusion"
        paths = projection.removed if is_omitting else projection.paths
        if paths is not None and len(paths) <= _SELECTED_FIELDS_MAX:
            self._selector = FieldSelector(path.partition(".")[0] for path in sorted(paths))
            if not self._copies or len(paths) > _COPIED_FIELDS_MAX:
                self._selected_bytes = self._selector.worthwhile_bytes

    @pausable
    def __call__(self, record: Record) -> bytes:
        selector, projection = self._selector, self.projection
        if selector is None or record.doc is NOT_PLAIN or len(record.raw) < self._selected_bytes:
            document = record.document()
        elif self._copies:
            copy = selector.select if projection.kind == "inclusion" else selector.omit
            return copy(record.raw)
        else:
            document = record.doc or bson_codec.decode_plain(selector.select(record.raw))
        return bson_codec.encode(projection.apply(document, self._env))

    @pausable
    def batch(self, records: list[Record]) -> list[bytes] | None:
        """Project small records with one call to the encoder. None means one at a time."""
        if not self._is_pruning or len(records) < _BATCH_RECORDS_MIN:
            return None
        sizes = [len(record.raw) for record in records if record.doc is not NOT_PLAIN]
        if len(sizes) < len(records) or (size := sum(sizes)) > YIELD_BYTES:
            return None
        if self._selector is not None:
            limit = len(records) * self._selector.worthwhile_bytes
            undecoded = sum([len(record.raw) for record in records if record.doc is None])
            if size > limit or (not self._selected_bytes and undecoded * _COPY_SPEEDUP > limit):
                return None
        apply, env = self.projection.apply, self._env
        return bson_codec.encode_plain([apply(document, env) for document in documents_of(records)])
