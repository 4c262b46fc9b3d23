"""Splits a multi-shard `find` into the command for the shards and the merge on the router."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.limits import FIRST_BATCH_COUNT
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import Env
from psdb_query.dependencies import META
from psdb_query.filters import compile_filter
from psdb_query.filters.restricted import NEAR_OPERATORS, has_operator
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_query.stages.meta import SCORE_FIELD
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.passthrough import Passthrough
from psdb_router.reads.merged_cursors import Key
from psdb_server.arguments.numbers import sum_of
from psdb_server.prepared.compiler import Compiler
from psdb_server.prepared.field_lists import has_only_fields

if TYPE_CHECKING:
    from psdb_query.filters.filter import Near
    from psdb_query.projection import Projection
    from psdb_query.sorting import Sorter

type _DocumentKey = Callable[[Document], Any]

_OF_SHARDS: Final = {
    "indexKey": f"{SCORE_FIELD}IndexKey",
    "recordId": f"{SCORE_FIELD}RecordId",
    "textScore": SCORE_FIELD,
}
"""The kinds of metadata that only a shard can compute, and the hidden fields that carry them."""
_HIDDEN: Final = frozenset(_OF_SHARDS.values())


def split_find(chunk_map: ChunkMap, passthrough: Passthrough) -> tuple[Key | None, Any, Document]:
    """Return the merge sort key, the projection to apply after the merge, and the shard command."""
    body = passthrough.body
    command = passthrough.command_fields("skip", "limit", "singleBatch") | passthrough.for_read()
    command[ORIGINAL_SHAPE_HASH] = hash_of(
        shape_of_command(passthrough.with_original_let(), body["$db"])
    )
    limit, skip = int(body.get("limit", 0)), int(body.get("skip", 0))
    if limit:
        command["limit"] = sum_of(limit, skip)
        if "batchSize" not in command:
            command["batchSize"] = min(limit + skip, FIRST_BATCH_COUNT) + 1
    elif skip and "batchSize" in command:
        command["batchSize"] = sum_of(command["batchSize"], skip)
    sort, spec = body.get("sort"), body.get("projection")
    if not sort and not has_operator(body.get("filter"), *NEAR_OPERATORS):
        return None, None, command
    context, env = passthrough.query.open(body.get("collation"))
    optimizations = passthrough.op.optimizations
    compiler = Compiler(optimizations, chunk_map.statements, context)
    sorter = compiler.sort(sort) if sort and "$natural" not in sort else None
    if sorter and optimizations.allows("plainMerges") and _is_plain_merge(sorter, body):
        optimizations.count("plainMerges")
        return _encoded_key(sorter.key, [part.parts[0] for part in sorter.parts]), None, command
    key: _DocumentKey | None = None
    fields: list[str] | None = None
    if sorter is not None:
        key = lambda document: sorter.key(document, _with_meta(document, env))  # noqa: E731
    elif not sort and (near := compile_filter(body.get("filter", {}), context).near):
        key = lambda document: near.distance(document) or 0.0  # noqa: E731
        fields = [near.path.partition(".")[0]] if optimizations.attempts("plainMerges") else None
    if key is None:
        return None, None, command
    # The shards return whole documents, because the merge reads the fields of the sort.
    command.pop("projection", None)
    wanted = {"textScore"} if sorter and sorter.dependencies.reads_text_score else set()
    shape: Callable[[Document], Document] | None = _stored if wanted else None
    if command.pop("returnKey", False):
        wanted.add("indexKey")
        shape = _index_key
    elif spec:
        matcher = None if has_only_fields(spec) else compile_filter(body.get("filter", {}), context)
        projection = compiler.projection(spec, matcher)
        wanted |= projection.needs_meta & _OF_SHARDS.keys()
        if projection.dependencies.reads_text_score:
            wanted.add("textScore")
        shape = partial(
            _projected, projection, sorter, None if matcher is None else matcher.near, env
        )
        if projection.added and skip:
            # MongoDB's shards project, so skipped documents can fail.
            key, fields = _after(shape, key), None
    if wanted:
        command["projection"] = {_OF_SHARDS[kind]: {"$meta": kind} for kind in sorted(wanted)}
    return _encoded_key(key, fields), shape, command


def _is_plain_merge(sorter: Sorter, body: Document) -> bool:
    """Return whether the shards can send the final documents, which have the fields of the sort."""
    if sorter.needs_meta or "returnKey" in body:
        return False
    spec = body.get("projection")
    if not spec:
        return True
    if not has_only_fields(spec):
        return False
    is_inclusion = all(spec.values()) or any(spec[path] for path in spec if path != "_id")
    nested = {path.partition(".")[0] for path in spec if "." in path}
    names = [part.parts[0] for part in sorter.parts]
    return nested.isdisjoint(names) and all(
        spec.get(name, name == "_id" or not is_inclusion) for name in names
    )


@pausable
def _encoded_key(key: _DocumentKey, fields: list[str] | None) -> Key:
    """Return a key function of BSON, which decodes only the `fields` that `key` reads, or all."""
    if fields is None:
        return lambda raw: key(bson_codec.decode(raw))
    selector = FieldSelector(fields)
    select, whole_bytes_max = selector.select_all, selector.worthwhile_bytes
    return lambda raw: key(bson_codec.decode(select(raw) if len(raw) > whole_bytes_max else raw))


@pausable
def _projected(
    projection: Projection, sorter: Sorter | None, near: Near | None, env: Env, document: Document
) -> Document:
    """Apply the client's projection to a merged document."""
    if projection.needs_meta:
        env = _with_meta(document, env)
        meta = dict(env.get(META, {}))
        if near is not None:
            meta |= near.meta(document)
        if sorter is not None and "sortKey" in projection.needs_meta:
            meta["sortKey"] = list(sorter.values(document, env))
        env = {**env, META: meta}
    return _with_record_id(projection.apply(_stored(document), env), document)


def _index_key(document: Document) -> Document:
    return _with_record_id(document.get(_OF_SHARDS["indexKey"], {}), document)


def _with_record_id(result: Document, document: Document) -> Document:
    """Keep the field that `showRecordId` has added, which no projection removes."""
    return {**result, "$recordId": document["$recordId"]} if "$recordId" in document else result


@pausable
def _after(check: Callable[[Document], Any], key: _DocumentKey) -> _DocumentKey:
    """Return a key function that first calls `check`, which may raise."""

    def checked_key(document: Document) -> Any:
        check(document)
        return key(document)

    return checked_key


def _with_meta(document: Document, env: Env) -> Env:
    """Return `env` with the metadata that a shard has added to a document."""
    if document.keys().isdisjoint(_HIDDEN):
        return env
    meta = {kind: document[name] for kind, name in _OF_SHARDS.items() if name in document}
    return {**env, META: meta}


def _stored(document: Document) -> Document:
    """Return a document without that metadata."""
    if document.keys().isdisjoint(_HIDDEN):
        return document
    return {name: value for name, value in document.items() if name not in _HIDDEN}
