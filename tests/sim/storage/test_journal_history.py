"""The journal of a running server is enough to reconstruct the history of a document."""

from __future__ import annotations

import asyncio
from typing import Any

import orjson
import pytest
from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.cluster import SHARD_ADDRESS, SimCluster, SimNode
from sim.script import play
from sim.world import SimMachine

pytestmark = pytest.mark.long


def said(node: SimNode) -> dict[str, list[tuple[Any, ...]]]:
    """Return each collection's history: operation, origin, document content and key."""
    found: dict[str, list[tuple[Any, ...]]] = {}
    for path, data in sorted(node.machine.disk.files().items()):
        if "/journal/" not in path:
            continue
        for line in data.rstrip(b" ").splitlines():
            entry = orjson.loads(line)
            for effect in entry.get("effects", ()):
                if effect["op"] != "c":
                    says = [name for name in ("upsert", "diff", "o") if name in effect]
                    row = effect["op"], effect.get("by", entry.get("by")), *says, effect.get("k")
                    found.setdefault(effect["ns"], []).append(row)
    return found


def update(q: Document, u: Any, **more: Any) -> Document:
    return {"update": "c", "updates": [{"q": q, "u": u, **more}]}


def test_commands_are_distinguishable() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("d", {"create": "few", "capped": True, "size": 9999, "max": 1})
        index = {"key": {"at": 1}, "name": "at_1", "expireAfterSeconds": 0}
        await client.command("d", {"createIndexes": "old", "indexes": [index]})
        for command in (
            {"insert": "c", "documents": [{"_id": 1, "n": 1}]},
            update({"_id": 1}, {"$inc": {"n": 1}}),
            update({"_id": 1}, {"n": 5}),
            update({"_id": 1}, [{"$replaceWith": {"_id": 1, "m": 1}}]),
            update({"_id": 2}, {"$set": {"n": 1}}, upsert=True),
            {"findAndModify": "c", "query": {"_id": 1}, "update": {"$set": {"n": 7}}},
            {"findAndModify": "c", "query": {"_id": 1}, "remove": True},
            {"delete": "c", "deletes": [{"q": {"_id": 2}, "limit": 1}]},
            {"insert": "few", "documents": [{"_id": 1}, {"_id": 2}]},
            {"insert": "old", "documents": [{"_id": 1, "at": DatetimeMS(0)}]},
        ):
            await client.command("d", command)
        await asyncio.sleep(70)
        found = said(cluster.shard)
        one, two = {"_id": 1}, {"_id": 2}
        assert found["d.c"] == [
            ("i", "insert", "o", None),
            ("u", "update", "diff", one),
            ("u", "update", "o", one),
            ("u", "update", "o", one),
            ("i", "update", "upsert", "o", None),
            ("u", "findAndModify", "diff", one),
            ("d", "findAndModify", one),
            ("d", "delete", two),
        ]
        assert found["d.few"] == [
            ("i", "insert", "o", None),
            ("i", "insert", "o", None),
            ("d", "capped", one),
        ]
        assert found["d.old"] == [("i", "insert", "o", None), ("d", "ttl", one)]

    play(script)


def test_migration_writes_are_distinguishable_from_user_writes() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        machine = SimMachine(cluster.loop, cluster.fabric, "shard1", 1)
        port = SHARD_ADDRESS[1]
        other = SimNode(machine, port, lambda world: Member(world, MEMBER_COMMANDS, {}, "/data"))
        await other.start()
        await client.command("admin", {"addShard": f"shard1:{port}", "name": "shard1"})
        await client.command("admin", {"shardCollection": "d.c", "key": {"k": 1}})
        await client.command("d", {"insert": "c", "documents": [{"_id": 1, "k": 5, "n": 1}]})
        await client.command("d", update({"k": 5}, {"$inc": {"n": 1}}))
        key = {"k": 5, "_id": 1}
        here, there = cluster.shard, other
        if "d.c" not in said(here):
            here, there = there, here
        move = {"moveChunk": "d.c", "find": {"k": 5}, "to": there.name, "_waitForDelete": True}
        await client.command("admin", move)
        assert said(here)["d.c"] == [
            ("i", "insert", "o", key),
            ("u", "update", "diff", key),
            ("d", "rangeDeletion", key),
        ]
        assert said(there)["d.c"] == [("i", "migration", "o", key)]

    play(script)
