"""A node: the server half that routers and members share.

One message is one `handle` call: decode, find the command's row, check its fields, run it as
an `Operation`, and turn the result or the error into a reply. A handler either returns a reply
or raises; both end in exactly one reply message (none for `moreToCome` requests).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.namespaces import check_database_name
from psdb_base.session_id import SessionId
from psdb_base.shard_versions import Routed
from psdb_base.values import Document
from psdb_query import steps
from psdb_server.auth.accounts import Accounts
from psdb_server.auth.held_grants import HeldGrants
from psdb_server.auth.time_proofs import TimeProofs
from psdb_server.diagnostics import verbosity
from psdb_server.diagnostics.slow_queries import SlowQueries
from psdb_server.dispatch import exhaust, replies, templates
from psdb_server.dispatch.command import (
    ALIASES,
    Command,
    CommandTable,
    RawReply,
    Request,
    StreamReply,
)
from psdb_server.dispatch.error_labels import ORDERED_CHANGE_CODES, STATE_CHANGE_CODES, labelled
from psdb_server.dispatch.middleware import MiddlewareStack
from psdb_server.dispatch.operations import Operation, Operations
from psdb_server.dispatch.parsing import parse
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_server.failpoints import fail_command
from psdb_server.failpoints.registry import FailPoints
from psdb_server.parameters import COMPONENTS, LOG_LEVEL, Parameters, settings_at_start
from psdb_server.sessions.cursors import Cursors
from psdb_server.sessions.logical import LogicalSessions
from psdb_wire.connection import SENT, Connection, Handler, Stream
from psdb_wire.frames import (
    BODY_AT,
    EXHAUST_ALLOWED,
    MORE_TO_COME,
    OP_QUERY,
    Message,
    build_op_msg,
    build_op_reply,
)
from psdb_wire.server import Server
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_server.execution.scripting import Scripts

REAPER_SECONDS: Final = 30.0
_MODES: Final = {"clusterAuthMode": "membership", "tlsMode": "mode"}
"""Parameters that are options of `psdb_world.tls`."""


def _security_modes(world: World) -> Document:
    """Return the parameters that tell how this server's connections are secured."""
    if world.tls is not None:
        return {name: getattr(world.tls.options, option) for name, option in _MODES.items()}
    return {"clusterAuthMode": "keyFile"} if world.cluster_keys else {}


class Node:
    """Base of the router and of the replica-set member.

    Attributes:
        world: Clock, random, disk, network, log.
        log: Of commands.
        table: The commands this role knows.
        clock: The hybrid logical clock behind `$clusterTime`.
        parameters: What `getParameter` and `setParameter` see.
        options: Parsed command line, as `getCmdLineOpts` shows it.
        slow_ms: Operations that take at least this many milliseconds are logged.
        logs_all: Its verbosity has every operation logged.
        sample_rate: Which share of the slow ones is.
        requires_auth: Commands are for users who may run them (`--auth`).
        accounts: Where it finds users.
        proofs: Of the cluster times that it tells and hears.
        has_users: There is one, so nobody may make the first any more.
        request_stop: Has the process stop; None within another one's process.
        rotate_log: Begins a new log file; None likewise.
        refusals_logged_again: When the log tells again of servers that cannot log in.

    """

    role = "mongod"
    accounts: Accounts

    def __init__(self, world: World, table: CommandTable, options: Document) -> None:
        self.world = world
        self.log = world.log.bind(component="COMMAND")
        self.table = table
        self.options = options
        self.clock = HybridClock(world.clock)
        self.clock.tick()  # clients must never see the null time
        self.parameters = Parameters(settings_at_start(options))
        self.parameters.values |= _security_modes(world)
        verbosity.apply(self.parameters[COMPONENTS], world.log)
        self.logs_all = self.log.wants(1)
        self.operations = Operations(world.clock)
        self.slow_queries = SlowQueries()
        self.cursors = Cursors(world.clock, world.random)
        self.sessions = LogicalSessions(world.clock, self.parameters["maxSessions"])
        self.fail_points = FailPoints(world.random)
        self.process_id = world.random.object_id()
        self.topology_counter = 0
        self.topology_changed = asyncio.Event()
        self.started_ms = world.clock.now_ms()
        self.started = world.clock.monotonic()
        self.server: Server | None = None
        self.host = "localhost:27017"
        profiling: Document = options.get("operationProfiling", {})
        self.slow_ms: int = profiling.get("slowOpThresholdMs", self.parameters.slow_ms)
        self.sample_rate: float = profiling.get("slowOpSampleRate", 1.0)
        self.request_stop: Callable[[], None] | None = None
        self.rotate_log: Callable[[], None] | None = None
        self.stopping = False
        security: Document = options.get("security", {})
        self.asks_users: bool = security.get("authorization") == "enabled"
        self.has_users = False
        self.proofs = TimeProofs(world)
        self._login_secret = b""
        self.next_rejection_log = 0.0
        self.held_grants = HeldGrants()
        self._tasks: list[asyncio.Task[None]] = []
        self.compose(MiddlewareStack())

    def compose(
        self, road: MiddlewareStack, in_transactions: MiddlewareStack | None = None
    ) -> None:
        """Take this road from now on, and another one for the statements of transactions."""
        self.road = road
        users = self.asks_users
        self.ways = road.ways(self.table, users=users)
        self._ways_in_transactions = (in_transactions or road).ways(self.table, users=users)

    # -- life -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start background work; a role extends this with its own."""
        self.spawn(self._reap())

    async def stop(self) -> None:
        """Stop serving and end background work.

        What runs is interrupted where it yields; who waits for a change of the topology is told.
        """
        self.stopping = True
        self.operations.kill_all(
            MongoError(Code.INTERRUPTED_AT_SHUTDOWN, "interrupted at shutdown")
        )
        self.topology_has_changed()
        if self.server is not None:
            await self.server.close()
        tasks = list(self._tasks)  # one that ends takes itself out
        for task in tasks:
            task.cancel()
        for task in tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await task
        self._tasks = []

    @property
    def login_secret(self) -> bytes:
        """What the salts of users that do not exist are made with: each name's stays the same."""
        if not self._login_secret:
            self._login_secret = self.world.secrets(32)
        return self._login_secret

    def scripts(self) -> Scripts | None:
        """Return a script engine for one operation, None with `--noscripting`."""
        host = self.world.scripts
        if host is None or not self.options.get("security", {}).get("javascriptEnabled", True):
            return None
        from psdb_server.execution.scripting import Scripts

        return Scripts(host)

    def spawn(self, work: Any) -> None:
        """Run a coroutine in the background until `stop`."""
        self._tasks.append(asyncio.get_running_loop().create_task(work))

    async def _reap(self) -> None:
        """Reap every half minute; an error is logged and does not end it."""
        log = self.log.bind(component="CONTROL")
        while True:
            await asyncio.sleep(REAPER_SECONDS)
            try:
                await self.reap()
            except MongoError as error:
                log.warning(20710, "Reaping failed", error=str(error))

    async def reap(self) -> None:
        """End idle cursors and sessions; a role adds what it keeps."""
        await self.cursors.expire(self.parameters["cursorTimeoutMillis"] / 1000)
        self.held_grants.forget_closed_cursors(self.session_of)
        for lsid in self.sessions.expired():
            await self.end_session(lsid)

    def end_transaction(self, lsid: SessionId) -> None:
        """End a session's open transaction; a role may have some."""

    async def end_session(self, lsid: SessionId) -> None:
        """Kill what a session still has open and forget it."""
        self.sessions.end(lsid)
        self.held_grants.forget_session(lsid)
        await self.cursors.kill_session(lsid)

    # -- one message ------------------------------------------------------------------------

    @property
    def handler(self) -> Handler:
        """What a server of sockets calls with each message; a role may have a shorter way."""
        return partial(templates.handle, self)

    def lane(self, known: RequestTemplate, routed: Routed | None) -> FastPath | None:  # noqa: ARG002
        """Return what answers requests that have this precedent, and rely on `routed`."""
        return self._pong if known.name == "ping" else None

    @property
    def watches_requests(self) -> bool:
        """Whether every request has to be seen on the road: it is profiled, or sampled."""
        return False

    def _pong(self, known: RequestTemplate, _connection: Connection) -> bytes | None:
        if self.slow_ms <= 0 or self.logs_all or self.watches_requests:
            return None
        if not (known.lsid is None or known.lsid in self.sessions.last_use):
            return None
        known.send(self.success(known.request_id, b""))
        self.sessions.renew(known.lsid)
        self.operations.counters.begun["ping"] += 1
        return SENT

    def success(self, request_id: int, elements: bytes) -> bytes:
        """Return the message that answers a request of a lane now."""
        now = self.clock.number
        return replies.success(
            request_id, elements, now, self.operation_time(None), self.proofs.prove(now)
        )

    async def handle(self, connection: Connection, message: Message) -> bytes | Stream | None:
        """Answer one message; never raises but for cancellation."""
        if message.opcode == OP_QUERY:
            return await self._handle_query(connection, message)
        answer = self._answer_or_fail if self.fail_points.active else self.answer
        body = message.decoded
        if body is None:
            try:
                message.decoded = body = bson_codec.decode(message.body)
            except MongoError as error:
                return self.error_message(error, message)
        if message.flags & EXHAUST_ALLOWED and next(iter(body), "") == "getMore":
            message = exhaust.single(message)
            if not message.flags & MORE_TO_COME:  # who wants no answer wants no stream of them
                return self._exhaust(connection, message, body)
        return await answer(connection, message, body)

    async def _answer_or_fail(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        return await fail_command.answer(self, connection, message, body)

    def _exhaust(self, connection: Connection, message: Message, body: Document) -> Stream:
        """Answer a getMore until its cursor is at its end."""

        async def next_batch() -> bytes:
            answer = self._answer_or_fail if self.fail_points.active else self.answer
            reply = await answer(connection, message, message.decoded or body)
            if reply is None:
                return b""  # a fail point closed the connection
            assert type(reply) is bytes
            return reply

        async def give_up(cursor_id: int) -> None:
            await self.close_cursor(cursor_id, body)

        return exhaust.batches(connection, next_batch, give_up)

    async def close_cursor(self, cursor_id: int, body: Document) -> None:  # noqa: ARG002
        """Close a cursor whose client went away; the router passes that on.

        Args:
            cursor_id: Which.
            body: The getMore that fetched from it.

        """
        await self.cursors.kill(cursor_id)

    async def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        """Parse, authorize and run a decoded command; see `psdb_server.dispatch.middleware`."""
        op: Operation | None = None
        raw: bytes | None = None
        failure: Exception | None = None
        asker = steps.CHECK.get()  # a router that hands over messages has one of its own
        try:
            request = parse(self, connection, message, body)
            op = request.op
            if not op.forwarded:
                steps.CHECK.set(op.spend)
            ways = self.ways if request.generic.autocommit is None else self._ways_in_transactions
            questions, run = ways[request.command.name]
            for ask in questions:
                waiting = ask(request)
                if waiting is not None:
                    await waiting
            reply = await run(request)
            if type(reply) is bytes:  # a shard's, passed on as it came
                return None if message.flags & MORE_TO_COME else reply
            if type(reply) is StreamReply:
                return self._stream(reply, request)
            if type(reply) is RawReply:
                elements = reply.elements + (b"" if reply.has_ok else replies.OK_ELEMENT)
            else:
                elements = replies.document_elements(reply) + replies.OK_ELEMENT
            if message.flags & MORE_TO_COME:
                return None
            raw = replies.close_body(elements + self.reply_times(op))
        except Exception as error:  # noqa: BLE001 -- the one place where errors become replies
            failure = error
            return self.error_message(labelled(error, body), message)
        except asyncio.CancelledError:
            if op is None or op.killed is None or connection.closed:
                raise
            return self.error_message(op.killed, message)
        finally:
            if op is None:
                pass
            elif op.forwarded:  # the shard has it in its log
                self.operations.end(op)
            else:
                steps.CHECK.set(asker)
                self.finish(op, raw, failure)
        return build_op_msg(message.request_id, message.request_id, raw)

    def finish(self, op: Operation, raw: bytes | None, error: Exception | None) -> None:
        """End an operation; log it when it was slow.

        Args:
            op: The operation.
            raw: The body of its reply, None without one.
            error: What it failed with.

        """
        micros = int((self.world.clock.monotonic() - op.started) * 1_000_000)
        if error is not None:
            self.operations.counters.failed[op.name] += 1
            self.log.debug(1, 21962, "Assertion while executing command", command=op.name, db=op.db)
        try:
            self.log_if_slow(op, micros, raw, error)
            self.ended(op, micros, raw, error)
        finally:
            self.operations.end(op, micros)

    def log_if_slow(
        self, op: Operation, micros: int, raw: bytes | None, error: Exception | None
    ) -> None:
        """Log an operation that was slow and is in the sample; a verbose log has all."""
        every = self.log.wants(1)
        if (every or micros >= self.slow_ms * 1000) and not self.table[op.name].quiet:
            if every or self.sample_rate >= 1 or self.world.random.random() < self.sample_rate:
                self.log_slow(op, micros, raw, error)

    def log_slow(
        self, op: Operation, micros: int, raw: bytes | None, error: Exception | None
    ) -> None:
        """Write the line of a slow operation: figures and names, never a document."""
        log = self.log
        attr: Document = {
            "type": "command",
            "ns": op.ns,
            "command": op.name,
            **self.slow_fields(op),
            "numYields": op.yields,
        }
        if op.connection is not None:
            log = log.bind(ctx=op.connection.context)
            attr["remote"] = op.connection.peer_name
        if op.returned is not None:
            attr["nreturned"] = op.returned
        if isinstance(error, MongoError):
            attr |= {"ok": 0, "errName": error.code_name, "errCode": error.code}
        attr |= {"reslen": len(raw or b""), "durationMillis": micros // 1000}
        log.info(51803, "Slow query", **attr)
        self.slow_queries.add(self.world.clock.now_ms(), attr, op.origin or op.command)

    def slow_fields(self, op: Operation) -> Document:  # noqa: ARG002 -- a member knows more
        """Return what a role knows of how an operation ran."""
        return {}

    async def parameter(self, name: str) -> Any:
        """Return what `getParameter` tells."""
        return self.parameters[name]

    def parameter_changed(self, name: str) -> None:
        """Honour a parameter that was set, where that takes more than to look at it."""
        if name in (LOG_LEVEL, COMPONENTS):
            verbosity.apply(self.parameters[COMPONENTS], self.world.log)
            self.logs_all = self.log.wants(1)
        if name == "quiet" and self.server is not None:
            self.server.quiet = self.parameters[name]
        if name in _MODES and self.world.tls is not None:
            self.world.tls.change(**{_MODES[name]: self.parameters[name]})

    async def before_shutdown(self, *, force: bool, timeout_seconds: int) -> None:
        """Do what `shutdown` waits for; a role may refuse, or hand over first."""

    def pool_rows(self) -> dict[str, Document]:
        """Return the counts of `connPoolStats` by address of the node connected to."""
        return {}

    def drop_pooled(self, hosts: list[str]) -> None:
        """Close the connections to these addresses."""

    def session_of(self, cursor_id: int) -> SessionId | None:
        """Return the session that a cursor is of; a role may know of more cursors."""
        cursor = self.cursors.open.get(cursor_id)
        return None if cursor is None else cursor.lsid

    def idle_session_rows(self) -> list[Document]:
        """Return `$currentOp` rows of sessions that hold something without running a command."""
        return []

    def lock_fields(self) -> Document:
        """Return what `currentOp` tells of a lock that holds writes back."""
        return {}

    def ended(self, op: Operation, micros: int, raw: bytes | None, error: Exception | None) -> None:
        """Take note of an operation that ended; a role counts and profiles."""

    def error_message(
        self, error: BaseException, message: Message, *, ordered: bool = False
    ) -> bytes | None:
        """Return the error reply to a message, None when it wants none; log our bugs loudly.

        A shutdown that a test ordered says nothing of the topology, which has not changed.
        """
        if not isinstance(error, MongoError | RecursionError):
            import traceback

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
        telling = ORDERED_CHANGE_CODES if ordered else STATE_CHANGE_CODES
        if document["code"] in telling and self.role == "mongod":
            document["topologyVersion"] = self.topology_version()
        elements = replies.document_elements(document)
        body = replies.close_body(elements + self.reply_times())
        return build_op_msg(message.request_id, message.request_id, body)

    def topology_version(self) -> Document:
        """Return what tells two states of this server apart (drivers' "Server Monitoring")."""
        return {"processId": self.process_id, "counter": Int64(self.topology_counter)}

    def topology_has_changed(self) -> None:
        """Tell those who wait in `hello` that its answer is another one now."""
        self.topology_counter += 1
        changed, self.topology_changed = self.topology_changed, asyncio.Event()
        changed.set()

    def describe_role(self, primary: str) -> Document:
        """Return the fields of `hello` that tell the role.

        Args:
            primary: The name of the writability field: `isWritablePrimary` or `ismaster`.

        """
        return {primary: True}

    def status_sections(self) -> Document:
        """Further sections of `serverStatus`; a role adds its own."""
        return {}

    def open_cursors(self) -> Document:
        """Return how many cursors are open, for `serverStatus`."""
        return {"total": Int64(len(self.cursors.open))}

    def cursors_opened(self) -> int:
        """Return how many cursors were ever opened."""
        return self.cursors.total_opened

    def connection_counts(self) -> Document:
        """Return the `connections` section of `serverStatus`."""
        if self.server is None:
            busy = len({op.connection for op in self.operations.running.values()} - {None})
            return {"current": busy, "available": 0, "totalCreated": busy, "active": busy}
        server = self.server
        return {
            "current": server.current,
            "available": server.available,
            "totalCreated": server.total_created,
            "rejected": server.rejected,
            "active": server.active,
        }

    def reply_times(self, op: Operation | None = None) -> bytes:
        """Return `$clusterTime` and `operationTime` for the reply of an operation."""
        now = self.clock.number
        return replies.time_elements(now, self.operation_time(op), self.proofs.prove(now))

    def operation_time(self, op: Operation | None) -> int:  # noqa: ARG002
        """Time of the last operation that this node's reply rests on; a role knows it."""
        return self.clock.number

    def check_database(self, name: str) -> None:
        """Raise 73 where a command names a database that cannot be; a role knows what is there."""
        check_database_name(name)

    def moment(self, op: Operation | None = None) -> tuple[DatetimeMS, Timestamp]:
        """Return what `$$NOW` and `$$CLUSTER_TIME` are: one time for all of an operation."""
        if op is not None and op.moment is not None:
            return op.moment
        moment = DatetimeMS(self.world.clock.now_ms()), self.clock.now
        if op is not None:
            op.moment = moment
        return moment

    def find_command(self, name: str) -> Command:
        """Return the row of a command; 59 for an unknown one."""
        command = self.table.get(name) or self.table.get(ALIASES.get(name, ""))
        if command is None or (command.test_only and not self.parameters["enableTestCommands"]):
            raise MongoError(Code.COMMAND_NOT_FOUND, f"no such command: '{name}'")
        if command.run is None:
            raise MongoError(
                Code.NOT_IMPLEMENTED, f"The command '{name}' is not supported by PSDB yet"
            )
        return command

    # -- other shapes of messages -------------------------------------------------------------

    async def _handle_query(self, connection: Connection, message: Message) -> bytes:
        """Answer the legacy OP_QUERY handshake; every other OP_QUERY is refused."""
        try:
            body = bson_codec.decode(message.body)
            if type(body.get("$query")) is dict:
                body = body["$query"]
            name = next(iter(body), "")
            if name.lower() not in ("ismaster", "hello"):
                raise MongoError(
                    Code.UNSUPPORTED_OP_QUERY_COMMAND,
                    f"Unsupported OP_QUERY command: {name}. The client driver may require an "
                    "upgrade. For more details see "
                    "https://dochub.mongodb.org/core/legacy-opcode-removal",
                )
        except MongoError as error:
            elements = replies.document_elements(replies.error_document(error))
            return build_op_reply(
                0, message.request_id, replies.close_body(elements + self.reply_times())
            )
        body = {
            key: value
            for key, value in body.items()
            if key not in ("$db", "maxAwaitTimeMS", "topologyVersion")
        } | {"$db": "admin"}
        # Its flags are others than those of OP_MSG. The reply gossips the cluster's time, as
        # drivers that greet so take it up from here on.
        asked = replace(message, flags=0)
        answer = self._answer_or_fail if self.fail_points.active else self.answer
        reply = await answer(connection, asked, body)
        if type(reply) is not bytes:
            return b""  # a fail point closed the connection
        return build_op_reply(0, message.request_id, reply[BODY_AT:])

    async def _stream(self, reply: StreamReply, request: Request) -> AsyncIterator[bytes]:
        """Turn the documents of an exhaust command into messages; the connection sets ids."""
        try:
            async for message in self._streamed(reply, request):
                yield message
        except MongoError as error:
            failure = self.error_message(error, request.message)
            if failure is not None:
                yield failure

    async def _streamed(self, reply: StreamReply, request: Request) -> AsyncIterator[bytes]:
        first = True
        async for document in reply.documents:
            if not first and self.fail_points.active:
                # Each of these replies stands for a command of its own.
                try:
                    await fail_command.before(self, request.connection, request.body)
                except fail_command.ConnectionEnded:
                    return
                except MongoError as error:
                    failure = self.error_message(error, request.message, ordered=True)
                    if failure is not None:
                        yield failure
                    return
            first = False
            elements = replies.document_elements(document)
            body = replies.close_body(elements + replies.OK_ELEMENT + self.reply_times())
            yield build_op_msg(0, 0, body, flags=MORE_TO_COME)
