"""`NodeBase`: the components, lifecycle and hooks that routers and members share.

It owns the clock, parameters, operations, cursors and sessions of one server, and runs its
background tasks. It knows nothing of commands, so that `Request` and authorization can refer to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_base.identifiers.session_id import SessionId
from psdb_query.context import Moment
from psdb_server.auth.accounts import Accounts, Name
from psdb_server.auth.held_grants import HeldGrants
from psdb_server.auth.localhost_exception import LocalhostException
from psdb_server.auth.time_proofs import TimeProofs
from psdb_server.diagnostics import verbosity
from psdb_server.diagnostics.findings import Finding
from psdb_server.diagnostics.slow_log import SlowLog
from psdb_server.dispatch import replies
from psdb_server.dispatch.operations import Operation, Operations
from psdb_server.execution.scripting import Scripts
from psdb_server.failpoints.registry import FailPoints
from psdb_server.optimizations import Optimizations
from psdb_server.parameters import COMPONENTS, LOG_LEVEL, Parameters, settings_at_start
from psdb_server.query_contexts import QueryContexts
from psdb_server.sessions.cursors import Cursor, Cursors
from psdb_server.sessions.logical import LogicalSessions
from psdb_wire.identity import Identity
from psdb_wire.rate_limit import RateLimit
from psdb_wire.server import Server
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

REAPER_SECONDS: Final = 30.0
_MODES: Final = {"clusterAuthMode": "membership", "tlsMode": "mode"}
"""The server parameters that mirror a field of `psdb_world.network.tls.TlsOptions`."""


def _security_modes(world: World) -> Document:
    """Return the initial values of `tlsMode` and `clusterAuthMode`."""
    if world.tls is not None:
        return {name: getattr(world.tls.options, option) for name, option in _MODES.items()}
    return {"clusterAuthMode": "keyFile"} if world.cluster_keys else {}


class NodeBase:
    """The state and behavior common to a router and a replica-set member.

    Attributes:
        world: The ports for clock, randomness, disk, network and logging.
        log: The logger of the COMMAND component.
        clock: The hybrid logical clock behind `$clusterTime`.
        options: The parsed command line, as `getCmdLineOpts` reports it.
        enforces_auth: Clients must authenticate and be authorized (`--auth`).
        proofs: Signs and verifies cluster times.
        request_stop: Stops the process. None if the node is embedded in another program.
        rotate_log: Starts a new log file. None if the node is embedded.
        next_rejection_log: The earliest time to log another failed server authentication.
        failed_import: Why a request could not import a module, if one could not.
        services: The background tasks that end as soon as the node stops serving.

    """

    role = "mongod"
    accounts: Accounts

    def __init__(self, world: World, options: Document) -> None:
        self.world = world
        self.log = world.log.bind(component="COMMAND")
        self.options = options
        self.parameters = Parameters(settings_at_start(options))
        self.parameters.on_change = self.parameter_changed
        self.clock = HybridClock(world.clock, self.parameters["maxAcceptableLogicalClockDriftSecs"])
        self.clock.advance(
            1 << 32
        )  # not the null time, nor one from a wall clock that may be wrong
        self.optimizations = Optimizations(self.parameters.values, self.parameters.version)
        self.parameters.values |= _security_modes(world)
        verbosity.apply(self.parameters[COMPONENTS], world.log)
        self.operations = Operations(world.clock, self.optimizations)
        self.contexts = QueryContexts(
            world.random,
            self.scripts,
            self._now,
            self._tick,
            self.parameters,
            self.optimizations,
            self.role == "mongos",
            world.scan_report,
        )
        self.cursors = Cursors(world, self.parameters.values)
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
        slow_ms = profiling.get("slowOpThresholdMs", self.parameters.slow_ms)
        sample_rate = profiling.get("slowOpSampleRate", 1.0)
        self.slow_log = SlowLog(world, slow_ms, sample_rate, self.slow_fields)
        self.request_stop: Callable[[], None] | None = None
        self.rotate_log: Callable[[], None] | None = None
        self.before_change: Callable[[Name], None] | None = None
        """Receives the user of each authorized request that changes files. It may refuse that."""
        self.stopping = False
        self.failed_import = ""
        security: Document = options.get("security", {})
        self.enforces_auth: bool = security.get("authorization") == "enabled"
        self.localhost_exception = LocalhostException(self.parameters)
        self.proofs = TimeProofs(world)
        self._login_secret = b""
        self.next_rejection_log = 0.0
        self.held_grants = HeldGrants()
        self.services = BackgroundTasks(world)

    # -- lifecycle --------------------------------------------------------------------------

    async def start(self) -> None:
        """Start the background tasks."""
        self.services.supervise("Reaper", self._reap)

    async def stop(self) -> None:
        """Stop serving: interrupt operations, wake awaitable `hello` calls and cancel tasks."""
        self.stopping = True
        self.operations.kill_all(
            MongoError(Code.INTERRUPTED_AT_SHUTDOWN, "interrupted at shutdown")
        )
        self.topology_has_changed()
        if self.server is not None:
            await self.server.close()
        await self.services.stop()

    @property
    def login_secret(self) -> bytes:
        """The key from which the stable SCRAM salts of unknown users are derived."""
        if not self._login_secret:
            self._login_secret = self.world.secrets(32)
        return self._login_secret

    def scripts(self) -> Scripts | None:
        """Return a script engine for one operation, or None with `--noscripting`."""
        host = self.world.scripts
        if host is None or not self.options.get("security", {}).get("javascriptEnabled", True):
            return None
        return Scripts(host)

    async def _reap(self) -> None:
        """Call `reap` periodically. A failure is logged and does not end the loop."""
        log = self.log.bind(component="CONTROL")
        while True:
            await asyncio.sleep(REAPER_SECONDS)
            try:
                await self.reap()
            except MongoError as error:
                log.warning(20710, "Reaping failed", error=str(error))

    async def reap(self) -> None:
        """Expire idle cursors and sessions."""
        await self.cursors.expire(self.parameters["cursorTimeoutMillis"] / 1000)
        self.held_grants.forget_closed_cursors(self.session_of)
        for lsid in self.sessions.expired(self.parameters.session_seconds):
            await self.end_session(lsid)

    def end_transaction(self, lsid: SessionId) -> None:
        """Abort a session's open transaction, if the server role has transactions."""

    async def end_session(self, lsid: SessionId) -> None:
        """Unregister a session and release its resources."""
        self.sessions.end(lsid)
        self.held_grants.forget_session(lsid)
        await self.cursors.kill_session(lsid)

    # -- hooks that a server role may override ----------------------------------------------

    @property
    def cluster_id(self) -> ObjectId | None:
        """The id of this server's sharded cluster, if it has stored one."""
        return None

    def findings(self) -> list[Finding]:
        """Return the problems that this server knows of, without contacting any other."""
        return []

    def server_identity(self) -> Identity:
        """Return the names by which other servers recognize this one."""
        return Identity()

    async def close_cursor(self, cursor_id: int, body: Document) -> None:  # noqa: ARG002
        """Close an exhaust cursor whose client disconnected. `body` is its `getMore`."""
        await self.cursors.kill(cursor_id)

    def is_change_stream(self, cursor_id: int) -> bool:  # noqa: ARG002
        """Return whether a router's cursor is a change stream, for errors outside its handler."""
        return False

    def cursor_fields(self, cursor: Cursor) -> Document:  # noqa: ARG002
        """Return an idle cursor's plan details for `currentOp`."""
        return {}

    def slow_fields(self, op: Operation) -> Document:  # noqa: ARG002
        """Return an operation's plan details for the slow-query log and `currentOp`."""
        return {}

    async def parameter(self, name: str) -> Any:
        """Return a parameter's value for `getParameter`."""
        return self.parameters[name]

    def parameter_changed(self, name: str) -> None:
        """Apply a changed parameter whose value is cached or copied elsewhere."""
        if name in (LOG_LEVEL, COMPONENTS):
            verbosity.apply(self.parameters[COMPONENTS], self.world.log)
            self.slow_log.logs_all = self.log.wants(1)
        if name == "quiet" and self.server is not None:
            self.server.quiet = self.parameters[name]
        if name in _MODES and self.world.tls is not None:
            self.world.tls.change(**{_MODES[name]: self.parameters[name]})

    async def before_shutdown(self, *, force: bool, timeout_seconds: int) -> None:
        """Prepare for the `shutdown` command, for example by stepping down. Raises to refuse."""

    def pool_rows(self) -> dict[str, Document]:
        """Return the `connPoolStats` counters, by remote address."""
        return {}

    def replica_set_rows(self) -> Document:
        """Return the replica sets that this server monitors, for `connPoolStats`."""
        return {}

    def drop_pooled(self, hosts: list[str]) -> None:
        """Close the connections to these addresses."""

    def session_of(self, cursor_id: int) -> SessionId | None:
        """Return the session that owns a cursor, or None."""
        cursor = self.cursors.open.get(cursor_id)
        return None if cursor is None else cursor.lsid

    def idle_session_rows(self) -> list[Document]:
        """Return the `$currentOp` entries of idle sessions that hold resources."""
        return []

    def lock_fields(self) -> Document:
        """Return the `currentOp` fields that report the `fsync` lock."""
        return {}

    def ended(
        self, op: Operation, micros: int, raw: memoryview | None, error: Exception | None
    ) -> None:
        """Record a finished operation in the role's statistics and profiler."""

    def topology_version(self) -> Document:
        """Return the `topologyVersion` (the drivers' "Server Monitoring" specification)."""
        return {"processId": self.process_id, "counter": Int64(self.topology_counter)}

    def topology_has_changed(self) -> None:
        """Advance the topology version and wake awaitable `hello` calls."""
        self.topology_counter += 1
        changed, self.topology_changed = self.topology_changed, asyncio.Event()
        changed.set()

    def describe_role(self, primary: str, _server_name: str = "", /) -> Document:
        """Return the role's `hello` fields for a client that has indicated a host name.

        `primary` is `isWritablePrimary` or `ismaster`.
        """
        return {primary: True}

    @property
    def is_arbiter(self) -> bool:
        return False

    def reported_options(self) -> Document:
        """Return the options for `getCmdLineOpts`."""
        return dict(self.options)

    def status_sections(self) -> Document:
        """Return the role's own sections of `serverStatus`."""
        return {}

    def open_cursors(self) -> Document:
        """Return how many cursors are open, for `serverStatus`."""
        return {"total": Int64(len(self.cursors.open))}

    def cursors_opened(self) -> int:
        """Return how many cursors were ever opened."""
        return self.cursors.total_opened

    def connection_rate_limit(self) -> RateLimit | None:
        """Return the limit on new connections that the server parameters set, if any."""
        parameters, prefix = self.parameters, "ingressConnectionEstablishment"
        if not parameters[f"{prefix}RateLimiterEnabled"]:
            return None
        names = ("RatePerSec", "BurstCapacitySecs", "MaxQueueDepth")
        return RateLimit(*(parameters[prefix + name] for name in names))

    def connection_counts(self) -> Document:
        """Return the `connections` section of `serverStatus`."""
        if self.server is None:
            busy = len({op.connection for op in self.operations.running.values()} - {None})
            return {"current": busy, "available": 0, "totalCreated": busy, "active": busy}
        server = self.server
        limited = 0 if server.rate_limiter is None else server.rate_limiter.rejected
        return {
            "current": server.current,
            "available": server.available,
            "totalCreated": server.total_created,
            "rejected": server.rejected + limited,
            "active": server.active,
            "establishmentRateLimit": {"rejected": Int64(limited)},
        }

    def reply_times(self, op: Operation | None = None) -> bytes:
        """Return `$clusterTime` and `operationTime` for the reply of an operation."""
        now = self.clock.number
        return replies.time_elements(now, self.operation_time(op), self.proofs.prove(now))

    def operation_time(self, op: Operation | None) -> int:
        """Return the time of the latest write that an operation's reply reflects."""
        return self.clock.number if op is None or op.write_time is None else op.write_time

    def check_database(self, name: str) -> None:
        """Raise InvalidNamespace (73) for an invalid database name."""
        check_database_name(name)

    def _now(self) -> Moment:
        return DatetimeMS(self.world.application_ms()), self.clock.now

    def _tick(self) -> Timestamp:
        return self.clock.tick()  # a subclass may replace the clock after `contexts` is built
