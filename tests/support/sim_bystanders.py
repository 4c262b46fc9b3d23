"""A simulated incident, and the clients that it must not affect."""

from __future__ import annotations

import asyncio
import random

from bson.int64 import Int64

from psdb_base.errors import MongoError
from sim.client import statement_errors
from sim.deployment import Deployment

BUDGET = 2_000_000
SECONDS = 8
SLOW_BYTES_PER_SECOND = 50_000


def insert(size, **options):
    return {"insert": "c", "documents": [{"text": "x" * size}], **options}


class Incident:
    """Each cause has a database of its name, and returns the command that its clients send."""

    def __init__(self, loop, seed):
        self.rng, self.is_sharded = random.Random(seed), bool(seed % 2)
        self.cluster = Deployment(loop, seed, sharded=self.is_sharded, members=3)
        self.admin, self.repairs = self.cluster.client("admin"), []
        self.healthy = next(iter(self.cluster.groups.values()))

    async def concern(self, size):
        await self.healthy[2].stop()
        self.repairs.append(self.healthy[2].start)
        return insert(size, writeConcern={"w": 3})

    async def shard(self, size):
        for node in self.cluster.groups["shard1"]:
            await node.stop()
        return insert(size)

    async def lock(self, size):
        fields = {"lsid": self.admin.lsid, "txnNumber": Int64(1), "autocommit": False}
        update = {"update": "c", "updates": [{"q": {}, "u": {"text": "y" * size}}]}
        await self.admin.command("lock", {**update, **fields, "startTransaction": True})

        async def commit():
            await self.admin.command("lock", {**update, **fields})
            await self.admin.command("admin", {"commitTransaction": 1, **fields})

        self.repairs.append(commit)
        return update

    async def upload(self, size):
        return insert(size)

    async def download(self, size):
        await self.admin.command("download", insert(size))
        self.cluster.fabric.bytes_per_second["download"] = SLOW_BYTES_PER_SECOND
        return {"find": "c"}

    async def send(self, cause, command):
        """Return the error codes of one client's request."""
        await asyncio.sleep(self.rng.random())
        client = self.cluster.client(cause)
        if cause == "upload":
            transport = (await client._connected()).transport
            write, loop = transport.write, self.cluster.loop
            transport.write = lambda data: [
                loop.call_later(at / SLOW_BYTES_PER_SECOND, write, data[at : at + 20_000])
                for at in range(0, len(data), 20_000)
            ]
        try:
            return statement_errors(await client.command(cause, command))
        except MongoError as error:
            return [error.code]

    async def play(self):
        cluster, rng = self.cluster, self.rng
        await cluster.start()
        causes = ["concern", "lock", "upload", "download"] + ["shard"] * self.is_sharded
        for db in ("bystander", *causes):
            if self.is_sharded:
                owner = "shard1" if db == "shard" else "shard0"
                await self.admin.command("admin", {"enableSharding": db, "primaryShard": owner})
            await self.admin.command(db, insert(1))
        commands = {
            cause: await getattr(self, cause)(rng.choice([100_000, 300_000, 900_000]))
            for cause in rng.sample(causes, rng.randint(3, len(causes)))
        }
        admissions = [node.node.server.admission for node in (cluster.entry, self.healthy[0])]
        for admission in admissions:
            admission.running.bytes_max = admission.spool.bytes_max = BUDGET
        held = {
            cause: asyncio.gather(*(self.send(cause, command) for _ in range(rng.randint(8, 16))))
            for cause, command in commands.items()
        }
        await self.stand_by(admissions)
        for repair in self.repairs:
            await repair()
        async with asyncio.timeout(40):
            for cause, outcomes in held.items():
                assert {*map(tuple, await outcomes)} == {(133,) if cause == "shard" else ()}
        for admission in admissions:
            assert admission.running.held == admission.arriving.held == {}
            assert admission.spool.memory_bytes == admission.spool.file_bytes == 0

    async def stand_by(self, admissions):
        client = self.cluster.client("bystander")
        for _ in range(SECONDS * 4):
            await asyncio.sleep(0.25)
            async with asyncio.timeout(1):
                await client.command("bystander", {"find": "c", "filter": {"_id": 0}})
                assert (await client.command("bystander", insert(100_000)))["n"] == 1
            for status in (admission.statistics() for admission in admissions):
                assert status["requestBytes"] <= 2 * BUDGET  # with the overdrafts
                assert status["parkedBytes"] <= BUDGET
