"""Changes and restores the data of a simulated cluster, for the backup tests."""

from __future__ import annotations

from sim.workloads.backups import RestoredCluster, sources_of
from sim.workloads.replica_workload import DB
from sim.workloads.sharded import ITEMS

ITEMS_NS = f"{DB}.items"


async def move_upper_half(trial, client):
    (database,) = await client.inner.find_all("config", {"find": "databases"})
    to = next(name for name in trial.shards if name != database["primary"])
    await client.command("admin", {"moveChunk": ITEMS_NS, "find": {"k": ITEMS - 1}, "to": to})
    return to


async def set_all(client, value, query=None):
    update = {"q": query or {}, "u": {"$set": {"n": value}}, "multi": True}
    await client.command(DB, {"update": "items", "updates": [update]})


async def restored_items(trial, stored, until=None, nodes=None):
    sources = () if until is None and nodes is None else sources_of(nodes or trial.nodes)
    return await items_of(trial, stored, sources, until)


async def items_of(trial, stored, sources, until):
    """Restore and start a copy, and return the value `n` of its items by their key."""
    trial.clients += 1
    copy = RestoredCluster(trial, f"copy{trial.clients}")
    await copy.restore(stored, sources, until)
    client = await copy.start()
    await copy.recover()
    rows = await trial.read_all(client, "items")
    await copy.check_placement(client, DB, "items", ["k"], rows)
    await client.close()
    copy.stop()
    return {key: row["n"] for key, row in rows.items()}


def all_at(value):
    return dict.fromkeys(range(ITEMS), value)
