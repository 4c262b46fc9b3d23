"""Conversion between measurements and MongoDB's buckets, for `mongodump` and `mongorestore`.

PSDB stores measurements individually. A full scan of `system.buckets.NAME` packs them into buckets
on the fly, each shard its own, and a bucket inserted there is unpacked. To any other read, the
buckets are a view of the time series (`derived_collections.buckets_view`).
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec, bson_column
from psdb_base.errors import Code, MongoError
from psdb_query.numeric import to_double
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_query.stages.series.packing import BUCKET_VERSION, COUNT_MAX, Packer
from psdb_server.arguments.namespaces import BUCKETS, series_name
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_store.records.collection import Collection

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

    A read that is not a full scan also returns None.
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


def unpacked(raw: bytes, options: Document) -> list[bytes]:
    """Return the measurements of a bucket. Raises MongoError if it is malformed."""
    bucket = bson_codec.decode(raw)
    control, columns = bucket.get("control"), bucket.get("data")
    if type(control) is not dict or type(columns) is not dict:
        raise MongoError(Code.DOCUMENT_VALIDATION_FAILURE, "Document failed validation")
    if control.get("version") in _COMPRESSED_VERSIONS:
        columns = _decompressed(columns)
    elif control.get("version") != BUCKET_VERSION:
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


def index_of_buckets(spec: Document, options: Document) -> Document:
    """Return an index of a time series as MongoDB defines it on the buckets.

    A partial filter remains only in `originalSpec`.
    """
    meta = options.get("metaField")
    key: Document = {}
    is_reversible = "partialFilterExpression" not in spec
    for path, kind in spec["key"].items():
        if path.partition(".")[0] == meta:
            key["meta" + path.removeprefix(meta)] = kind
            continue
        is_reversible &= path == options["timeField"]
        if type(kind) is str:
            key[f"data.{path}"] = f"{kind}_bucket"
        else:
            sides = ("min", "max") if to_double(kind) > 0 else ("max", "min")
            key |= {f"control.{side}.{path}": kind for side in sides}
    result = {name: value for name, value in spec.items() if name != "partialFilterExpression"}
    return result | {"key": key} | ({} if is_reversible else {"originalSpec": spec})
