"""Decoding of the records that a long read examines, without the fields that it does not read.

Caching a decoded document costs about twice as much as decoding it, because the garbage collector
visits it and its eviction frees it. That pays only if the document is read again. A read of a large
collection therefore adds `_CACHED_READS` documents to the cache, and no more. A query that is
repeated finds all of its documents there after a few executions, and a single scan displaces few.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode_all, decode_all_plain
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.limits import YIELD_BYTES
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import BYTES_PER_STEP, LARGE_BYTES, pace, pausable
from psdb_store import columns
from psdb_store.records.record import DOCUMENT_CACHE, NOT_PLAIN, Record, documents_of, narrowed

if TYPE_CHECKING:
    from psdb_store.records.states import State

_CACHED_READS: Final = 512
_VECTORIZED_MIN: Final = 64
"""Fewer documents do not repay the fixed costs of NumPy."""


@pausable
def excerpts_of(
    raws: list[bytes], fields: Collection[str] | None, *, is_plain: bool
) -> list[bytes]:
    """Return documents that have at least some top-level fields. None stands for all."""
    selected = None
    if fields and len(raws) >= _VECTORIZED_MIN and sum(map(len, raws)) <= YIELD_BYTES:
        selected = has_numpy() and columns.reader.with_fields(raws, fields, is_plain=is_plain)
    pace(len(raws))
    return selected or narrowed(raws, fields, is_plain=is_plain)


@pausable
def _decoded(raws: list[bytes], decode: Callable[[list[bytes]], list[Document]]) -> list[Document]:
    documents: list[Document] = []
    for piece in cache_sized(raws, sum(map(len, raws))):
        documents += decode(piece)
        pace(sum(map(len, piece)) // BYTES_PER_STEP)
    return documents


class FieldReader:
    """Decodes the records of one read.

    Args:
        fields: The top-level fields that the consumer reads. None, or a name `""`, stands for all.
        uses: The `CompileContext.uses` of the read.
    """

    __slots__ = ("_fields", "_misses", "_state", "_uses")

    def __init__(
        self, state: State, fields: Collection[str] | None, uses: Callable[[str], bool]
    ) -> None:
        self._state, self._uses = state, uses
        self._fields = None if fields is None or "" in fields else fields
        self._misses = 0

    @pausable
    def documents(self, records: list[Record]) -> list[Document]:
        if DOCUMENT_CACHE.has_room_for(self._state.collection.data_size_bytes):
            return documents_of(records)
        known = [record.doc for record in records]
        raws = [record.raw for record in records if type(record.doc) is not dict]
        self._misses += len(raws)
        if not raws or self._misses <= _CACHED_READS or not self._bypasses_cache(raws):
            return documents_of(records)
        is_plain = NOT_PLAIN not in known
        raws = excerpts_of(raws, self._fields, is_plain=is_plain)
        decoded = iter(_decoded(raws, decode_all_plain if is_plain else decode_all))
        return [doc if type(doc) is dict else next(decoded) for doc in known]

    def _bypasses_cache(self, raws: list[bytes]) -> bool:
        # Whole documents are worth caching if the next read can find all of them there.
        gains = self._state.collection.data_size_bytes > DOCUMENT_CACHE.bytes_max or (
            self._fields is not None and FieldSelector(self._fields).beats_decoding(raws)
        )
        # Decoding a piece has no pause points.
        return gains and max(map(len, raws)) < LARGE_BYTES and self._uses("pruneFields")
