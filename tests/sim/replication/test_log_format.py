"""Mixed-version replica sets: the log changes to a future format once every member reads it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import orjson
import pytest

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_shardsvr.commands.cluster import replication
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication import heartbeats, log_format
from psdb_store.log import journal, raft_log
from psdb_store.log import segments as segment_format
from psdb_world.ports import World
from sim.cluster import SimNode
from sim.loop import SimLoop, run
from sim.network import Fabric
from sim.replica_client import SetClient
from sim.world import SimMachine

PORT = 27018
CURRENT = segment_format.FORMAT
FUTURE = CURRENT + 1


class Set:
    """Three machines, of which some advertise only the current format, and the rest a newer one."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, old: set[str]) -> None:
        self.loop = SimLoop(1, seconds_max=600.0)
        self.fabric = Fabric(self.loop, 1)
        self.old = old
        self.nodes = [self._node(f"m{number}") for number in range(4)]
        plain: Callable[[Any], Document] = heartbeats.describe

        def describe(replica_set: Any) -> Document:
            said = plain(replica_set)
            if replica_set.server.host.partition(":")[0] in self.old:
                said["entryFormat"] = CURRENT
            return said

        for module in (heartbeats, journal, log_format, raft_log, segment_format):
            monkeypatch.setattr(module, "FORMAT", FUTURE)
        monkeypatch.setattr(heartbeats, "describe", describe)
        monkeypatch.setattr(replication, "describe", describe)

    def _node(self, name: str) -> SimNode:
        options: Document = {"replication": {"replSetName": "rs0"}}

        def make(world: World) -> Member:
            member = Member(world, MEMBER_COMMANDS, options, "/data")
            member.host = f"{name}:{PORT}"
            return member

        return SimNode(SimMachine(self.loop, self.fabric, name, 1), PORT, make)

    def client(self) -> SetClient:
        hosts = [(node.name, PORT) for node in self.nodes[:3]]
        return SetClient(self.fabric, "client", hosts, self.loop.steps, 10.0)

    async def begin(self) -> SetClient:
        for node in self.nodes:
            await node.start()
        client = self.client()
        members = [{"_id": n, "host": f"m{n}:{PORT}"} for n in range(3)]
        first = next(iter(client.members.values()))
        await first.command("admin", {"replSetInitiate": {"_id": "rs0", "members": members}})
        return client

    async def write(self, client: SetClient, count: int) -> None:
        for _ in range(count):
            update = {"q": {"_id": 1}, "u": {"$inc": {"n": 1}}, "upsert": True}
            await client.write("d", {"update": "c", "updates": [update], "writeConcern": {"w": 3}})

    def formats(self, name: str) -> tuple[list[int], list[int]]:
        """Return the formats of a member's segments, and of its entries in order."""
        segments, entries = [], []
        node = next(node for node in self.nodes if node.name == name)
        for path, data in sorted(node.machine.disk.files().items()):
            if "/journal/" in path:
                lines = [orjson.loads(line) for line in data.rstrip(b" ").splitlines()]
                segments.append(lines[0]["format"])
                entries += [line["v"] for line in lines if "index" in line]
        return segments, entries


def test_the_format_is_upgraded_when_the_last_old_member_is_replaced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    replicas = Set(monkeypatch, {"m2"})

    async def main() -> None:
        client = await replicas.begin()
        await replicas.write(client, 5)
        for name in ("m0", "m1", "m2"):
            segments, entries = replicas.formats(name)
            assert set(segments) == set(entries) == {CURRENT}
            assert len(entries) > 5
        # The old member is stopped and started as a new one, with its files.
        await replicas.nodes[2].stop()
        replicas.old.clear()
        await replicas.nodes[2].start()
        while True:
            await replicas.write(client, 1)
            if replicas.formats("m2")[1][-1] == FUTURE:
                break
        for name in ("m0", "m1", "m2"):
            segments, entries = replicas.formats(name)
            assert segments == [CURRENT, FUTURE]
            assert entries == sorted(entries)  # the format is never downgraded
        # Every later leader keeps the new format, and rejects members that cannot read it.
        replicas.old.add("m3")
        for node in replicas.nodes[:3]:
            await node.stop()
        for node in replicas.nodes[:3]:
            await node.start()
        client = replicas.client()
        await replicas.write(client, 1)
        assert replicas.formats("m1")[1][-1] == FUTURE
        config = (await client.command("admin", {"replSetGetConfig": 1}))["config"]
        config["version"] += 1
        config["members"].append({"_id": 3, "host": f"m3:{PORT}"})
        with pytest.raises(MongoError, match="is of an older version") as refused:
            await client.command("admin", {"replSetReconfig": config})
        assert refused.value.code == 188
        replicas.old.clear()
        await client.command("admin", {"replSetReconfig": config})

    run(replicas.loop, main())


@pytest.mark.long
def test_a_new_set_starts_with_a_format_that_all_members_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    replicas = Set(monkeypatch, set())

    async def main() -> None:
        await replicas.write(await replicas.begin(), 3)
        for name in ("m0", "m1", "m2"):
            segments, entries = replicas.formats(name)
            assert set(segments) == set(entries) == {FUTURE}

    run(replicas.loop, main())
