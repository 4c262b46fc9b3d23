"""Steps that the scripted tests of the sharding protocol share."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

from bson import Int64

from sim.operations.scripted import DB, B

TRANSIENT = ["TransientTransactionError"]


class Transaction:
    """A transaction on a connection of its own. Its methods return errors as replies."""

    def __init__(self, cluster, level=None, *, client=None):
        self.cluster, self.client = cluster, client or client_of(cluster)
        self.fields = {"lsid": self.client.lsid, "txnNumber": Int64(1), "autocommit": False}
        self._start = {"startTransaction": True, "readConcern": {"level": level or "local"}}

    async def run(self, db=DB, **command):
        start, self._start = self._start, {}
        return await self.cluster.reply(db, self.client, **command, **self.fields, **start)

    async def commit(self):
        return await self.run("admin", commitTransaction=1)


def client_of(cluster, *, second_router=False):
    """Return a new client of the router that `cluster.admin` uses, or of the other one."""
    cluster.clients += (cluster.clients + second_router) % 2
    return cluster.router_client().inner


async def on_two_shards(cluster, documents=(), **options):
    """Shard the collection with the keys below 100 on `A`, and the others on `B`."""
    await cluster.shard(documents, [100], **options)
    await cluster.move(100, B)


def numbered(keys, **fields):
    return [{"_id": k, "k": k, **fields} for k in keys]


async def stored(cluster, name="c", **query):
    return await cluster.inner.find_all(DB, {"find": name, "filter": query, "sort": {"_id": 1}})


async def drained(client, reply):
    """Return all documents of the cursor that a reply has opened."""
    cursor = reply["cursor"]
    found, name = cursor["firstBatch"], cursor["ns"].partition(".")[2]
    while cursor["id"]:
        cursor = (await client.command(DB, {"getMore": cursor["id"], "collection": name}))["cursor"]
        found += cursor["nextBatch"]
    return found


async def fail_point(cluster, node, name, mode="alwaysOn", **data):
    command = {"configureFailPoint": name, "mode": mode, "data": data}
    await cluster.direct(node).command("admin", command)


@asynccontextmanager
async def held(cluster, node, name, work, *, skip=0):
    """Start `work`, and run the body while a server holds back a command that it causes."""
    member, arrived, released = node.member, asyncio.Event(), asyncio.Event()

    async def hold(_request):
        nonlocal skip
        if (skip := skip - 1) < 0:
            arrived.set()
            await released.wait()

    for chains in (member.chains, member.transaction_chains):
        chains[name] = chains[name]._replace(checks=(hold, *chains[name].checks))
    task = asyncio.ensure_future(work)
    await cluster.until(arrived.is_set)
    yield task
    released.set()
    await task


async def is_waiting(task):
    """Return whether a task is still running after two seconds of simulated time."""
    return not (await asyncio.wait([task], timeout=2))[0]
