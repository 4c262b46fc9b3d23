"""The dispatcher: the general path from one request message to its reply.

It decodes the message, parses the command, runs it through its middleware chain, and encodes the
result or the error. A request gets exactly one reply, except that a `moreToCome` request gets none
and an exhaust command gets a stream.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.mongodb_versions import LATEST
from psdb_base.scheduling.large_requests import as_large_request, retain
from psdb_base.scheduling.pausing import CHECK, LARGE_BYTES, hosted, pausable
from psdb_server.arguments.generic_values import Generic
from psdb_server.auth.grants import AUDIT_FIELD, read_audit_field
from psdb_server.dispatch import exhaust, op_query, replies
from psdb_server.dispatch.command import Command, RawReply, Request, StreamReply
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.error_labels import (
    INJECTED_STATE_CHANGE_CODES,
    STATE_CHANGE_CODES,
    after_effect,
    labeled,
)
from psdb_server.dispatch.middleware import MiddlewareStack
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.parsing import CommandParser, decode_body
from psdb_server.dispatch.queued_requests import QueuedRequests
from psdb_server.failpoints.fail_command import ConnectionEnded, FailCommand
from psdb_server.node_base import NodeBase
from psdb_wire.admission import SMALL_BYTES_MAX, AdmissionControl
from psdb_wire.connection import Connection, Stream
from psdb_wire.frames import BODY_AT, EXHAUST_ALLOWED, MORE_TO_COME, OP_QUERY, Message, build_op_msg
from psdb_wire.states import PeerKind
from psdb_world.collector import release_later
from psdb_world.ports import World


class CommandNode(NodeBase):
    """A node that runs commands. Its parts receive their collaborators, never the node.

    Attributes:
        table: The commands of this server role.
    """

    def __init__(self, world: World, table: CommandTable, options: Document) -> None:
        super().__init__(world, options)
        self.table = table
        self.parser = CommandParser(
            table,
            self.parameters,
            self.localhost_exception,
            self.check_database,
            enforces_auth=self.enforces_auth,
            is_mongos=bool(options.get("sharding", {}).get("configDB")),
        )
        self._fail_command = FailCommand(
            self.fail_points, self.role, self.answer, self.error_message
        )
        self.queued_requests = QueuedRequests(
            table,
            self.operations,
            self.sessions,
            self.error_message,
            self.fail_statement,
            self.expected_shard,
        )
        self.compose(MiddlewareStack())

    def compose(
        self, stack: MiddlewareStack, in_transactions: MiddlewareStack | None = None
    ) -> None:
        """Install the middleware stack, and optionally another for transaction statements."""
        self.stack = stack
        flags = {"enforces_auth": self.enforces_auth, "is_older": self.parameters.version < LATEST}
        self.chains = stack.chains(self.table, **flags)
        self.transaction_chains = (in_transactions or stack).chains(self.table, **flags)

    def handle(
        self, connection: Connection, message: Message
    ) -> Coroutine[Any, Any, bytes | Stream | None]:
        """Handle one message and return its reply, if any. Raises only on cancellation."""
        work = self._handle(connection, message)
        return hosted(
            as_large_request(work, release_later) if len(message.raw) >= LARGE_BYTES else work
        )

    def admission_control(self) -> AdmissionControl:
        """Create the budget for the requests and replies of this server's process."""
        return AdmissionControl(self.world.disk, policy=self.queued_requests)

    def expected_shard(self, _namespace: str, _selector: Callable[[], Document], /) -> str:
        """Guess a queued request's shard from its first document or filter, or return ""."""
        return ""

    def fail_statement(self, lsid: SessionId, _cause: MongoError, /) -> None:
        """Abort the transaction of a statement that was interrupted while it was queued."""
        self.end_transaction(lsid)

    def ends_on_disconnect(self, connection: Connection, message: Message) -> bool:
        """Return whether a message ends when its client leaves. Raises if it is invalid."""
        body = message.decoded or decode_body(message.body)
        command = self.parser.find_command(next(iter(body), ""))
        if connection.kind is PeerKind.SERVER and command.name.startswith("_"):
            return True  # a step of a protocol between servers, which its sender repeats
        return command.ends_on_disconnect and not command.stores_result(body)

    @pausable
    async def _handle(self, connection: Connection, message: Message) -> bytes | Stream | None:
        if message.opcode == OP_QUERY:
            return await op_query.handle(
                connection, message, self._fail_command.answer_if_active, self.reply_times
            )
        body = message.decoded
        if body is None:
            try:
                message.decoded = body = decode_body(message.body)
            except MongoError as error:
                return self.error_message(error, message)
        if message.flags & EXHAUST_ALLOWED and next(iter(body), "") == "getMore":
            message = exhaust.single(message)
            if not message.flags & MORE_TO_COME:  # moreToCome forbids any reply
                return self._exhaust_cursor(connection, message, body)
        if self.fail_points.active:
            return await self._fail_command.answer(connection, message, body)
        return await self.answer(connection, message, body)

    @pausable
    async def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        """Parse, authorize and run a decoded command; see `psdb_server.dispatch.middleware`."""
        op: Operation | None = None
        raw: bytes | None = None
        failure: Exception | None = None
        outer_check = CHECK.get()  # set if the caller is an in-process router
        try:
            request = self._begin_request(connection, message, body)
            op = request.op
            if len(message.raw) > SMALL_BYTES_MAX:
                retain(request).received = body if self.server is not None else None
            if not op.forwarded:
                CHECK.set(op.on_steps)
            chains = self.chains if request.generic.autocommit is None else self.transaction_chains
            if connection.queued_seconds and request.generic.autocommit is None:
                op.count_wait(connection.queued_seconds)
                connection.queued_seconds = 0.0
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
                return self._stream(reply, request)
            if type(reply) is not RawReply:
                reply = RawReply(replies.document_elements(reply))
            if message.flags & MORE_TO_COME:
                return None
            end = (b"" if reply.has_ok else replies.OK_ELEMENT) + self.reply_times(op)
            CHECK.set(None)  # the cursor has advanced, so an interruption would lose the batch
            raw = replies.message_of(message.request_id, reply.content, end)
        except Exception as error:  # noqa: BLE001 -- the one place where errors become replies
            failure = error
            if isinstance(error, MongoError) and op is not None and op.has_effect:
                failure = after_effect(error)
            return self.error_message(labeled(failure, body), message)
        except asyncio.CancelledError as canceled:
            if op is None:
                raise
            failure = op.cause_of(canceled)
            return self.error_message(labeled(failure, body), message)
        except GeneratorExit:
            outer_check = CHECK.get()  # the garbage collector runs in another request's context
            raise
        finally:
            CHECK.set(outer_check)  # the connection's next request has the same context
            if op is None:
                pass
            elif op.forwarded:  # the shard logs it
                if failure is not None:
                    self.operations.counters.failed[op.name] += 1
                self.operations.end(op)
            else:
                self._finish(op, message, raw, failure)
        return raw

    @pausable
    def _begin_request(self, connection: Connection, message: Message, body: Document) -> Request:
        """Look up and validate a command, and begin its operation, which the caller must end."""
        from_server = connection.kind is PeerKind.SERVER or message.internal
        parsed = self.parser.parse(connection, message, body, from_server=from_server)
        if parsed.overrides is not None:
            message.has_session = type(body.get("lsid")) is dict
            message.overrides, message.decoded = parsed.overrides, parsed.body
        command, name, db, target, args, generic, body, sequences, _ = parsed
        message.generic = generic
        if connection.cluster_id is not None:
            self._check_cluster(connection, command)
        if generic.internal_field and not from_server:
            field = f"{command.name}.{generic.internal_field}"
            raise MongoError(40415, f"BSON field '{field}' is an unknown field.")
        time = generic.cluster_time
        if time > self.clock.number and (from_server or self.proofs.holds(body["$clusterTime"])):
            self.clock.observe_number(time)
        if connection.kind is PeerKind.SERVER and AUDIT_FIELD in body:
            message.grants = read_audit_field(body[AUDIT_FIELD])
        op = self._begin(connection, command, db, generic)
        op.command, op.grants, op.spelling = body, message.grants, name
        op.ns = f"{db}.{target}" if type(target) is str else db
        return Request(
            self, command, name, db, target, args, generic, body, sequences, message, connection, op
        )

    def _check_cluster(self, connection: Connection, command: Command) -> None:
        """Raise InconsistentShardIdentity (154) if the sender is a server of another cluster."""
        own = self.cluster_id
        if own not in (None, connection.cluster_id) and not command.crosses_clusters:
            raise MongoError(
                Code.INCONSISTENT_SHARD_IDENTITY,
                f"{self.host} belongs to cluster {own}, and refuses commands from cluster "
                f"{connection.cluster_id}",
            )

    def _begin(
        self, connection: Connection, command: Command, db: str, generic: Generic
    ) -> Operation:
        if generic.lsid is not None:
            self.sessions.touch(generic.lsid)
        # Nothing may raise from here on, or the operation would never end.
        op = self.operations.begin(connection, command.name, db)
        op.lsid, op.forwarded, op.moment = generic.lsid, command.forwarded, generic.moment
        op.task = asyncio.current_task()
        if generic.max_time_ms:
            op.limit(generic.max_time_ms)
        return op

    def _finish(
        self, op: Operation, message: Message, reply: bytes | None, error: Exception | None
    ) -> None:
        """Log, account for and unregister an operation. `reply` is a whole message."""
        if op.cursor_id:
            self._guard_cursor(op, has_failed=error is not None)
        raw = None if reply is None else memoryview(reply)[BODY_AT:]
        micros = int((self.world.clock.monotonic() - op.started - op.idle_seconds) * 1_000_000)
        if error is not None:
            self.operations.counters.failed[op.name] += 1
            self.log.debug(1, 21962, "Assertion while executing command", command=op.name, db=op.db)
        try:
            if self.slow_log.is_slow(micros) and not self.table[op.name].quiet:
                self.slow_log.log_if_slow(op, micros, reply, error, message.sequences)
            self.ended(op, micros, raw, error)
        finally:
            self.operations.end(op, micros)

    def _guard_cursor(self, op: Operation, *, has_failed: bool) -> None:
        """Close an operation's cursor if its reply is never read.

        The sender lacks the cursor's id or a batch, and the cursor would delay range deletions.
        """
        cursor_id, connection = op.cursor_id, op.connection

        def close() -> None:
            self.services.keep(self.cursors.kill(cursor_id))

        if has_failed or connection is None or connection.closed:
            close()
        else:
            connection.on_withdrawn = close

    def error_message(
        self, error: BaseException, message: Message, *, injected: bool = False
    ) -> bytes | None:
        """Return the error reply to a message, or None if it expects no reply.

        Unexpected exceptions are logged with a traceback. `injected` marks an error from a fail
        point: an injected shutdown error omits `topologyVersion`, since the topology is unchanged.
        """
        if isinstance(error, ImportError):
            self.failed_import = str(error)
        if not isinstance(error, MongoError | RecursionError):
            self.log.error(
                23000,
                "Unexpected exception in a command",
                error=type(error).__name__,
                trace=traceback.format_tb(error.__traceback__),
            )
        document = replies.error_document(error)
        self.operations.counters.errors[document["code"]] += 1
        if message.flags & MORE_TO_COME:
            return None
        with_topology = INJECTED_STATE_CHANGE_CODES if injected else STATE_CHANGE_CODES
        if document["code"] in with_topology and self.role == "mongod":
            document["topologyVersion"] = self.topology_version()
        elements = replies.document_elements(document)
        return replies.message_of(message.request_id, elements, self.reply_times())

    def _exhaust_cursor(self, connection: Connection, message: Message, body: Document) -> Stream:
        """Repeat a `getMore` until its cursor is exhausted."""

        async def next_batch() -> bytes:
            reply = await self._fail_command.answer_if_active(
                connection, message, message.decoded or body
            )
            if reply is None:
                return b""  # a fail point closed the connection
            assert type(reply) is bytes
            return reply

        async def close_cursor(cursor_id: int) -> None:
            await self.close_cursor(cursor_id, body)

        return exhaust.batches(connection, next_batch, close_cursor)

    async def _stream(self, reply: StreamReply, request: Request) -> AsyncIterator[bytes]:
        """Encode a streamed reply as messages. The connection assigns their request ids."""
        try:
            async for message in self._stream_documents(reply, request):
                yield message
        except MongoError as error:
            failure = self.error_message(error, request.message)
            if failure is not None:
                yield failure

    async def _stream_documents(self, reply: StreamReply, request: Request) -> AsyncIterator[bytes]:
        first = True
        async for document in reply.documents:
            if not first and self.fail_points.active:
                # Fail points treat each streamed reply as a separate command.
                try:
                    await self._fail_command.before(request.connection, request.body)
                except ConnectionEnded:
                    return
                except MongoError as error:
                    failure = self.error_message(error, request.message, injected=True)
                    if failure is not None:
                        yield failure
                    return
            first = False
            elements = replies.document_elements(document)
            body = replies.close_body(elements + replies.OK_ELEMENT + self.reply_times())
            yield build_op_msg(0, 0, body, flags=MORE_TO_COME)
