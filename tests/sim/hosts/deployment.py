"""Generated deployments: replica sets and sharded clusters whose members are known by DNS names."""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.auth import client_login
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_store.options import StoreOptions
from psdb_wire.channel import LocalChannel
from sim.client import ConnectionLost, SimClient, statement_errors
from sim.cluster import SimNode
from sim.loop import PowerLost
from sim.replica_client import SetClient
from sim.replicas import set_of
from sim.workloads.member_kinds import DEFAULT_CONCERN
from sim.workloads.replica_scenario import PORT
from sim.workloads.replica_workload import DB
from sim.world import SimMachine

ARBITER = {"arbiterOnly": True}
HIDDEN = {"hidden": True, "priority": 0}
DELAY_SECONDS = 100_000
DELAYED = {"secondaryDelaySecs": DELAY_SECONDS, "priority": 0}
USER = {"user": "root", "pwd": "secret"}
_NO_ROUTE = {
    Code.FAILED_TO_SATISFY_READ_PREFERENCE,
    Code.INCONSISTENT_SHARD_IDENTITY,
    Code.AUTHENTICATION_FAILED,
}


@dataclass
class Shape:
    """A replica set or a cluster.

    Attributes:
        sets: The fields of each member, by the set's name; None for a standalone. A set named
            "config" makes it a sharded cluster.
        key: The cluster key. It also turns on access control.
        short_logs: A member that falls behind soon needs a snapshot.
    """

    sets: dict
    key: bytes = b""
    short_logs: bool = False

    @classmethod
    def draw(cls, rng, *, small=False):
        members = [{}] if small else _draw_members(rng)
        sets = {rng.choice(["rs0", "rs0", "rs1"]): members}
        if rng.random() < 0.3:
            config = [{}] * (1 if small else rng.choice([1, 3]))
            sets |= {"config": config, "second": rng.choice([None, [{}]])}
        has_delay = any("secondaryDelaySecs" in row for row in members)  # a snapshot would end it
        return cls(
            sets, rng.choice([b"", b"", b"one", b"two"]), not has_delay and rng.random() < 0.4
        )


def _draw_members(rng):
    voters = [
        {},
        {},
        *rng.choice([[], [{}], [{}], [{}], [ARBITER], [HIDDEN], [DELAYED], [{}, {}, ARBITER]]),
    ]
    return voters + rng.choice([[], [], [DELAYED | {"votes": 0}], [HIDDEN | {"votes": 0}]])


@dataclass
class Group:
    """A replica set, or a standalone shard. `fields` has each member's, by its machine's name."""

    name: str
    nodes: list = field(default_factory=list)
    fields: dict | None = None

    @property
    def running(self):
        return [node for node in self.nodes if node.node is not None]

    @property
    def primary(self):
        found = [node for node in self.running if node.member.is_primary]
        return max(found, key=lambda node: node.member.engine.writer.term, default=None)

    def having(self, name):
        return [node for node in self.nodes if name in (self.fields or {}).get(node.name, ())]


async def admin(node, command, db="admin"):
    """Run a command on a machine itself, with all privileges."""
    if node.node is None:
        raise PowerLost(node.name)
    return await node.run(LocalChannel(node.node.handle, lambda: 0).command(db, command))


async def force(node, *numbers):
    """Force a member's configuration, or the part of it that has these `_id`s."""
    config = (await admin(node, {"replSetGetConfig": 1}))["config"]
    rows = [row for row in config["members"] if not numbers or row["_id"] in numbers]
    await admin(node, {"replSetReconfig": config | {"members": rows}, "force": True})


class Cluster:
    """The machines of one `Shape`. `router` is None unless it is sharded."""

    def __init__(self, name, shape, fabric, seed):
        self.name, self.shape, self.fabric, self._seed = name, shape, fabric, seed
        self._clients = 0
        self.groups = {name: self._group(name, rows) for name, rows in shape.sets.items()}
        self.nodes = [node for group in self.groups.values() for node in group.nodes]
        self.router = None
        if "config" in self.groups:
            self.router = self._machine("router", self._router)
            self.nodes.append(self.router)

    def host(self, node):
        """Return the address whose DNS record is a machine's at present."""
        records = self.fabric.names.records
        return next(f"{name}:{PORT}" for name in records if records[name] == node.name)

    def node_at(self, host):
        machine = self.fabric.names.records.get(name := host.partition(":")[0], name)
        return next((node for node in self.nodes if node.name == machine), None)

    def connection_string(self, group):
        unlisted = group.having("hidden") + group.having("secondaryDelaySecs")
        hosts = ",".join(self.host(node) for node in group.nodes if node not in unlisted)
        return hosts if group.fields is None else f"{group.name}/{hosts}"

    def client(self):
        """Return an application's client. It uses IP addresses, so that DNS faults spare it."""
        self._clients += 1
        nodes = [self.router] if self.router else self.nodes
        return _Application(self, f"{self.name}-client{self._clients}", nodes)

    async def start(self):
        for node in self.nodes:
            if node is not self.router:
                await node.start()
        await asyncio.gather(*map(self._initiate, self.groups.values()))
        entry = self.router or self.nodes[0]
        if self.router:
            await self.router.start()
        if any(group.fields for group in self.groups.values()):
            await admin(entry, DEFAULT_CONCERN)
        if self.router:
            for group in self.groups.values():
                if group.name != "config":
                    await admin(
                        entry, {"addShard": self.connection_string(group), "name": group.name}
                    )
            await admin(entry, {"shardCollection": f"{DB}.docs", "key": {"_id": "hashed"}})
        if self.shape.key:
            await admin(entry, {"createUser": USER["user"], "pwd": USER["pwd"], "roles": ["root"]})

    async def _initiate(self, group):
        if group.fields is not None:
            rows = [
                {"_id": number, "host": self.host(node), **group.fields[node.name]}
                for number, node in enumerate(group.nodes)
            ]
            await admin(group.nodes[0], {"replSetInitiate": {"_id": group.name, "members": rows}})
        while self.defect(group):
            await asyncio.sleep(0.1)

    def defect(self, group):
        """Return why a set is not whole, or "". In a whole set, all members have caught up."""
        primary = group.primary
        if primary is None or group.running != group.nodes:
            return "no primary" if primary is None else "a member is off"
        if group.fields is None:
            return ""
        config = set_of(primary).config
        for node in group.nodes:
            own, row = set_of(node), config.by_member_id(node.member.engine.member.id)
            if row is None or row.host != self.host(node) or row.is_voter != bool(row.votes):
                return f"{node.name} is configured as {row}"
            if own.state_name not in ("PRIMARY", "SECONDARY", "ARBITER") or own.config != config:
                return f"{node.name} is {own.state_name} with configuration {own.config}"
            if node.member.engine.journal.durable.index < primary.member.engine.commit_index:
                return f"{node.name} does not catch up"
        return "a reconfiguration is running" if set_of(primary).change_in_progress else ""

    def _group(self, name, rows):
        group = Group(name)

        def make(world, options):
            if group.fields is not None:
                options["replication"] = {"replSetName": name}
            if name == "config":
                return ConfigServer(world, options, "/data")
            return Member(world, MEMBER_COMMANDS, options, "/data")

        group.nodes = [self._machine(f"{name}-{n}", make) for n in range(len(rows or [{}]))]
        if rows is not None:
            group.fields = {node.name: row for node, row in zip(group.nodes, rows, strict=True)}
        return group

    def _router(self, world, options):
        host = self.connection_string(self.groups["config"])
        options["sharding"] = {"configDB": host}
        config = connect_over_network(world, host)
        return Router(
            world, ROUTER_COMMANDS, options, config, lambda to: connect_over_network(world, to)
        )

    def _machine(self, name, make):
        machine = SimMachine(self.fabric.loop, self.fabric, f"{self.name}-{name}", self._seed)
        machine.keys = (self.shape.key,) if self.shape.key else ()
        self.fabric.names.records[f"{name}.{self.name}"] = machine.name
        options = {"security": {"authorization": "enabled"}} if self.shape.key else {}
        store = StoreOptions(segment_bytes=4000)
        if self.shape.short_logs:
            store = replace(store, oplog_bytes=20_000, checkpoint_log_bytes=10_000)

        def serve(world):
            return make(replace(world, time_keys=machine.keys), dict(options))

        return SimNode(machine, PORT, serve, store_options=store)


class _LoggedIn(SimClient):
    """A client that logs in with SCRAM on each connection."""

    async def _connected(self):
        before, wire = self._wire, await super()._connected()
        if wire is before:
            return wire
        host = client_login.client_host("", USER)
        exchange, reply = client_login.parse(host, self._random.randbytes)[1](), None
        try:
            with contextlib.suppress(StopIteration):
                while True:
                    wire.transport.write(exchange.send(reply))
                    wire.reply = asyncio.get_running_loop().create_future()
                    reply = await wire.reply
        except MongoError as error:  # an arbiter, or a member that does not have the users yet
            self.abort()
            raise ConnectionLost(error.message) from error
        return wire


class _Application(SetClient):
    """A client that also retries while a router reaches no primary."""

    def __init__(self, cluster, name, nodes):
        seed, hosts = random.Random(name).getrandbits(32), [(node.name, PORT) for node in nodes]
        super().__init__(cluster.fabric, name, hosts, seed, 20.0)
        if cluster.shape.key:
            network = cluster.fabric.network(name)
            self.members = {
                one: _LoggedIn(network, one, seed, timeout_seconds=20.0) for one in hosts
            }

    async def command(self, db, body):
        try:
            reply = await super().command(db, body)
        except MongoError as error:
            if error.code not in _NO_ROUTE:
                raise
        else:
            if _NO_ROUTE.isdisjoint(statement_errors(reply)):
                return reply
        await asyncio.sleep(1)
        raise ConnectionLost("the router reaches no primary")
