"""Conversion between measurements and MongoDB's buckets, for `mongodump` and `mongorestore`.

PSDB stores measurements individually. A full scan of `system.buckets.NAME` packs them into buckets
on the fly, and a bucket inserted there is unpacked.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec, bson_column
from psdb_base.errors import Code, MongoError
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_server.arguments.namespaces import BUCKETS, series_name
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_store.records.collection import Collection

COUNT_MAX: Final = 1000
"""The maximum number of measurements per bucket (MongoDB's `timeseriesBucketMaxCount`)."""
BYTES_MAX: Final = 125 * 1024
OPEN_MAX: Final = 100
"""The maximum number of buckets that are filled at the same time."""
_VERSION: Final = 1
_COMPRESSED_VERSIONS: Final = (2, 3)
_DECOMPRESSED_VALUES_MAX: Final = 1_000_000
_DECOMPRESSED_BYTES_MAX: Final = 64 * 1024 * 1024
"""Limits far above what MongoDB puts into a bucket. A few bytes can encode a very long run."""
_READS_ALL: Final = frozenset(
    {
        "$clusterTime",
        "$db",
        ORIGINAL_SHAPE_HASH,
        "$readPreference",
        "apiVersion",
        "batchSize",
        "count",
        "filter",
        "find",
        "lsid",
        "maxTimeMS",
        "noCursorTimeout",
        "query",
        "readConcern",
        "shardVersion",
    }
)


def time_series_of(collections: CollectionAccess, request: Request) -> Collection | None:
    """Return the time series collection whose buckets a command targets, or None.

    A filtered read also returns None, and is rejected later.
    """
    name = request.target
    if type(name) is not str or not name.startswith(BUCKETS):
        return None
    found = collections.get(request.op, request.db, series_name(name))
    if found is None or not found.is_timeseries:
        return None
    args = request.args
    some = args.get("filter") or args.get("query")
    if request.command.name != "insert" and (some or not _READS_ALL.issuperset(args)):
        return None
    return found


class BucketSource:
    """A cursor source that packs the measurements of another source into buckets.

    `options` is the collection's `timeseries` option.
    """

    def __init__(self, source: Any, options: Document, shard: str) -> None:
        self._source = source
        self._packer = Packer(options, shard)
        self._ready: list[bytes] = []

    @property
    def exhausted(self) -> bool:
        return bool(self._source.exhausted) and not self._ready

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` buckets, as soon as at least one is complete."""
        while not self._ready and not self._source.exhausted:
            raws = await self._source.fetch(op, COUNT_MAX)
            full = self._packer.add(map(bson_codec.decode, raws))
            if self._source.exhausted:
                full += self._packer.rest()
            self._ready = [bson_codec.encode(bucket) for bucket in full]
        wanted = count or len(self._ready)
        result, self._ready = self._ready[:wanted], self._ready[wanted:]
        return result

    async def close(self) -> None:
        self._ready = []
        await self._source.close()


class Packer:
    """Groups measurements into buckets by metadata value and time span.

    `options` is the collection's `timeseries` option.
    """

    def __init__(self, options: Document, shard: str) -> None:
        self._time = options["timeField"]
        self._meta = options.get("metaField")
        self._span_ms = 1000 * options["bucketMaxSpanSeconds"]
        self._open: dict[tuple[bytes, int], list[Document]] = {}
        self._bytes: dict[tuple[bytes, int], int] = {}
        self._made = zlib.crc32(shard.encode()) << 32  # the shards of a dump must not repeat an id

    def add(self, measurements: Iterable[Document]) -> list[Document]:
        """Add measurements, and return the buckets that became full."""
        full = []
        for measurement in measurements:
            meta = measurement.get(self._meta, MISSING) if self._meta else MISSING
            known = b"" if meta is MISSING else bson_codec.encode({"": meta})
            key = known, int(measurement[self._time]) // self._span_ms
            self._open.setdefault(key, []).append(measurement)
            size = self._bytes.get(key, 0) + len(bson_codec.encode(measurement))
            self._bytes[key] = size
            if len(self._open[key]) == COUNT_MAX or size > BYTES_MAX:
                full.append(self._close(key))
            elif len(self._open) > OPEN_MAX:
                full.append(self._close(next(iter(self._open))))
        return full

    def rest(self) -> list[Document]:
        """Close and return the remaining buckets."""
        return [self._close(key) for key in list(self._open)]

    def _close(self, key: tuple[bytes, int]) -> Document:
        rows = self._open.pop(key)
        del self._bytes[key]
        self._made += 1
        columns: dict[str, Document] = {}
        low: Document = {}
        high: Document = {}
        for number, row in enumerate(rows):
            for name, value in row.items():
                if name != self._meta:
                    columns.setdefault(name, {})[str(number)] = value
                    low[name] = _extreme(low.get(name, MISSING), value, -1)
                    high[name] = _extreme(high.get(name, MISSING), value, 1)
        first_ms = int(low[self._time]) // 60_000 * 60_000
        low[self._time] = DatetimeMS(first_ms)
        mark = (first_ms // 1000 & 0xFFFFFFFF).to_bytes(4, "big") + self._made.to_bytes(8, "big")
        bucket: Document = {
            "_id": ObjectId(mark),
            "control": {"version": _VERSION, "min": low, "max": high},
        }
        if self._meta and self._meta in rows[0]:
            bucket["meta"] = rows[0][self._meta]
        return {**bucket, "data": columns}


def _extreme(known: Any, value: Any, sign: int) -> Any:
    """Return the minimum or maximum of two values, per element for documents and arrays."""
    if known is MISSING:
        return value
    if type(known) is dict and type(value) is dict:
        return {
            name: _extreme(known.get(name, MISSING), value[name], sign)
            if name in value
            else known[name]
            for name in {**known, **value}
        }
    if type(known) is list and type(value) is list:
        longer = known if len(known) > len(value) else value
        both = [_extreme(a, b, sign) for a, b in zip(known, value, strict=False)]
        return both + longer[len(both) :]
    return value if order.compare(value, known) * sign > 0 else known


def unpacked(raw: bytes, options: Document) -> list[bytes]:
    """Return the measurements of a bucket. Raises MongoError if it is malformed."""
    bucket = bson_codec.decode(raw)
    control, columns = bucket.get("control"), bucket.get("data")
    if type(control) is not dict or type(columns) is not dict:
        raise MongoError(Code.DOCUMENT_VALIDATION_FAILURE, "Document failed validation")
    if control.get("version") in _COMPRESSED_VERSIONS:
        columns = _decompressed(columns)
    elif control.get("version") != _VERSION:
        raise MongoError(Code.DOCUMENT_VALIDATION_FAILURE, "Document failed validation")
    times = columns.get(options["timeField"])
    if type(times) is not dict or any(type(column) is not dict for column in columns.values()):
        raise MongoError(Code.DOCUMENT_VALIDATION_FAILURE, "Document failed validation")
    meta = options.get("metaField")
    shared = {meta: bucket["meta"]} if meta and "meta" in bucket else {}
    return [
        bson_codec.encode(
            {
                options["timeField"]: times[number],
                **shared,
                **{name: column[number] for name, column in columns.items() if number in column},
            }
        )
        for number in times
    ]


def _decompressed(columns: Document) -> Document:
    """Convert compressed columns to the form of version 1: documents keyed by row number."""
    result, count, size = {}, 0, 0
    for name, column in columns.items():
        if not isinstance(column, bytes):
            raise MongoError(Code.DOCUMENT_VALIDATION_FAILURE, "Document failed validation")
        rows = []
        for number, value in enumerate(bson_column.decode(column)):
            count += 1
            if value is not None:
                rows.append((str(number), value))
                size += len(value.data)
            if count > _DECOMPRESSED_VALUES_MAX or size > _DECOMPRESSED_BYTES_MAX:
                raise MongoError(Code.BAD_VALUE, "the bucket is too large when decompressed")
        result[name] = bson_codec.decode(bson_column.document_of(rows))
    return result
