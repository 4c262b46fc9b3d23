"""The documents that a change by filter applies to.

The preview and the change each read the matches, and must find the same `basis`. The change then
names their `_id`s beside its filter, so that it cannot reach a document that matches only later.
An update of a time series can select only by its metadata, so it names the series instead.

Such a change is not atomic, and a server's count omits the documents of a statement that fails. The
digests of the matches therefore also show which ones a failed change has changed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

import pymongo
from pymongo.errors import PyMongoError

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import QUERY_MS, WHOLE_RESULT_MS, Query, exact, raw_collection
from psdb.transfer.errors import listing
from psdb.transfer.raw_documents import encode_document
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.expressions.hashes import hashed_index_key

_ID_BYTES_PER_STATEMENT: Final = 1_000_000
_IDS_SHOWN: Final = 5


def summarize(query: Query) -> tuple[int, str]:
    """Return the number of matches and their basis, without keeping them."""
    return _summary(map(_digest, query.results(time_ms=WHOLE_RESULT_MS)))


class Matches:
    """The `_id`s and digests of a query's documents.

    Args:
        query: The query.
        meta_field: The field that names the series, for an update of a time series.
    """

    def __init__(self, query: Query, meta_field: str | None = None) -> None:
        self._query, self._meta_field = query, meta_field
        self._rows: list[tuple[bytes, int]] = []
        self._series: set[bytes] = set()
        for raw in query.results(time_ms=WHOLE_RESULT_MS):
            document = bson_codec.decode(raw)
            self._rows.append((_key(document.get("_id")), _digest(raw)))
            if meta_field:
                self._series.add(_key(document.get(meta_field)))
        self.basis = _summary(digest for _, digest in self._rows)[1]

    def filters(self) -> list[Any]:
        """Return filters that together select the matches that still match, each one once."""
        condition = exact(self._query.filter)
        return [
            encode_document(condition | {"$and": [*condition.get("$and", ()), selector]})
            for selector in self._selectors()
        ]

    def _selectors(self) -> Iterator[Document]:
        if self._meta_field:  # in one statement, since an update may rename a series to another
            yield {self._meta_field: {"$in": list(map(_value, self._series))}}
            return
        for ids in self._id_batches():
            selector: Document = {"_id": {"$in": ids}}
            if self._query.collation:  # which may take "a" for "A", but does not affect a hash
                hashes = list(map(hashed_index_key, ids))
                selector["$expr"] = {"$in": [{"$toHashedIndexKey": "$_id"}, hashes]}
            yield selector

    def describe_changes(self, verb: str) -> str | None:
        """Return a sentence on the documents that now differ or are gone, or None if none do."""
        collection = raw_collection(self._query.collection)
        with suppress(PyMongoError), pymongo.timeout(QUERY_MS / 1000):
            same = {
                _digest(bytes(row.raw))
                for ids in self._id_batches()
                for row in collection.find(encode_document({"_id": {"$in": ids}}))
            }
            ids = [format_value(_value(key)) for key, digest in self._rows if digest not in same]
            count = f"{len(ids):,} of {len(self._rows):,} matching documents were {verb}"
            return f"{count}, with the _id {listing(ids, _IDS_SHOWN)}." if ids else None
        return f"It is unknown how many documents were {verb}."

    def _id_batches(self) -> Iterator[list[Any]]:
        batch, size = [], 0
        for key in dict.fromkeys(key for key, _ in self._rows):  # shards can repeat an `_id`
            batch.append(_value(key))
            if (size := size + len(key)) > _ID_BYTES_PER_STATEMENT:
                yield batch
                batch, size = [], 0
        if batch:
            yield batch


def _key(value: Any) -> bytes:
    return bson_codec.encode({"": value})


def _value(key: bytes) -> Any:
    return bson_codec.decode(key)[""]


def _digest(raw: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(raw, digest_size=16).digest())


def _summary(digests: Iterable[int]) -> tuple[int, str]:
    """A sum does not depend on the order in which the shards answer."""
    count = total = 0
    for digest in digests:
        count, total = count + 1, total + digest
    return count, f"{count}-{total:x}"
