"""The operators of the operations scenario, who send commands and note what these promise."""

from __future__ import annotations

import asyncio
from collections import Counter

from bson.datetime_ms import DatetimeMS

from psdb_base.errors import MongoError
from sim.client import ConnectionLost
from sim.operations.clients import Application
from sim.operations.commands import DB, ZONES, Generator, Order, document
from sim.operations.model import Change
from sim.replica_client import UNKNOWN as LOST
from sim.workloads.workload import expect

NO_ANSWER = LOST | {6, 50, 89, 91, 133, 202, 262}
"""The errors after which a command may have taken effect. Any other is a refusal."""
REPEATED = ("createIndexes", "drop", "renameCollection", "shardCollection")
"""An operator repeats these until they are answered, as the manual says."""


class Operator(Application):
    """Administers the lasting collections. `done` counts its successful commands."""

    def __init__(self, trial, name):
        super().__init__(trial, name)
        self.done = Counter()
        self.generator = Generator(
            self.rng, trial.collections, trial.shards, trial.present_host_of, trial.CHUNK_SIZES
        )
        self.generator.specialize()

    async def step(self):
        if self.rng.random() < 0.05:
            await self.outlive_a_lifetime()
        else:
            await self.send(self.generator.draw())

    async def send(self, order):
        """Return the reply to a command, or None if it was refused. Raises ConnectionLost."""
        catalog, removal = self.trial.catalog, _removal(order)
        self.was_repeated = False
        with catalog.running([*(order.effects | removal), *order.overwrites]):
            while True:
                try:
                    reply = await self._ask(order)
                    break
                except ConnectionLost:
                    catalog.may_set(order.effects)
                    catalog.may_set(removal | dict.fromkeys(order.overwrites))
                    self.was_repeated = True
                    if order.name not in REPEATED:
                        raise
                    await asyncio.sleep(0.5)
            if reply is not None:
                self.done[order.name] += 1
                catalog.set(removal if reply.get("state") == "completed" else order.effects)
                catalog.unset_overlapped(order.overwrites)
        return reply

    async def _ask(self, order):
        self.trial.note(f"{self.name} sends {order.command}")
        try:
            reply = await self.client.inner.command(order.db, order.command)
            for row in reply.get("writeErrors", ()):
                raise MongoError(row["code"], row["errmsg"])
        except MongoError as error:
            self.trial.note(f"{self.name} gets {error!r}")
            # A router repeats a command after a failover, and the shard may be gone by then.
            if error.code in NO_ANSWER or (order.name, error.code) == ("removeShard", 70):
                raise ConnectionLost(str(error.code)) from error
            return None
        self.trial.note(f"{self.name} gets ok {reply.get('state', '')}")
        return reply

    async def outlive_a_lifetime(self):
        """Drop a TTL index after a few commands, and insert a document that it would delete."""
        self.number += 1
        name, path = self.rng.choice(self.trial.collections), f"{self.name}t{self.number}"
        register = "index", f"{DB}.{name}", path
        spec = {"key": {path: 1}, "name": path, "expireAfterSeconds": 1}
        await self.send(Order({"createIndexes": name, "indexes": [spec]}, {register: 1}, DB))
        for _ in range(self.rng.randrange(4)):
            await self.send(self.generator.move(name, f"{DB}.{name}"))
        await self.send(Order({"dropIndexes": name, "index": path}, {register: None}, DB))
        if self.trial.catalog.possible(register) == [None]:
            await self.insert(name, document(self.rng, path) | {path: DatetimeMS(0)})


def _removal(order):
    """Return the effects of a `removeShard` that completes."""
    if order.name != "removeShard":
        return {}
    shard = order.command["removeShard"]
    zones = {("zone", shard, zone): False for zone in ZONES}
    return {("shard", shard): False, ("draining", shard): False, **zones}


class Tenant(Operator):
    """Creates, shards, fills, moves, renames and drops collections that only it uses.

    A name is used again unless a command without an answer may still act on it.

    Attributes:
        names: The names of its current collections.
    """

    def __init__(self, trial, name):
        super().__init__(trial, name)
        self.names = []
        self._free = []
        self._indexer = Operator(trial, "indexer")

    def _unused_name(self):
        self.number += 1
        return self._free.pop() if self._free else f"{self.name}{self.number}"

    async def step(self):
        roll, name = self.rng.random(), self.rng.choice([*self.names, None])
        if name is None:
            if len(self.names) < 2:
                await self._create()
        elif self.rng.random() < 0.4:
            await self._race(name, 0.3 + 0.7 * roll)
        else:
            await self._change(name, roll)

    async def _race(self, name, roll):
        """Build an index while the collection is moved, renamed or dropped."""
        self.number += 1
        path, before = f"race{self.number}", set(self.names)
        spec = {"key": {path: 1}, "name": path}
        if self.rng.random() < 0.3:  # only a shard with two documents of one key refuses it
            spec["key"] = {"k": 1, path: 1}
            spec |= {"unique": True, "partialFilterExpression": {"twin": True}}

        async def build():
            await asyncio.sleep(self.rng.random() ** 3 / 5)
            return await self._indexer.send(
                Order({"createIndexes": name, "indexes": [spec]}, db=DB)
            )

        building, terms = asyncio.ensure_future(build()), self.trial.terms()
        try:
            await asyncio.sleep(self.rng.random() ** 3 / 10)
            await self._change(name, roll)
        finally:
            reply = await building
            self._free = [one for one in self._free if one != name]  # the build may have created it
        if not self._indexer.was_repeated and terms == self.trial.terms():
            names = [name, *set(self.names) - before]
            having = [one for one in names if await self._has_index(one, path)]
            is_dropped = roll >= 0.85
            counts = (0, 1) if reply is None or is_dropped else (1,)
            expect(len(having) in counts, f"{path} is on {having} after {reply}")

    async def _has_index(self, name, path):
        try:
            reply = await self.client.command(DB, {"listIndexes": name})
        except MongoError as error:
            if error.code != 26:
                raise
            return False
        return any(row["name"] == path for row in reply["cursor"]["firstBatch"])

    async def _change(self, name, roll):
        if roll < 0.3:
            self.number += 1
            await self.insert(name, document(self.rng, f"{self.name}-{self.number}"))
        elif roll < 0.55:
            await self.send(self.generator.move(name, f"{DB}.{name}"))
        elif roll < 0.65:
            verb = self.rng.choice(["moveCollection", "unshardCollection"])
            await self.send(Order({verb: f"{DB}.{name}", "toShard": self.generator.shard()}))
        elif roll < 0.85:
            await self._rename(name, self._unused_name())
        elif await self.send(Order({"drop": name}, db=DB)) is not None:
            self._forget(name)
        else:
            expect(not self.was_repeated or await self._exists(name) or self._forget(name), name)

    async def _create(self):
        name = self._unused_name()
        self.names.append(name)
        if self.rng.random() < 0.7:
            await self.send(Order({"shardCollection": f"{DB}.{name}", "key": {"k": 1}}))
        for identifier in ("first", "second"):
            await self.insert(name, document(self.rng, identifier) | {"k": 1, "twin": True})
        await self.send(
            Order(
                {"moveRange": f"{DB}.{name}", "min": {"k": 50}, "toShard": self.generator.shard()}
            )
        )

    async def _rename(self, name, to):
        reply = await self.send(Order({"renameCollection": f"{DB}.{name}", "to": f"{DB}.{to}"}))
        was_repeated = self.was_repeated
        if reply is not None or await self._exists(to):
            self.data.collections[to] = self.data.collections[name]
            self.names.append(to)
            self.was_repeated = was_repeated or reply is None
            self._forget(name, to)

    async def _exists(self, name):
        return bool(await self.trial.read_all(self.client, name, DB))

    def _forget(self, name, renamed_to=None):
        rows = self.data.collections[name]
        moved = {(renamed_to, key): row for key, row in rows.items() if renamed_to}
        after, self.seen = self.seen, self.client.inner.cluster_time
        self.data.history.append(
            Change(after, self.seen, {(name, key): None for key in rows} | moved)
        )
        self.data.collections[name] = {}
        self.names.remove(name)
        if not self.was_repeated:
            self._free.append(name)
        return True
