"""`insert`, `update` and `delete`: forwarded if one shard is targeted, otherwise split by shard."""

from __future__ import annotations

import asyncio
from itertools import count, repeat
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.repeated_names import as_options
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.scheduling.pausing import paced, pausable
from psdb_router.catalog import targeting
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.passthrough import Passthrough, own_arguments
from psdb_router.server import Router
from psdb_router.writes.document_moves import MOVED_FIELD, MOVED_FIELD_BYTES
from psdb_router.writes.sharded_writes import WriteBatch
from psdb_router.writes.statements import REROUTE_WRITE_CODES, Result, Write, reply_of
from psdb_server.arguments.fields import CHECKS
from psdb_server.arguments.writes import (
    DELETE_STATEMENT,
    UPDATE_STATEMENT,
    check_stages,
    raw_documents,
)
from psdb_server.dispatch.command import Request
from psdb_server.peers.messages import STATEMENT_FIELDS
from psdb_wire.frames import BODY_AT, Message

_FIELDS: Final = {"delete": DELETE_STATEMENT, "update": UPDATE_STATEMENT}
_STATEMENT_INTERRUPTIONS: Final = frozenset({Code.INTERRUPTED, Code.MAX_TIME_MS_EXPIRED})


def has_unfinished(reply: bytes) -> bool:
    """Return False if a shard's reply certainly leaves no statement to the router."""
    return b"\x04writeErrors\x00" in reply or MOVED_FIELD_BYTES in reply


@pausable
async def retry_rejected_statements(request: Request[Router], reply: bytes) -> Any:
    """Return a shard's reply, or finish the statements that it left to the router."""
    first = bson_codec.decode(reply[BODY_AT:])
    rejected = any(row.get("code") in REROUTE_WRITE_CODES for row in first.get("writeErrors", ()))
    if not rejected and MOVED_FIELD not in first:
        return reply
    kind = request.command.name
    writes = _writes(kind, request.message, request.body)
    if writes is None:
        return reply
    batch = _batch_for(request)
    batch.size = len(writes)
    batch.passthrough.note_write(reply)
    remaining, _error = await batch.record_reply(writes, first)
    return await _run(request, batch, remaining)


def _batch_for(request: Request[Router]) -> WriteBatch:
    kind = request.command.name
    passthrough = Passthrough.of(request)
    return WriteBatch(
        request.node.writer,
        passthrough,
        request.db,
        request.target,
        passthrough.command_fields(kind, STATEMENT_FIELDS[kind]),
        request.generic.stmt_ids,
    )


@pausable
def _writes(kind: str, message: Message, body: Document) -> list[Write] | None:
    """Return the statements of a write command, or None if it is malformed."""
    field = STATEMENT_FIELDS[kind]
    try:
        if field in dict(message.sequences):
            documents = bson_codec.decode_all(raw_documents(message, field))
        else:
            documents = CHECKS["objects"](body.get(field), field)
        if kind != "insert":
            for at, statement in enumerate(paced(documents)):
                documents[at] = as_options(statement, field)
                check_stages(statement.get("u"))
    except MongoError as error:
        # A shard would insert the valid documents of a batch, which the router cannot target.
        is_batch = any(len(documents) > 1 for _, documents in message.sequences)
        if is_interruption(error) or (is_batch and error.code == Code.INVALID_BSON):
            raise
        return None
    return list(map(Write, count(), repeat(kind), paced(documents), raw_documents(message, field)))


@pausable
async def write_sharded(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run an insert, update or delete on a sharded collection."""
    router, kind = request.node, request.command.name
    has_one_target = len(chunk_map.owners) == 1 and "_id" not in chunk_map.pattern.names
    if kind == "insert" and has_one_target and router.optimizations.allows("bulkInsert"):
        # There is nothing to decide, and the shard checks the keys.
        return await router.forwarder.forward_to(request, chunk_map.owners[0], chunk_map)
    writes = _writes(kind, request.message, request.body)
    shard = None if writes is None else _only_shard(chunk_map, writes)
    if writes is None or not writes or shard is not None:
        # Any shard can report a malformed command.
        return await router.forwarder.forward_to(request, shard or chunk_map.any_owner(), chunk_map)
    _validate(request, writes)
    batch = _batch_for(request)
    if len(writes) == 1 and not writes[0].multi:
        batch.passthrough.omit_name()
    return await _run(request, batch, writes)


@pausable
def _validate(request: Request[Router], writes: list[Write]) -> None:
    """Fail a malformed command as a whole, before a shard has applied a part of it."""
    kind = request.command.name
    own_arguments(replace(request, body=request.body | {STATEMENT_FIELDS[kind]: []}))
    if (fields := _FIELDS.get(kind)) is not None:
        for write in paced(writes, 3):
            fields.parse(write.document)


@pausable
async def _run(request: Request[Router], batch: WriteBatch, writes: list[Write]) -> Document:
    try:
        return reply_of(request.command.name, await batch.all(writes))
    except (MongoError, asyncio.CancelledError) as stopped:
        if not fails_statements(request, stopped):
            raise
        return interrupted_reply(request, batch.result, stopped)


def fails_statements(request: Request[Router], stopped: BaseException) -> bool:
    """Return whether an exception that ends a write is reported in `writeErrors`.

    As on mongos, this holds for `maxTimeMS` and `killOp` outside a transaction, whether the router
    or a shard notices them first. It always holds for a set without a primary.
    """
    if isinstance(stopped, MongoError) and stopped.code == Code.FAILED_TO_SATISFY_READ_PREFERENCE:
        return True
    return request.op.transaction is None and (
        not isinstance(stopped, MongoError) or stopped.code in _STATEMENT_INTERRUPTIONS
    )


@pausable
def interrupted_reply(
    request: Request[Router], result: Result, stopped: MongoError | asyncio.CancelledError
) -> Document:
    """Return the reply to an interrupted write, whose failed statements may have run."""
    error = stopped if isinstance(stopped, MongoError) else request.op.cause_of(stopped)
    result.fail_unfinished(
        statement_count(request), error.copy(), ordered=request.body.get("ordered", True)
    )
    return reply_of(request.command.name, result)


def statement_count(request: Request[Router]) -> int:
    """Return the number of statements in an insert, update or delete."""
    if sequences := request.message.sequences:
        return len(sequences[0][1])
    statements = request.body.get(STATEMENT_FIELDS[request.command.name])
    return len(statements) if type(statements) is list else 1


def attempted_count(request: Request[Router], reply: Any) -> int:
    """Return the number of statements that a write attempted: if ordered, up to its first error."""
    if request.body.get("ordered", True):
        if type(reply) is bytes and has_unfinished(reply):
            reply = bson_codec.decode(reply[BODY_AT:])
        if type(reply) is dict and reply.get("writeErrors"):
            return int(reply["writeErrors"][0]["index"]) + 1
    return statement_count(request)


@pausable
def _only_shard(chunk_map: ChunkMap, writes: list[Write]) -> str | None:
    """Return the shard that all statements target by exact key, or None if there is none."""
    pattern = chunk_map.pattern
    shards: set[str] = set()
    for statement in paced(writes, 3):
        if statement.kind == "insert":
            if "_id" not in statement.document and "_id" in pattern.names:
                return None
            try:
                key: bytes | None = chunk_map.insert_key(statement.document)
            except MongoError:
                return None
        elif statement.multi:
            return None
        else:
            spec = statement.document.get("q")
            collation = statement.document.get("collation") or chunk_map.collation
            key = (
                targeting.statement_key(pattern, spec, collation, statement.document)
                if type(spec) is dict
                else None
            )
        if key is None:
            return None
        shards.add(chunk_map.shard_of(key))
        if len(shards) > 1:
            return None
    return shards.pop() if shards else None
