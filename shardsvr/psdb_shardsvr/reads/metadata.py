"""`$meta` values in projections and sorts: text scores, distances, record ids and keys."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.available_metadata import check_distance, check_search_scores, no_score
from psdb_query.context import Env
from psdb_query.dependencies import META
from psdb_query.filters import Filter
from psdb_query.projection import Projection, compile_projection
from psdb_query.sorting import Sorter
from psdb_shardsvr.planning import AnyExecution, Plan, Query
from psdb_shardsvr.planning.access_paths import required_index
from psdb_shardsvr.reads.return_key import key_reader
from psdb_store.records.collection import Collection


def check_available(chosen: Filter, sorter: Sorter | None, projection: Projection | None) -> None:
    """Raise error 40218 if a query uses metadata that it does not produce."""
    wanted = set() if projection is None else set(projection.needs_meta)
    if sorter is not None:
        wanted |= {part.meta for part in sorter.parts if part.meta is not None}
    if wanted & {"score", "textScore"} and chosen.text is None:
        raise no_score()
    if chosen.near is None:
        check_distance(wanted)
    check_search_scores(wanted)
    if "sortKey" in wanted and sorter is None:
        raise MongoError(Code.BAD_VALUE, "cannot use sortKey $meta projection without a sort")


def record_meta(
    plan: Plan, execution: AnyExecution, wanted: frozenset[str]
) -> Callable[[Any], dict[str, Any]]:
    """Return a function that computes a record's metadata, including scores and distances."""
    near = plan.query.filter.near if {"geoNearDistance", "geoNearPoint"} & wanted else None
    key_of: Callable[[Document], Document] | None = None
    if "indexKey" in wanted:
        key_of = key_reader(plan)

    def meta_of(record: Any) -> dict[str, Any]:
        meta = dict(execution.meta(record))
        if near is not None:
            meta |= near.meta(record.document())
        if "recordId" in wanted:
            meta["recordId"] = Int64(record.rid)
        if key_of is not None:
            key = key_of(record.document())
            if key:
                meta["indexKey"] = key
        return meta

    return meta_of


@pausable
def match_meta(
    collection: Collection | None, chosen: Filter, env: Env, document: Document
) -> dict[str, Any]:
    """Return the text score or the distance of a matching document, without a running plan."""
    if chosen.near is not None:
        return chosen.near.meta(document)
    if chosen.text is None or collection is None:
        return {}
    return {"textScore": required_index.text_score(Query(collection, chosen, env), document)}


def key_projection(
    plan: Plan, execution: AnyExecution, spec: Document | None
) -> Callable[[Any], Document]:
    """Return the projection of `returnKey`, which keeps only the sort keys of the client's."""
    key_of, query = key_reader(plan), plan.query
    kept = {path: value for path, value in (spec or {}).items() if value == {"$meta": "sortKey"}}
    if not kept:
        return lambda record: key_of(record.document())
    # Alone, `$meta` would keep all other fields. Within an expression it does not.
    fields = {"_id": 0} | {path: {"$ifNull": [value, None]} for path, value in kept.items()}
    projection = compile_projection(fields, query.filter.context, None)
    sort_keys = meta_projection(plan, execution, projection, query.env)
    return lambda record: key_of(record.document()) | sort_keys(record)


def meta_projection(
    plan: Plan,
    execution: AnyExecution,
    projection: Projection | None,
    env: Env,
    *,
    shows_record_id: bool = False,
) -> Callable[[Any], Document]:
    """Return a function that projects a record using its metadata."""
    wanted = frozenset(() if projection is None else projection.needs_meta)
    sorter = plan.query.sort
    meta_of = record_meta(plan, execution, wanted)

    @pausable
    def project(record: Any) -> Document:
        document = record.document()
        if projection is not None:
            meta = meta_of(record) if wanted else {}
            if "sortKey" in wanted and sorter is not None:
                meta["sortKey"] = list(sorter.values(document, {**env, META: meta}))
            document = projection.apply(document, {**env, META: meta})
        return {**document, "$recordId": Int64(record.rid)} if shows_record_id else document

    return project
