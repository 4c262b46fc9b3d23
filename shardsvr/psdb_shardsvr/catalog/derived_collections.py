"""`system.views`, `system.buckets.*` and `local.startup_log`, which are derived for each read."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.identifiers.namespaces import LOCAL
from psdb_server.arguments.namespaces import BUCKETS
from psdb_shardsvr.catalog.collections import VIEWS
from psdb_store.indexes.kinds import make_index
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record

STARTUP_LOG: Final = "startup_log"
_STARTUP_LOG_OPTIONS: Final = {"capped": True, "size": 10 * 2**20}
_UNPACKED_OPTIONS: Final = ("timeField", "metaField", "bucketMaxSpanSeconds")


def system_views(db: str, collections: list[Collection]) -> Collection | None:
    """Return `system.views` for the collections of a database, or None if it would be empty."""
    rows = [_definition(c) for c in collections if c.is_view or c.is_timeseries]
    return _derived(db, VIEWS, {}, rows, seed=db) if rows else None


def buckets_view(series: Collection) -> Collection:
    """Return the buckets of a time series, as a view that packs its measurements."""
    pipeline = [{"$_internalPackBuckets": _bucket_options(series)}]
    options = {"viewOn": series.name, "pipeline": pipeline, **_collation(series)}
    return make_collection(series.db, BUCKETS + series.name, series.uuid, options)


def startup_log(entry: Document) -> Collection:
    """Return `local.startup_log`. It has only the current start, so that a start writes nothing."""
    return _derived(LOCAL, STARTUP_LOG, _STARTUP_LOG_OPTIONS, [entry], seed=entry["_id"])


def _derived(
    db: str, name: str, options: Document, rows: list[Document], *, seed: str
) -> Collection:
    """Return a collection outside the catalog, whose UUID is determined by `seed`."""
    derived = make_collection(db, name, blake2b(seed.encode(), digest_size=16).digest(), options)
    derived.virtual = True
    attach_index(derived, make_index(derived, ID_INDEX_SPEC, 0))
    for row in rows:
        record = Record(derived.next_rid, bson_codec.encode(row), 0, doc=NOT_PLAIN)
        derived.put(record, derived.id_key(row["_id"]), None)
    return derived


def _definition(c: Collection) -> Document:
    """Return the document of a view. MongoDB implements a time series as a view of its buckets."""
    options = c.options
    if c.is_view:
        row = {"viewOn": options["viewOn"], "pipeline": options.get("pipeline", [])}
    else:
        unpack = {"$_internalUnpackBucket": _bucket_options(c)}
        row = {"viewOn": BUCKETS + c.name, "pipeline": [unpack]}
    return {"_id": c.ns, **row, **_collation(c)}


def _bucket_options(series: Collection) -> Document:
    options = series.options["timeseries"]
    return {name: options[name] for name in _UNPACKED_OPTIONS if name in options}


def _collation(c: Collection) -> Document:
    return {"collation": c.options["collation"]} if "collation" in c.options else {}
