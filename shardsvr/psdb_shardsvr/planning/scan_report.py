"""Counting of collection scans, and the report behind `pytest --psdb-forbid-scans`."""

from __future__ import annotations

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_query.context import CompileContext
from psdb_shardsvr.planning.query import Query
from psdb_store.records.collection import Collection


def is_internal(collection: Collection) -> bool:
    """Return whether scans of a collection are the server's concern and not the application's."""
    # MongoDB stores a time series in a system collection.
    is_system = collection.is_timeseries or collection.name.startswith("system.")
    return is_system or collection.db in INTERNAL_DATABASES


def note_scan(query: Query) -> None:
    """Count a collection scan, and report it unless no index could have avoided it."""
    query.collection.scans += 1
    if query.filter.context.report_scan is None:
        return
    shown: Document = {"filter": query.filter.spec}
    if query.sort is not None:
        shown["sort"] = query.sort.spec
    elif query.filter.spec.keys() <= {"$comment"}:
        return
    report(query.filter.context, query.collection, shown)


def report(context: CompileContext, collection: Collection, query: Document) -> None:
    if context.report_scan is not None and not is_internal(collection):
        context.report_scan({"ns": collection.ns, **query})
