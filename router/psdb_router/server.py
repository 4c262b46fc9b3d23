"""The router, PSDB's mongos: builds its components and connects them to `Node`.

The command handlers in `psdb_router.commands` reach the components through `Request[Router]`. No
component refers back to the router.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_router import pipelines
from psdb_router.accounts import RoutedAccounts
from psdb_router.catalog import reachability
from psdb_router.catalog.attempts import note_confirmed
from psdb_router.catalog.cluster_time import ClusterTimeFetcher
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.catalog.targeting import exact_key
from psdb_router.config_servers import ConfigServers
from psdb_router.cursors import CursorDirectory, CursorOwners
from psdb_router.fast_path.selection import FastPathSelector
from psdb_router.fast_path.transactions import TransactionFastPath
from psdb_router.foreign.database import ForeignDatabase
from psdb_router.forwarder import Forwarder
from psdb_router.heartbeat import Heartbeat
from psdb_router.housekeeping import Housekeeping
from psdb_router.middleware import is_statement, run_in_transaction
from psdb_router.pins import Pins
from psdb_router.query_sampler import QuerySampler
from psdb_router.session_refresh import SessionRefresher
from psdb_router.targeting_metrics import TargetingMetrics
from psdb_router.transactions.history import ShardHistory
from psdb_router.transactions.sessions import RoutedTransactions
from psdb_router.writes.document_moves import DocumentMover
from psdb_router.writes.keyless_writes import KeylessWriter
from psdb_router.writes.sharded_writes import ShardedWriter
from psdb_server.auth.accounts import Name
from psdb_server.diagnostics.findings import Finding
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.middleware import Admission, Middleware, MiddlewareStack
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_server.node import Node
from psdb_server.node_base import NodeBase
from psdb_server.node_findings import of_server
from psdb_server.peers.pools import pool_counts
from psdb_server.peers.replica_set import ReplicaSetShard
from psdb_server.peers.shards import CONFIG_IN_PROCESS, Shard
from psdb_wire.connection import Connection, Stream
from psdb_wire.connectors import statistics_of
from psdb_wire.frames import Message
from psdb_world.hybrid_clock import HybridClock, ValueClock
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_router.passthrough import Passthrough
    from psdb_router.pipelines.execution import RouterPorts

_CATALOG_RETRY_SECONDS: Final = 0.5


class Router(Node):
    """A router in front of the shards of one cluster.

    Args:
        table: The commands to serve: `psdb_router.commands.table.ROUTER_COMMANDS`.
        options: The parsed command line.
        config: The channel to the config server.
        connect: Opens a channel to a shard, given its `host` string.
        clock: The cluster clock, if it is shared with other nodes in this process.
    """

    role = "mongos"
    routing_table = RoutingTable

    def __init__(
        self,
        world: World,
        table: CommandTable,
        options: Document,
        config: Shard,
        connect: Callable[[str], Shard],
        clock: HybridClock | None = None,
    ) -> None:
        super().__init__(world, table, options)
        self._value_clock = clock or ValueClock(world.clock, self.clock)
        self.clock = clock = clock or self.clock
        catalog = ConfigServers(world, config)
        self.routing = routing = self.routing_table(catalog, connect, self._foreign_database, clock)
        self.accounts: RoutedAccounts = RoutedAccounts(
            catalog, world.clock, self.parameters, self.proofs
        )
        self.local_members: Sequence[NodeBase] = ()  # those in this process, which have no port
        self.owners = CursorOwners(world.clock)
        self.forwarder = Forwarder(routing, self.owners)
        history = ShardHistory(routing, world.clock, clock)
        self.housekeeping = housekeeping = Housekeeping(self.services)
        self.transactions = RoutedTransactions(routing, clock, history, self.services, housekeeping)
        self.writer = ShardedWriter(
            routing,
            KeylessWriter(routing, world.random, self._value_clock),
            DocumentMover(routing, clock, world.random, self.transactions),
        )
        self.sampler = QuerySampler(world, catalog)
        self.heartbeat = Heartbeat(
            world, routing, self.sampler, lambda: self.host, self.parameters.version
        )
        self._all_cursors = CursorDirectory(self.cursors, self.owners, housekeeping)
        self._refresher = SessionRefresher(
            world.clock, routing, self.sessions, self._all_cursors, housekeeping
        )
        self._pins = Pins(self._all_cursors, self.transactions, self.services)
        self.targeting = TargetingMetrics()
        self._fast_paths = FastPathSelector(
            routing, TransactionFastPath(self.transactions), self.targeting
        )
        in_transaction = partial(run_in_transaction, self.transactions, self._pins)
        fetcher = ClusterTimeFetcher(routing, clock, self.services)
        admissions = (Admission("read time", fetcher.admit),) if self.enforces_auth else ()
        self.compose(
            MiddlewareStack(admissions),
            MiddlewareStack(admissions, (Middleware("transaction", in_transaction, is_statement),)),
        )

    # -- components built on demand, whose modules are imported on first use -----------------------

    def pipeline_ports(self, passthrough: Passthrough) -> RouterPorts:
        """Build the ports of a pipeline that runs on the router."""
        memory_bytes = self.parameters["internalQueryMaxBlockingSortMemoryUsageBytes"]
        return pipelines.execution.RouterPorts(
            passthrough, self.routing, self.writer, self.world, memory_bytes
        )

    def _foreign_database(self, row: Document, engine: Document, channel: Shard) -> Shard:
        return ForeignDatabase(
            row,
            engine,
            channel,
            world=self.world,
            config=self.routing.config,
            reply_times=self.reply_times,
        )

    # -- hooks of `Node` ---------------------------------------------------------------------------

    async def start(self) -> None:
        await super().start()
        self.services.supervise("RouterHeartbeat", self.heartbeat.run)
        if self.proofs.needs_stored_key:
            self.services.keep(self.accounts.load_time_key())
        if self.enforces_auth:
            renew = partial(self.accounts.keep_current, self._logged_in, self.services)
            self.services.supervise("UserCacheRenewer", renew)

    def _logged_in(self) -> list[Name]:
        connections = [] if self.server is None else self.server.connections
        return [one.account.name for one in connections if one.account is not None]

    async def wait_for_catalog(self) -> None:
        """Return once a config server has answered, even a secondary or one without shards."""
        log, reported = self.log.bind(component="SHARDING"), None
        while True:
            try:
                return await self.routing.refresh_shards()
            except MongoError as error:
                if str(error) != reported:
                    reported = str(error)
                    log.warning(7100091, "Cannot reach a config server", error=reported)
            await asyncio.sleep(_CATALOG_RETRY_SECONDS)

    async def stop(self) -> None:
        await super().stop()
        await self._pins.drain()
        await self.routing.close()

    async def reap(self) -> None:
        await super().reap()
        self.owners.expire(self.sessions.last_use)
        await self._refresher.refresh_if_due(self.parameters["logicalSessionRefreshMillis"])

    def expected_shard(self, namespace: str, selector: Callable[[], Document], /) -> str:
        db, _, name = namespace.partition(".")
        if (placement := self.routing.known(db, name)) is None:
            return ""
        if isinstance(placement, ShardTarget):
            return placement.shard
        key = exact_key(placement.pattern, selector(), None)
        return "" if key is None else placement.shard_of(key)

    def fail_statement(self, lsid: SessionId, cause: MongoError, /) -> None:
        if (transaction := self.transactions.latest.get(lsid)) is not None:
            self.transactions.interrupt(transaction, cause)

    async def end_session(self, lsid: SessionId) -> None:
        self.transactions.forget(lsid)
        await super().end_session(lsid)

    def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> Coroutine[Any, Any, bytes | Stream | None]:
        # Not a coroutine itself, so that other connections do not pay for an extra frame.
        if connection.is_balanced:
            return self._answer_and_pin(connection, message, body)
        return super().answer(connection, message, body)

    async def _answer_and_pin(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        answer = await super().answer(connection, message, body)
        if type(answer) is bytes:
            self._pins.pin_cursor(connection, answer)
        return answer

    def open_fast_path(
        self, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> FastPath | None:
        if template.name == "ping":
            return super().open_fast_path(template, routed)
        return self._fast_paths.select(template)

    @property
    def watches_requests(self) -> bool:
        return bool(self.sampler.analyzers)

    async def parameter(self, name: str) -> Any:
        """Return a parameter; the config server holds the feature compatibility version."""
        config = self.routing.config
        if name == "featureCompatibilityVersion" and not config.channel.lacks_primary():
            return (await config.from_any_member("admin", {"getParameter": 1, name: 1})).reply[name]
        return await super().parameter(name)

    async def run_ddl(self, command: Document) -> Document:
        """Run a catalog change on the config server, so that `operationTime` follows its events."""
        note_confirmed()
        return await self.routing.config.from_primary("admin", command)

    def _tick(self) -> Timestamp:
        return self._value_clock.tick()

    def check_database(self, name: str) -> None:
        """Reject `local` as well, because every member has its own."""
        if name == "local":
            raise MongoError(Code.ILLEGAL_OPERATION, "Can't use 'local' database through mongos")
        super().check_database(name)

    def describe_role(self, primary: str, _server_name: str = "", /) -> Document:
        """Return the `hello` fields by which drivers recognize a mongos."""
        return {primary: True, "msg": "isdbgrid"}

    def open_cursors(self) -> Document:
        return self._all_cursors.open_counts()

    def cursors_opened(self) -> int:
        return self.cursors.total_opened + self.owners.total

    def session_of(self, cursor_id: int) -> SessionId | None:
        return self.owners.session_of(cursor_id) or super().session_of(cursor_id)

    def is_change_stream(self, cursor_id: int) -> bool:
        merged = self.cursors.open.get(cursor_id)
        return self.owners.is_change_stream(cursor_id) or (merged is not None and merged.await_data)

    async def close_cursor(self, cursor_id: int, body: Document) -> None:
        await self._all_cursors.close(cursor_id, body["$db"], body["collection"])

    def pool_rows(self) -> dict[str, Document]:
        return pool_counts(self.routing.pools())

    def replica_set_rows(self) -> Document:
        return statistics_of(self.routing.channels())

    def findings(self) -> list[Finding]:
        return [
            *reachability.findings(self.routing, self.world.network),
            *of_server(self, self.host),
            *(one.served_by(self.host) for node in self.local_members for one in node.findings()),
        ]

    def status_sections(self) -> Document:
        busy = {op.lsid for op in self.operations.running.values()}
        return {
            "sharding": {"configsvrConnectionString": self.config_host},
            "shardingStatistics": {"numHostsTargeted": self.targeting.describe()},
            "transactions": self.transactions.describe(busy),
        }

    @property
    def config_host(self) -> str:
        """The current connection string of the config servers."""
        channel = self.routing.config.channel
        if isinstance(channel, ReplicaSetShard):
            # Without a primary, the monitored members are more recent than those of `--configdb`.
            return channel.follow() or f"{channel.view.name}/{','.join(channel.view.addresses)}"
        return self.options.get("sharding", {}).get("configDB") or CONFIG_IN_PROCESS

    def drop_pooled(self, hosts: list[str]) -> None:
        for pool in self.routing.pools():
            if pool.address in hosts:
                pool.clear()
