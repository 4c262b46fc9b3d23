"""Aggregation stages that report server state: `$collStats`, `$currentOp` and others."""

from __future__ import annotations

from typing import Any

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.stages.ports import Batch
from psdb_server.arguments.numbers import at_least
from psdb_server.auth.listings import own_rows
from psdb_server.commands.operation_commands import operation_rows
from psdb_server.commands.session_commands import session_rows
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.commands.ddl.collections import describe_collection
from psdb_shardsvr.commands.diagnostics.stats import storage_stats
from psdb_shardsvr.commands.settings.plan_cache import describe_cache
from psdb_shardsvr.commands.settings.query_settings import describe_settings
from psdb_shardsvr.maintenance.usage import Usage
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection


def source_rows(
    member: Member, op: Operation, stage: str, spec: Any, db: str, name: str | None
) -> Batch:
    """Return the documents of a source stage. Raises NotImplemented (238) for an unknown one."""
    rows = _SOURCES.get(stage)
    if rows is None:
        raise MongoError(Code.NOT_IMPLEMENTED, f"The stage {stage} is not supported by PSDB yet")
    return rows(member, op, spec, db, name)


def _inspected(member: Member, op: Operation, db: str, name: str) -> Collection | None:
    return member.collections.latest(op, db, name) or member.collections.derived(op, db, name)


def _coll_stats(member: Member, op: Operation, spec: Any, db: str, name: str | None) -> Batch:
    assert name is not None
    ns = f"{db}.{name}"
    collection = _inspected(member, op, db, name)
    for name in ("storageStats", "count", "queryExecStats"):
        if name in spec and collection is None:
            raise MongoError(
                Code.NAMESPACE_NOT_FOUND,
                f"Unable to retrieve {name} in $collStats stage :: caused by :: Collection [{ns}] "
                "not found.",
            )
    row: Document = {
        "ns": ns,
        "host": member.host,
        "localTime": DatetimeMS(member.world.clock.now_ms()),
    }
    if member.identity.shard_name is not None:
        row = {"ns": ns, "shard": member.identity.shard_name, **row}
    if "latencyStats" in spec:
        absent = member.operations.counters.absent
        usage = getattr(collection, "usage", None) or absent.get(ns) or Usage()
        histograms = bool(spec["latencyStats"].get("histograms", False))
        row["latencyStats"] = usage.latencies(histograms=histograms)
    if "storageStats" in spec:
        scale = min(at_least(1, spec["storageStats"].get("scale", 1), "scale"), 2**31 - 1)
        row["storageStats"] = storage_stats(member, collection, scale)
    if collection is None:
        return [row]
    if collection.is_view and ("count" in spec or "queryExecStats" in spec):
        raise not_on_view(collection)
    if "count" in spec:
        row["count"] = collection.count
    if "queryExecStats" in spec:
        row["queryExecStats"] = {
            "collectionScans": {
                "total": Int64(collection.scans + collection.tailable_scans),
                "nonTailable": Int64(collection.scans),
            }
        }
    return [row]


def _index_stats(member: Member, op: Operation, _spec: Any, db: str, name: str | None) -> Batch:
    assert name is not None
    collection = _inspected(member, op, db, name)
    if collection is None or collection.is_view:
        return []
    return [
        {
            "name": index.name,
            "key": index.key_pattern,
            "host": member.host,
            "accesses": {"ops": Int64(index.accesses), "since": DatetimeMS(index.since_ms)},
            **({"shard": member.identity.shard_name} if member.identity.shard_name else {}),
            "spec": index.spec,
            **({} if index.ready else {"building": True}),
        }
        for index in (*collection.indexes.values(), *collection.building.values())
    ]


def _search_indexes(member: Member, op: Operation, spec: Any, db: str, name: str | None) -> Batch:
    assert name is not None
    collection = _inspected(member, op, db, name)
    return [] if collection is None else member.search_indexes.describe(collection, spec)


def _current_op(member: Member, op: Operation, spec: Any, db: str, name: str | None) -> Batch:
    if db != "admin" or name is not None:
        raise MongoError(
            Code.INVALID_NAMESPACE,
            "$currentOp must be run against the 'admin' database with {aggregate: 1}",
        )
    if spec.get("targetAllNodes"):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "$currentOp supports targetAllNodes parameter only for sharded clusters",
        )
    rows = operation_rows(member, spec)
    return own_rows(op.grants, rows, all_users=spec.get("allUsers"))


def _local_sessions(member: Member, op: Operation, spec: Any, _db: str, _name: str | None) -> Batch:
    return own_rows(
        op.grants, session_rows(member, spec), all_users=spec.get("allUsers") or spec.get("users")
    )


def _plan_cache_stats(member: Member, op: Operation, spec: Any, db: str, name: str | None) -> Batch:
    assert name is not None
    if spec.get("allHosts") and member.identity.shard_name is None:
        raise MongoError(
            4503200, "$planCacheStats stage supports allHosts parameter only for sharded clusters"
        )
    collection = _inspected(member, op, db, name)
    if collection is None:
        raise MongoError(50933, f"collection '{db}.{name}' does not exist")
    if collection.is_view:
        return []
    place: Document = {"host": member.host}
    if member.identity.shard_name is not None:
        place["shard"] = member.identity.shard_name
    return [{**row, **place} for row in describe_cache(collection)]


def _cluster_catalog(
    member: Member, op: Operation, spec: Any, database: str, _name: str | None
) -> Batch:
    engine = member.engine
    unsharded: Document = {"tracked": False, "shards": []}
    requested = {name: value for name, value in unsharded.items() if spec.get(name)}
    rows = []
    for db in sorted(engine.databases()) if database == "admin" else [database]:
        for collection in member.collections.of_database(op, db):
            row = describe_collection(collection, name_only=False)
            del row["name"]
            rows.append({"ns": collection.ns, "db": db, **row, "sharded": False, **requested})
    return rows


def _query_stats(_member: Member, _op: Operation, _spec: Any, db: str, _name: str | None) -> Batch:
    """Return no documents, like MongoDB with its default `internalQueryStatsRateLimit` of 0."""
    if db != "admin":
        raise MongoError(
            Code.INVALID_NAMESPACE,
            "$queryStats must be run against the 'admin' database with {aggregate: 1}",
        )
    return []


def _query_settings(
    member: Member, _op: Operation, spec: Any, _db: str, _name: str | None
) -> Batch:
    debug = type(spec) is dict and bool(spec.get("showDebugQueryShape"))
    return describe_settings(member.settings.query_settings(), debug=debug)


def _none_yet(_member: Member, _op: Operation, _spec: Any, _db: str, _name: str | None) -> Batch:
    """Return no documents, because no PSDB command produces the data that this stage lists."""
    return []


_SOURCES = {
    "$collStats": _coll_stats,
    "$currentOp": _current_op,
    "$indexStats": _index_stats,
    "$listSampledQueries": _none_yet,
    "$listClusterCatalog": _cluster_catalog,
    "$listLocalSessions": _local_sessions,
    "$listSearchIndexes": _search_indexes,
    "$listSessions": _local_sessions,
    "$planCacheStats": _plan_cache_stats,
    "$querySettings": _query_settings,
    "$queryStats": _query_stats,
}
