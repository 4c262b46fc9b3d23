"""The dispatcher: the general path from one request message to its reply.

It decodes the message, parses the command, runs it through its middleware chain, and encodes the
result or the error. A request gets exactly one reply, except that a `moreToCome` request gets none
and an exhaust command gets a stream. `Node` binds the public functions as its methods.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import AsyncIterator, Coroutine
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.large_requests import as_large_request, retain
from psdb_base.scheduling.pausing import CHECK, LARGE_BYTES, hosted, pausable
from psdb_server.diagnostics import slow_log
from psdb_server.dispatch import exhaust, op_query, replies
from psdb_server.dispatch.command import RawReply, Request, StreamReply
from psdb_server.dispatch.command_node import CommandNode
from psdb_server.dispatch.error_labels import (
    INJECTED_STATE_CHANGE_CODES,
    STATE_CHANGE_CODES,
    labeled,
)
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.parsing import parse
from psdb_server.failpoints import fail_command
from psdb_wire.connection import Connection, Stream
from psdb_wire.frames import EXHAUST_ALLOWED, MORE_TO_COME, OP_QUERY, Message, build_op_msg
from psdb_world.collector import release_later


def handle(
    node: CommandNode, connection: Connection, message: Message
) -> Coroutine[Any, Any, bytes | Stream | None]:
    """Handle one message and return its reply, if any. Raises only on cancellation."""
    work = _handle(node, connection, message)
    return hosted(
        as_large_request(work, release_later) if len(message.raw) >= LARGE_BYTES else work
    )


@pausable
async def _handle(
    node: CommandNode, connection: Connection, message: Message
) -> bytes | Stream | None:
    if message.opcode == OP_QUERY:
        return await op_query.handle(node, connection, message)
    body = message.decoded
    if body is None:
        try:
            message.decoded = body = node.parse_cache.decode(connection, message)
        except MongoError as error:
            return node.error_message(error, message)
    if message.flags & EXHAUST_ALLOWED and next(iter(body), "") == "getMore":
        message = exhaust.single(message)
        if not message.flags & MORE_TO_COME:  # moreToCome forbids any reply
            return _exhaust_cursor(node, connection, message, body)
    if node.fail_points.active:
        return await fail_command.answer(node, connection, message, body)
    return await node.answer(connection, message, body)


@pausable
async def answer(
    node: CommandNode, connection: Connection, message: Message, body: Document
) -> bytes | Stream | None:
    """Parse, authorize and run a decoded command; see `psdb_server.dispatch.middleware`."""
    op: Operation | None = None
    raw: bytes | None = None
    failure: Exception | None = None
    outer_check = CHECK.get()  # set if the caller is an in-process router
    try:
        request = parse(node, connection, message, body)
        op = request.op
        if len(message.raw) >= LARGE_BYTES:
            retain(request)
        if not op.forwarded:
            CHECK.set(op.on_steps)
        chains = node.chains if request.generic.autocommit is None else node.transaction_chains
        checks, run = chains[request.command.name]
        for check in checks:
            waiting = check(request)
            if waiting is not None:
                await waiting
        reply = await run(request)
        op.check_complete()
        if type(reply) is bytes:  # a shard's reply, relayed unchanged
            return None if message.flags & MORE_TO_COME else reply
        if type(reply) is StreamReply:
            return _stream(node, reply, request)
        if type(reply) is RawReply:
            elements = reply.elements + (b"" if reply.has_ok else replies.OK_ELEMENT)
        else:
            elements = replies.document_elements(reply) + replies.OK_ELEMENT
        if message.flags & MORE_TO_COME:
            return None
        raw = replies.close_body(elements + node.reply_times(op))
    except Exception as error:  # noqa: BLE001 -- the one place where errors become replies
        failure = error
        return node.error_message(labeled(error, body), message)
    except asyncio.CancelledError:
        if op is None or op.killed is None or connection.closed:
            raise
        return node.error_message(op.killed, message)
    finally:
        if op is None:
            pass
        elif op.forwarded:  # the shard logs it
            node.operations.end(op)
        else:
            CHECK.set(outer_check)
            _finish(node, op, raw, failure)
    return build_op_msg(message.request_id, message.request_id, raw)


def _finish(node: CommandNode, op: Operation, raw: bytes | None, error: Exception | None) -> None:
    """Log, account for and unregister an operation. `raw` is its reply body, if any."""
    micros = int((node.world.clock.monotonic() - op.started - op.idle_seconds) * 1_000_000)
    if error is not None:
        node.operations.counters.failed[op.name] += 1
        node.log.debug(1, 21962, "Assertion while executing command", command=op.name, db=op.db)
    try:
        slow_log.log_if_slow(node, op, micros, raw, error)
        node.ended(op, micros, raw, error)
    finally:
        node.operations.end(op, micros)


def error_message(
    node: CommandNode, error: BaseException, message: Message, *, injected: bool = False
) -> bytes | None:
    """Return the error reply to a message, or None if it expects no reply.

    Unexpected exceptions are logged with a traceback. `injected` marks an error from a fail point:
    an injected shutdown error omits `topologyVersion`, since the topology has not changed.
    """
    if not isinstance(error, MongoError | RecursionError):
        node.log.error(
            23000,
            "Unexpected exception in a command",
            error=type(error).__name__,
            trace=traceback.format_tb(error.__traceback__),
        )
    document = replies.error_document(error)
    node.operations.counters.errors[document["code"]] += 1
    if message.flags & MORE_TO_COME:
        return None
    with_topology = INJECTED_STATE_CHANGE_CODES if injected else STATE_CHANGE_CODES
    if document["code"] in with_topology and node.role == "mongod":
        document["topologyVersion"] = node.topology_version()
    elements = replies.document_elements(document)
    body = replies.close_body(elements + node.reply_times())
    return build_op_msg(message.request_id, message.request_id, body)


def _exhaust_cursor(
    node: CommandNode, connection: Connection, message: Message, body: Document
) -> Stream:
    """Repeat a `getMore` until its cursor is exhausted."""

    async def next_batch() -> bytes:
        reply = await fail_command.answer_if_active(
            node, connection, message, message.decoded or body
        )
        if reply is None:
            return b""  # a fail point closed the connection
        assert type(reply) is bytes
        return reply

    async def close_cursor(cursor_id: int) -> None:
        await node.close_cursor(cursor_id, body)

    return exhaust.batches(connection, next_batch, close_cursor)


async def _stream(node: CommandNode, reply: StreamReply, request: Request) -> AsyncIterator[bytes]:
    """Encode a streamed reply as messages. The connection assigns their request ids."""
    try:
        async for message in _stream_documents(node, reply, request):
            yield message
    except MongoError as error:
        failure = node.error_message(error, request.message)
        if failure is not None:
            yield failure


async def _stream_documents(
    node: CommandNode, reply: StreamReply, request: Request
) -> AsyncIterator[bytes]:
    first = True
    async for document in reply.documents:
        if not first and node.fail_points.active:
            # Fail points treat each streamed reply as a separate command.
            try:
                await fail_command.before(node, request.connection, request.body)
            except fail_command.ConnectionEnded:
                return
            except MongoError as error:
                failure = node.error_message(error, request.message, injected=True)
                if failure is not None:
                    yield failure
                return
        first = False
        elements = replies.document_elements(document)
        body = replies.close_body(elements + replies.OK_ELEMENT + node.reply_times())
        yield build_op_msg(0, 0, body, flags=MORE_TO_COME)
