"""A simulated cluster with authentication, for scripts that stop some of its servers."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.auth.client_login import _log_in
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_wire.frames import build_op_msg, parse
from sim import loop as sim_loop
from sim.client import SimClient
from sim.cluster import SimNode
from sim.network import Conditions, Fabric
from sim.world import SimMachine

PORT = 27017
SIZES = {"config": 3, "a": 1, "b": 1, "c": 1}
READ_WRITE = {"role": "readWrite", "db": "shop"}


class Cluster:
    """Two routers, and the user `app`.

    The primary shard of `shop` is `b`. Its collection `items` is sharded by `k`, with the keys
    below 100 on `a`, those below 200 on `b`, and the others on `c`.

    Attributes:
        admin: A client of the second router, which runs without authentication.
    """

    def __init__(self):
        self.loop = sim_loop.SimLoop(1)
        self.fabric = Fabric(self.loop, 1, Conditions(delay_seconds=0.0002, split=0.0))
        self.sets = {
            name: [self._member(name, number) for number in range(size)]
            for name, size in SIZES.items()
        }
        self.router = self._router("router", {"authorization": "enabled"})
        self.other_router = self._router("other", {})
        self.admin = self.connect(self.other_router)

    def _node(self, name, make):
        machine = SimMachine(self.loop, self.fabric, name, 1)
        machine.keys = (b"the key of this cluster",)
        return SimNode(machine, PORT, make)

    def _member(self, name, number):
        options = {"replication": {"replSetName": name}}
        options["setParameter"] = {"enableTestCommands": True}

        def make(world):
            if name == "config":
                return ConfigServer(world, options, "/data")
            return Member(world, MEMBER_COMMANDS, options, "/data")

        return self._node(f"{name}{number}", make)

    def _router(self, name, security):
        def make(world):
            def connect(host):
                return connect_over_network(world, host)

            options = {"sharding": {"configDB": self._host("config")}, "security": security}
            return Router(world, ROUTER_COMMANDS, options, connect(self._host("config")), connect)

        return self._node(name, make)

    def _host(self, name):
        return f"{name}/{','.join(f'{node.name}:{PORT}' for node in self.sets[name])}"

    def connect(self, node):
        return SimClient(self.fabric.network("client"), (node.name, PORT), 1, timeout_seconds=600)

    async def log_in(self, user="app"):
        """Return a new, authenticated client of the first router."""
        client, exchange = self.connect(self.router), _log_in({"user": user, "pwd": "pw"}, b"abc")
        reply = None
        while True:
            try:
                body = decode(parse(exchange.send(reply)).body)
            except StopIteration:
                return client
            reply = build_op_msg(1, 1, await client.reply_to(body["$db"], body))

    async def restart_router(self):
        self.router.cut_power()
        await self.router.start()

    def config_servers(self):
        """Return the config servers, the primary first."""
        return sorted(self.sets["config"], key=lambda node: not node.member.replica_set.is_primary)

    def stop_two_config_servers(self):
        for node in self.config_servers()[:2]:
            node.cut_power()

    def count_commands(self):
        """Return a counter of the commands that the first router sends to the config servers."""
        channel, counts = self.router.node.routing.config.channel, Counter()
        send = channel.command

        def command(db, body):
            counts[next(iter(body))] += 1
            return send(db, body)

        channel.command = command
        return counts

    async def timed(self, work):
        """Return how long some work takes."""
        start = self.loop.time()
        await work
        return self.loop.time() - start

    async def start(self):
        for name, nodes in self.sets.items():
            for node in nodes:
                await node.start()
            members = [{"_id": n, "host": f"{node.name}:{PORT}"} for n, node in enumerate(nodes)]
            config = {"_id": name, "members": members}
            await self.connect(nodes[0]).command("admin", {"replSetInitiate": config})
        await self.other_router.start()
        commands = [
            *({"addShard": self._host(name), "name": name} for name in "abc"),
            {"balancerStop": 1},
            {"enableSharding": "shop", "primaryShard": "b"},
            {"shardCollection": "shop.items", "key": {"k": 1}},
            *({"split": "shop.items", "middle": {"k": key}} for key in (100, 200)),
            {"moveChunk": "shop.items", "find": {"k": 0}, "to": "a"},
            {"moveChunk": "shop.items", "find": {"k": 200}, "to": "c"},
            {"createUser": "root", "pwd": "pw", "roles": ["root"]},
            {"createUser": "app", "pwd": "pw", "roles": [READ_WRITE]},
        ]
        for command in commands:
            await self.admin.command("admin", command)
        for name, keys in (("items", (0, 100, 200)), ("orders", (100, 200))):
            documents = [{"_id": key, "k": key} for key in keys]
            await self.admin.command("shop", {"insert": name, "documents": documents})
        await self.router.start()
        await asyncio.sleep(3)  # until all members vote


def scripted(script):
    """Turn a coroutine function of a started `Cluster` into a test."""

    async def main(cluster):
        await cluster.start()
        await script(cluster)

    def test():
        cluster = Cluster()
        sim_loop.run(cluster.loop, main(cluster))

    return test


async def error_of(work):
    with pytest.raises(MongoError) as raised:
        await work
    return raised.value
