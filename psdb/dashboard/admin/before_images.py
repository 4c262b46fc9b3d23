"""Which documents a failed change of many has changed.

Such a change is not atomic, and a server's count omits the documents of a statement that fails. The
matching documents are therefore hashed beforehand, and compared after a failure.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import pymongo
from pymongo.errors import PyMongoError

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import QUERY_MS, Query, raw_collection
from psdb.transfer.errors import listing
from psdb.transfer.raw_documents import encode_document
from psdb_base.encoding import bson_codec

DOCUMENTS_MAX: Final = 100_000
_IDS_PER_QUERY: Final = 1000
_IDS_SHOWN: Final = 5


class BeforeImages:
    """The digests of a query's documents, unless they are too many or cannot be read in time."""

    def __init__(self, query: Query) -> None:
        self._collection = raw_collection(query.collection)
        self._ids: dict[bytes, Any] | None = None
        with suppress(PyMongoError), pymongo.timeout(QUERY_MS / 1000):
            ids = {
                _digest(raw): bson_codec.decode(raw).get("_id")
                for raw in query.results(limit=DOCUMENTS_MAX + 1)
            }
            self._ids = ids if len(ids) <= DOCUMENTS_MAX else None

    def describe_changes(self, verb: str) -> str | None:
        """Return a sentence on the documents that now differ or are gone, or None if none do."""
        with suppress(PyMongoError), pymongo.timeout(QUERY_MS / 1000):
            if self._ids is not None:
                same = set(self._current_digests(list(self._ids.values())))
                ids = [format_value(key) for digest, key in self._ids.items() if digest not in same]
                count = f"{len(ids):,} of {len(self._ids):,} matching documents were {verb}"
                return f"{count}, with the _id {listing(ids, _IDS_SHOWN)}." if ids else None
        return f"It is unknown how many documents were {verb}."

    def _current_digests(self, ids: list[Any]) -> Iterator[bytes]:
        for start in range(0, len(ids), _IDS_PER_QUERY):
            condition = encode_document({"_id": {"$in": ids[start : start + _IDS_PER_QUERY]}})
            yield from (_digest(bytes(row.raw)) for row in self._collection.find(condition))


def _digest(raw: bytes) -> bytes:
    return hashlib.sha256(raw).digest()
