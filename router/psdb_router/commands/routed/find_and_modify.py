"""`findAndModify` on a sharded collection, with or without the shard key in its filter."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.older_targeting import shards_of_single_write
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.catalog.targeting import shards_for
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.writes.document_moves import MOVED_FIELD_BYTES, needs_transaction
from psdb_router.writes.keyless_writes import Retries, WriteAttempt, is_superseded, without_upsert
from psdb_server.dispatch.command import Request
from psdb_server.peers.messages import decoded, is_error, without_times
from psdb_wire.channel import error_of
from psdb_wire.frames import BODY_AT


async def find_and_modify(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run `findAndModify`, as a transaction if it moves its document to another shard."""
    try:
        reply = await _run(request, chunk_map)
        if type(reply) is bytes and MOVED_FIELD_BYTES not in reply:
            return reply
        result = _read(reply)
    except MongoError as error:
        if not needs_transaction(error):
            raise
        return await _as_transaction(request)
    return await request.node.writer.mover.insert_moved(
        Passthrough.of(request), request.db, request.target, result
    )


def _read(reply: Any) -> Document:
    """Return a reply as a document; raise its error if it is one."""
    return without_times(decoded(reply[BODY_AT:])) if type(reply) is bytes else reply


async def _as_transaction(request: Request[Router]) -> Document:
    router, passthrough = request.node, Passthrough.of(request)
    db, name = request.db, request.target

    async def attempt() -> Document:
        latest = await router.routing.find(db, name, create=False)
        if isinstance(latest, ChunkMap):
            return _read(await _run(request, latest))
        return _read(await router.forwarder.forward(request, latest.channel, latest.routed))

    async def work() -> Document:
        result = await retry_on_stale(router.routing, f"{db}.{name}", attempt)
        return await router.writer.mover.insert_moved(passthrough, db, name, result)

    result, commit = await router.writer.mover.as_transaction(passthrough, work)
    failure = commit.get("writeConcernError")
    return result if failure is None else {**result, "writeConcernError": failure}


async def _run(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run the command on the shard of its key, or else with the two-phase protocol."""
    router, body = request.node, request.body
    spec = body.get("query", {})
    shards = shards_for(router.contexts.of(request), chunk_map, spec, body)
    if Former.SINGLE_SHARD_WRITES.applies(router.contexts.version):
        context = router.contexts.of(request).compiling(body.get("collation"))
        shards = shards_of_single_write("findAndModify", body, chunk_map, shards, context)
    upsert = bool(body.get("upsert")) and "update" in body and not body.get("remove")
    if len(shards) == 1:
        reply = await router.forwarder.forward_to(request, shards[0], chunk_map)
        if not upsert or reply is None or not is_error(reply[BODY_AT:]):
            return reply
        error = error_of(bson_codec.decode(reply[BODY_AT:]))
        if error.code != Code.WOULD_CHANGE_OWNING_SHARD or needs_transaction(error):
            return reply
    result = await _run_on_one(
        request, chunk_map, chunk_map.owners if upsert else shards, upsert=upsert
    )
    return without_times(result)


async def _run_on_one(
    request: Request[Router], chunk_map: ChunkMap, shards: list[str], *, upsert: bool
) -> Document:
    """Choose one matching document among the shards, and run the command on it."""
    router, passthrough = request.node, Passthrough.of(request)
    body = passthrough.body  # both phases need the same random values in `let`
    spec = body.get("query", {})
    query = {
        "filter": spec,
        **{name: body.get(name) for name in ("sort", "collation", "hint", "let")},
    }
    retries = Retries(request.op)
    while True:
        attempt = WriteAttempt(
            router.writer.keyless, passthrough, request.db, request.target, chunk_map, query
        )
        attempt.reject_special()
        chosen = await attempt.choose_target(shards)
        command = passthrough.command_fields() | passthrough.for_write()
        if chosen is not None:
            shard, document_filter = chosen
            routed = attempt.routed(shard)
            if document_filter is not None:
                await attempt.check_projection(body)
                command = without_upsert(command) | {"query": {"$and": [document_filter, spec]}}
        elif upsert:
            statement = {"u": body["update"], "arrayFilters": body.get("arrayFilters")}
            shard, routed = await attempt.upsert(statement, body)
        else:
            shard = chunk_map.any_owner()
            routed = attempt.routed(shard)
            command = _without_effect(command)
        try:
            reply = await passthrough.run(
                await router.routing.shard(shard), request.db, command, routed
            )
        except MongoError as error:
            if not is_superseded(error):
                raise
            retries.note_miss(attempt)
            continue
        if chosen is None and not upsert:  # mongos reports `updatedExisting` even for a removal
            return {**reply, "lastErrorObject": {"n": 0, "updatedExisting": False}}
        unmodified_query = chosen is None or chosen[1] is None
        result = reply.get("lastErrorObject", {}).get("n") or unmodified_query
        if result or reply.get("value") is not None:
            return reply
        retries.note_miss(attempt)


def _without_effect(command: Document) -> Document:
    """Return a command that matches nothing, so that a shard only checks its options.

    As in MongoDB, the update and the projection are not parsed if no document matches.
    """
    command = command | {"query": {"$alwaysFalse": 1}}
    if type(command.get("fields")) is dict:
        del command["fields"]
    if type(command.get("update")) is list:
        command["update"] = []
    elif type(command.get("update")) is dict:
        command["update"] = {}
        command.pop("arrayFilters", None)
    return command
