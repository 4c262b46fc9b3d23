"""The packing of measurements into MongoDB's buckets, which PSDB does not store."""

from __future__ import annotations

import zlib
from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.stages.model import REPLACED, ModifiedPaths, Run, Stage, StageContext
from psdb_query.stages.ports import Batch
from psdb_query.stages.specs import read_object

COUNT_MAX: Final = 1000
"""The maximum number of measurements per bucket (MongoDB's `timeseriesBucketMaxCount`)."""
BYTES_MAX: Final = 125 * 1024
OPEN_MAX: Final = 100
"""The maximum number of buckets that are filled at the same time."""
BUCKET_VERSION: Final = 1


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
            "control": {"version": BUCKET_VERSION, "min": low, "max": high},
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


class PackStage(Stage):
    """`$_internalPackBuckets`, which defines `system.buckets.NAME` as a view of its time series."""

    name = "$_internalPackBuckets"
    reads = frozenset({""})

    def __init__(self, options: Document) -> None:
        self._options = options

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        packer, time = Packer(self._options, ""), self._options["timeField"]
        async for batch in source:
            await run.ports.yield_point(len(batch))
            if any(type(row.get(time)) is not DatetimeMS for row in batch):
                raise MongoError(Code.BAD_VALUE, f"'{time}' must be a date in every measurement")
            if full := packer.add(batch):
                yield full
        if rest := packer.rest():
            yield rest

    def serialize(self) -> Document:
        return {self.name: self._options}

    def modified(self) -> ModifiedPaths:
        return REPLACED


def _parse(spec: Any, _context: StageContext) -> list[Stage]:
    types = {
        "timeField": ("string",),
        "metaField": ("string",),
        "bucketMaxSpanSeconds": ("int", "long"),
    }
    options = read_object(PackStage.name, spec, types, ("timeField", "bucketMaxSpanSeconds"))
    if options["bucketMaxSpanSeconds"] <= 0:
        raise MongoError(Code.BAD_VALUE, "bucketMaxSpanSeconds must be positive")
    return [PackStage(options)]


PARSERS: Final = {PackStage.name: _parse}
