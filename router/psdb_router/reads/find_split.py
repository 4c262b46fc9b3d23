"""Splits a multi-shard `find` into the command for the shards and the merge on the router."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_base.limits import FIRST_BATCH_COUNT
from psdb_query.context import CompileContext, Env
from psdb_query.filters import compile_filter
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_query.stages.meta import META, SCORE_FIELD, asks_for_score
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.passthrough import Passthrough
from psdb_router.query_context import QueryContexts
from psdb_router.reads.merged_cursors import Key
from psdb_server.arguments.numbers import sum_of
from psdb_server.prepared.compiler import Compiler, has_only_fields

if TYPE_CHECKING:
    from psdb_query.filters.filter import Near


def split_find(
    contexts: QueryContexts, chunk_map: ChunkMap, passthrough: Passthrough
) -> tuple[Key | None, Any, Document]:
    """Return the merge sort key, the projection to apply after the merge, and the shard command."""
    body = passthrough.body
    context, env = contexts.for_command(body)
    compiler = Compiler(contexts.optimizations, chunk_map.statements, context)
    command = passthrough.command_fields("skip", "limit", "singleBatch") | passthrough.for_read()
    command[ORIGINAL_SHAPE_HASH] = hash_of(shape_of_command(body, body["$db"]))
    limit, skip = int(body.get("limit", 0)), int(body.get("skip", 0))
    if limit:
        command["limit"] = sum_of(limit, skip)
        if "batchSize" not in command:
            command["batchSize"] = min(limit + skip, FIRST_BATCH_COUNT) + 1
    elif skip and "batchSize" in command:
        command["batchSize"] = sum_of(command["batchSize"], skip)
    key, shape, near = None, None, None
    sort = body.get("sort")
    if sort and "$natural" not in sort:
        sorter = compiler.sort(sort)
        key = lambda document: sorter.key(document, _scored(document, env))  # noqa: E731
    elif not sort:
        key = _near_key(body.get("filter", {}), context)
    if key is not None and body.get("projection"):
        del command["projection"]  # it may remove fields that the merge sorts by
        spec = body["projection"]
        matcher = None if has_only_fields(spec) else compile_filter(body.get("filter", {}), context)
        projection = compiler.projection(spec, matcher)
        if matcher is not None and {"geoNearDistance", "geoNearPoint"} & projection.needs_meta:
            near = matcher.near
        shape = lambda document: projection.apply(  # noqa: E731
            _without_score(document), _scored(document, env, near)
        )
        if projection.added and skip:
            key = _after(shape, key)  # MongoDB's shards project, so skipped documents can fail
    if key is not None and asks_for_score((sort, body.get("projection"))):
        # Only the shards can compute text scores, so they return them in a hidden field.
        command["projection"] = {SCORE_FIELD: {"$meta": "textScore"}}
        shape = shape or _without_score
    return key, shape, command


def _after(check: Callable[[Document], Any], key: Key) -> Key:
    """Return a key function that first calls `check`, which may raise."""

    def checked_key(document: Document) -> Any:
        check(document)
        return key(document)

    return checked_key


def _scored(document: Document, env: Env, near: Near | None = None) -> Env:
    """Return `env` with a document's text score or its distance as metadata."""
    if near is not None:
        return {**env, META: near.meta(document)}
    if SCORE_FIELD not in document:
        return env
    return {**env, META: {"textScore": document[SCORE_FIELD]}}


def _without_score(document: Document) -> Document:
    if SCORE_FIELD not in document:
        return document
    return {name: value for name, value in document.items() if name != SCORE_FIELD}


def _near_key(spec: Document, context: CompileContext) -> Key | None:
    """Return the merge key of a `$near` query, which is the distance, or None."""
    if not any("near" in str(value) for value in spec.values()):
        return None
    near = compile_filter(spec, context).near
    if near is None:
        return None
    return lambda document: near.distance(document) or 0.0
