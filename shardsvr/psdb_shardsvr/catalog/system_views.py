"""The collection `system.views`, which is derived from the catalog whenever a command reads it."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_server.arguments.namespaces import BUCKETS
from psdb_shardsvr.catalog.collections import VIEWS
from psdb_store.indexes.kinds import make_index
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record

_UNPACKED_OPTIONS: Final = ("timeField", "metaField", "bucketMaxSpanSeconds")


def system_views(db: str, collections: list[Collection]) -> Collection | None:
    """Return `system.views` for the collections of a database, or None if it would be empty."""
    rows = [_definition(c) for c in collections if c.is_view or c.is_timeseries]
    if not rows:
        return None
    views = make_collection(db, VIEWS, blake2b(db.encode(), digest_size=16).digest(), {})
    views.virtual = True
    attach_index(views, make_index(views, ID_INDEX_SPEC, 0))
    for row in rows:
        record = Record(views.next_rid, bson_codec.encode(row), 0, doc=NOT_PLAIN)
        views.put(record, views.id_key(row["_id"]), None)
    return views


def _definition(c: Collection) -> Document:
    """Return the document of a view. MongoDB implements a time series as a view of its buckets."""
    options = c.options
    if c.is_view:
        row = {"viewOn": options["viewOn"], "pipeline": options.get("pipeline", [])}
    else:
        series = options["timeseries"]
        unpack = {name: series[name] for name in _UNPACKED_OPTIONS if name in series}
        row = {"viewOn": BUCKETS + c.name, "pipeline": [{"$_internalUnpackBucket": unpack}]}
    collation = {"collation": options["collation"]} if "collation" in options else {}
    return {"_id": c.ns, **row, **collation}
