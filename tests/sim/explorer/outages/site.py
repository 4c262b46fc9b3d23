"""A cluster of which a part can fail, with or without authentication."""

from __future__ import annotations

import asyncio
import random
from types import SimpleNamespace

from psdb_server.auth import client_login
from psdb_wire.handshake import member_handshake
from sim.client import SimClient
from sim.explorer.cases import CURRENT
from sim.explorer.dataset import MAIN, OTHER, SECOND_DB, A, B, C, initial_steps, move, shard, split
from sim.explorer.deployments import PORT, Cluster
from sim.explorer.steps import DB, Step, placement

THIRD_DB = "third"
"""A database on `C`."""
LOWEST, FAR = -1000, 1000
"""No document has these shard keys."""
PLACEMENTS = {
    "unsharded": {},
    "split": {MAIN: {LOWEST: A, 16: B}, OTHER: {LOWEST: A, 16: B}},
    "away": {MAIN: {LOWEST: B}, OTHER: {LOWEST: B}},
    "mostly-away": {MAIN: {LOWEST: B}, OTHER: {LOWEST: B, FAR: A}},
}
"""For each sharded collection, the owner of the chunk that begins at each key."""
OUTAGES = "stopped", "minority", "hung"
"""All members of a set are down, or two of its three, or its primary's process is suspended."""
SECURITY = OPEN, SECURED = "open", "secured"
CACHES = WARM, EXPIRED, EMPTY = "warm", "expired", "empty"
USER_SECONDS = 35
"""Longer than a router caches a user."""
_LOGIN = {"user": "application", "pwd": "password"}


class GreetingClient(SimClient):
    """A client that runs a handshake, such as a login, on each of its connections."""

    greeting = None

    async def _connected(self):
        previous, wire = self._wire, await super()._connected()
        if wire is not previous:
            exchange, reply = self.greeting(), None
            try:
                while True:
                    wire.transport.write(exchange.send(reply))
                    wire.reply = asyncio.get_running_loop().create_future()
                    reply = await wire.reply
            except StopIteration:
                pass
            except BaseException:
                self.abort()
                raise
        return wire


class Site(Cluster):
    """Each set has three members."""

    def __init__(self, layout, security):
        self._has_user = False
        self._secrets = random.Random(1).randbytes
        if security == SECURED:
            self.keys = (b"the key of this cluster",)
            self.options = {"security": {"authorization": "enabled"}}
        super().__init__(layout, 3)

    def connect(self, name, machine):
        if not self.keys:
            return super().connect(name, machine)
        client = GreetingClient(
            self.fabric.network(name), (machine, PORT), name, timeout_seconds=600
        )
        if self._has_user:
            host = client_login.client_host(machine, _LOGIN)
            client.greeting = client_login.parse(host, self._secrets)[1]
        else:  # no simulated client is on localhost, so the founder uses the servers' key
            client.greeting = member_handshake(
                SimpleNamespace(
                    secrets=self._secrets, cluster_keys=self.keys, tls=None, process_id=None
                )
            )
        return client

    async def _load(self, layout):
        if self.keys:
            user = {"createUser": _LOGIN["user"], "pwd": _LOGIN["pwd"], "roles": ["root"]}
            await self.operator.call(Step(user | {"mechanisms": ["SCRAM-SHA-256"]}, "admin"))
            self._has_user = True
            self.operator = self.driver("operator", CURRENT)
        steps = [*initial_steps("none"), placement(enableSharding=THIRD_DB, primaryShard=C)]
        for name, chunks in PLACEMENTS[layout].items():
            steps += [shard(name), *(split(name, key) for key in chunks if key != LOWEST)]
            steps += [move(name, key, to, _waitForDelete=True) for key, to in chunks.items()]
        for db in (THIRD_DB, SECOND_DB, DB):
            steps.append(Step({"insert": "notes", "documents": [{}]}, db))
        for step in steps:
            await self.operator.call(step)

    def fail(self, name, outage):
        """Begin an outage of a set, and return a coroutine function that ends it."""
        primary = self.primary(name)
        others = [node for node in self.sets[name] if node is not primary]
        down = {"stopped": [primary, *others], "minority": [primary, others[0]], "hung": []}[outage]
        for node in down:
            node.cut_power(keeps_cache=True)
        if not down:
            self.loop.pause(primary.owner)

        async def restore():
            if not down:
                self.loop.resume(primary.owner)
            await asyncio.gather(*(node.start() for node in down))

        return restore

    async def age_cache(self, router, cache):
        if cache == EXPIRED:
            await asyncio.sleep(USER_SECONDS)
        elif cache == EMPTY:
            self.routers[router].cut_power()
            await self.routers[router].start()
