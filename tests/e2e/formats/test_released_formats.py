"""The current code opens the data directories of earlier releases without loss; see `make.py`.

Most directories are opened by real servers on simulated machines. There, replica set members find
each other at their stored addresses regardless of what runs on the host, and the clock is set to
one minute after the directory was last used, so that retryable write records have not expired.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from e2e.cluster.up import Cluster
from e2e.formats.contents import Ask, ask_for, contents
from e2e.formats.stored import RELEASES, Stored
from psdb.cli import main
from psdb.launch.cluster import LocalCluster
from psdb_base.documents.values import Document
from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.change_streams.events import changes_of
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_store.log.entry import LogEntry
from psdb_store.log.segments import FORMAT, WITH_SPANS, entry_format, entry_index, entry_term
from psdb_store.options import StoreOptions
from psdb_wire.server import Server as Listener
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int
from psdb_world.ports import World
from sim.client import ConnectionLost, SimClient
from sim.cluster import SimNode
from sim.loop import START_SECONDS, SimLoop, run
from sim.network import Fabric
from sim.world import EPOCH_MS, SimMachine
from support.ports import is_free
from support.servers import RawClient, Server
from support.waiting import wait_until

PORT = 27018
SET = ("127.0.8.1", "127.0.8.2", "127.0.8.3")
SHARDED = {"config": "127.0.8.8", "shard0": "127.0.8.1", "shard1": "127.0.8.2"}
ROUTER = "127.0.8.9"
MINUTE_MS = 60_000
WAIT_SECONDS_MAX = 60.0


async def use(ask: Ask) -> None:
    """Write to collections of every type, exercising their indexes and validators."""
    for name in ("capped", "collated", "types", "with images"):
        await ask_for(ask, "shop", {"insert": name, "documents": [{"_id": "fresh", "n": 1}]})
    reply = await ask_for(
        ask,
        "shop",
        {
            "update": "indexed",
            "updates": [
                {"q": {"n": 9}, "u": {"$set": {"text": "fresh"}}},
                {"q": {"_id": "fresh"}, "u": {"$set": {"u": "fresh"}}, "upsert": True},
            ],
        },
    )
    assert reply["n"] == 2
    await ask_for(ask, "shop", {"delete": "indexed", "deletes": [{"q": {"u": "u10"}, "limit": 1}]})
    await ask_for(ask, "fresh", {"create": "c"})


# -- simulated machines ----------------------------------------------------------------------------


class UpNode(SimNode):
    """`psdb up` in one process."""

    async def _serve(self, owner: Any) -> None:
        world = self.machine.world()
        cluster = LocalCluster(world, {}, "/data")
        await cluster.start()
        listener = Listener(world, cluster.router.handler)
        cluster.router.server = listener
        await listener.listen("0.0.0.0", self.port)
        self.node = cluster  # type: ignore[assignment]


class Site:
    """Simulated machines that hold a stored data directory."""

    def __init__(self, stored: Stored) -> None:
        self.stored = stored
        self.loop = SimLoop(1)
        self.fabric = Fabric(self.loop, 1)
        self.nodes: list[SimNode] = []

    def add(
        self, host: str, make: Callable[[World], Any], below: str | None, kind: type = SimNode
    ) -> SimNode:
        """Create a machine whose disk has the files under a directory."""
        machine = SimMachine(self.loop, self.fabric, host, 1)
        began_ms = EPOCH_MS + int(START_SECONDS * 1000)
        machine.clock.skew_ms = self.stored.described["at_ms"] + MINUTE_MS - began_ms
        if below is not None:
            machine.disk.load(self.stored.files(below, "/data"))
        node: SimNode = kind(machine, PORT, make)
        if len(self.nodes) % 2:  # every other server builds derived files for all collections
            node.store_options = StoreOptions(eager_documents=0)
        self.nodes.append(node)
        return node

    def ask(self, host: str) -> Ask:
        """Return a function that sends commands to a machine's server."""
        return SimClient(self.fabric.network("client"), (host, PORT), 1).reply_to

    async def start(self) -> None:
        """Switch all on."""
        for node in self.nodes:
            await node.start()

    async def restart(self) -> None:
        """Shut all servers down cleanly, routers first, and restart them."""
        for node in reversed(self.nodes):
            await node.stop()
        await self.start()

    async def until(self, holds: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Poll until the condition holds."""
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while True:
                try:
                    if found := await holds():
                        return found
                except AssertionError, ConnectionLost:
                    pass  # not yet
                await asyncio.sleep(0.1)

    async def primary(self, hosts: tuple[str, ...]) -> Ask:
        """Wait for a primary and return a function that sends commands to it."""

        async def look() -> Ask | None:
            for host in hosts:
                if (await ask_for(self.ask(host), "admin", {"hello": 1}))["isWritablePrimary"]:
                    return self.ask(host)
            return None

        found: Ask = await self.until(look)
        return found


def member_of(name: str) -> Callable[[World], Member]:
    """Return a factory for a replica set member."""
    options: Document = {
        "replication": {"replSetName": name},
        "setParameter": {"orphanCleanupDelaySecs": 0},
    }
    if name == "config":
        return lambda world: ConfigServer(world, options, "/data")
    return lambda world: Member(world, MEMBER_COMMANDS, options, "/data")


def standalone(world: World) -> Member:
    return Member(world, MEMBER_COMMANDS, {}, "/data")


def router(world: World) -> Router:
    host = f"config/{SHARDED['config']}:{PORT}"
    return Router(
        world,
        ROUTER_COMMANDS,
        {"sharding": {"configDB": host}},
        connect_over_network(world, host),
        lambda one: connect_over_network(world, one),
    )


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("name", ["killed", "one-process"])
def test_a_cluster_of_one_process(release: str, name: str) -> None:
    stored = Stored(release, name)
    site = Site(stored)
    site.add("up", lambda world: None, "", UpNode)

    async def script() -> None:
        await site.start()
        ask = site.ask("up")
        await stored.check(ask)
        await use(ask)
        before = await contents(ask)
        await site.restart()
        assert await contents(site.ask("up")) == before

    run(site.loop, script())


@pytest.mark.sweep("ff2e256")
@pytest.mark.parametrize("release", RELEASES)
def test_a_replica_set(release: str) -> None:
    stored = Stored(release, "replica-set")
    site = Site(stored)
    for host in SET:
        site.add(host, member_of("rs0"), f"{host}/")

    async def agree() -> bool:
        hashes = [
            await ask_for(site.ask(host), db, {"dbHash": 1})
            for db in ("shop", "fresh")
            for host in SET
        ]
        return len({reply["md5"] for reply in hashes}) == 2

    async def script() -> None:
        await site.start()
        ask = await site.primary(SET)
        await stored.check(ask)
        config = (await ask_for(ask, "admin", {"replSetGetConfig": 1}))["config"]
        assert config["settings"]["getLastErrorModes"] == {"halls": {"hall": 2}}
        await use(ask)
        before = await contents(ask)
        await site.until(agree)
        await site.restart()
        assert await contents(await site.primary(SET)) == before
        await site.until(agree)

    run(site.loop, script())


def entries_on(node: SimNode) -> dict[tuple[int, int], bytes]:
    """Return the lines of a member's log entries, by term and index."""
    files = node.machine.disk.files()
    lines = [
        line
        for path in sorted(files)
        if path.startswith("/data/journal/")
        for line in files[path].splitlines()
        if b'"index":' in line[:30]
    ]
    return {(entry_term(line), entry_index(line)): line for line in lines}


@pytest.mark.sweep("c3f0074-standalone")
@pytest.mark.parametrize("way", ["election", "force", "standalone"])
@pytest.mark.parametrize("release", RELEASES)
def test_an_old_log_continues_in_the_current_format(release: str, way: str) -> None:
    site = Site(Stored(release, "replica-set"))
    hosts = SET if way == "election" else SET[:1]
    for host in hosts:
        site.add(host, standalone if way == "standalone" else member_of("rs0"), f"{host}/")
    stored = {key: line for node in site.nodes for key, line in entries_on(node).items()}

    async def is_replicated() -> bool:
        return len({max(entries_on(node)) for node in site.nodes}) == 1

    async def script() -> None:
        await site.start()
        if way == "force":
            config = {
                "_id": "rs0",
                "version": 9,
                "members": [{"_id": 0, "host": f"{SET[0]}:{PORT}"}],
            }
            await ask_for(site.ask(SET[0]), "admin", {"replSetReconfig": config, "force": True})
        await use(await site.primary(hosts))
        await site.until(is_replicated)
        for node in site.nodes:
            entries = entries_on(node)
            old = entries.keys() & stored.keys()
            assert old
            assert all(entries[key] == stored[key] for key in old)
            assert {entry_format(entries[key]) for key in entries.keys() - old} == {FORMAT}

    run(site.loop, script())


@pytest.mark.sweep("8f3741f")
@pytest.mark.parametrize("release", RELEASES)
def test_stored_entries_keep_their_times(release: str) -> None:
    """Clients hold resume tokens and oplog positions that the release derived from these lines."""
    site = Site(Stored(release, "replica-set"))
    for host in SET:
        site.add(host, member_of("rs0"), f"{host}/")
    entries = map(LogEntry.parse, entries_on(site.nodes[0]).values())
    entry = next(
        one
        for one in entries
        if one.kind == "write" and [effect.op for effect in one.effects][:3] == ["u"] * 3
    )
    time, count = timestamp_to_int(entry.time), len(entry.effects)
    following = next(entries).span.first
    has_spans = entry.format >= WITH_SPANS
    times = range(time - count + 1, time + 1) if has_spans else range(time, time + count)
    events = [change.time for change in changes_of(entry)]
    assert events == (list(times) if has_spans else [time] * count)

    async def script() -> None:
        await site.start()
        ask = await site.primary(SET)
        for at, effect in zip(times, entry.effects, strict=True):
            if at >= following:  # version 0.1.0 left no timestamps free for the further effects
                break
            find = {"find": "oplog.rs", "filter": {"ts": int_to_timestamp(at)}}
            (found,) = (await ask_for(ask, "local", find))["cursor"]["firstBatch"]
            assert found["o2"] == effect.document_key

    run(site.loop, script())


@pytest.mark.sweep("ff2e256")
@pytest.mark.parametrize("release", RELEASES)
def test_a_sharded_cluster(release: str) -> None:
    stored = Stored(release, "sharded")
    site = Site(stored)
    for name, host in SHARDED.items():
        site.add(host, member_of(name), f"{name}/")
    site.add(ROUTER, router, None)

    async def is_tidy() -> bool:
        """Nothing is left on the shard from which a range was moved."""
        shards = [site.ask(SHARDED[name]) for name in ("shard0", "shard1")]
        waiting = await ask_for(shards[0], "config", {"count": "rangeDeletions"})
        counts = [(await ask_for(one, "shop", {"count": "ranged"}))["n"] for one in shards]
        return (
            waiting["n"] == 0
            and min(counts) > 0
            and sum(counts) == len(stored.described["contents"]["shop.ranged"]["documents"])
        )

    async def script() -> None:
        await site.start()
        ask = site.ask(ROUTER)
        await site.until(lambda: ask_for(ask, "shop", {"count": "ranged"}))
        await stored.check(ask, sharded=True)
        await site.until(is_tidy)
        await ask_for(ask, "admin", {"moveChunk": "shop.ranged", "find": {"k": 0}, "to": "shard1"})
        await ask_for(ask, "shop", {"insert": "hashed", "documents": [{"_id": "fresh"}]})
        before = await contents(ask, sharded=True)
        await site.restart()
        await site.until(lambda: ask_for(ask, "shop", {"count": "ranged"}))
        assert await contents(ask, sharded=True) == before

    run(site.loop, script())


# -- real processes --------------------------------------------------------------------------------


async def check_and_use(
    stored: Stored, address: tuple[str, int], *, first: bool, retry: bool = False
) -> Document:
    """Check a process's data on the first start, write to it, and return its new contents."""
    client = RawClient(address)

    async def ask(db: str, command: Document) -> bytes:
        return client.reply_to({**command, "$db": db})

    if first:
        await stored.check(ask, retry=retry)
        await use(ask)
    found = await contents(ask)
    client.close()
    return found


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_backup(release: str, tmp_path: Path) -> None:
    stored = Stored(release, "backup")
    directory = stored.unpack(tmp_path / "backup")
    assert main(["restore", str(directory), "--dbpath", str(tmp_path / "data")]) == 0
    server = Server.up(tmp_path / "data")
    with server:
        address = ("127.0.0.1", server.port)
        before = asyncio.run(check_and_use(stored, address, first=True))
    with server:
        assert asyncio.run(check_and_use(stored, address, first=False)) == before


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("name", ["killed", "one-process"])
def test_a_cluster_of_one_process_grows(release: str, name: str, tmp_path: Path) -> None:
    stored = Stored(release, name)
    directory = stored.unpack(tmp_path / "data")
    with Cluster(directory, "--grow", "--shards", "2", "--replicas", "2") as cluster:
        asyncio.run(check_and_use(stored, ("127.0.0.1", cluster.port), first=True))
        wait_until(lambda: cluster.same_data(cluster.addresses("shard0"), "shop"), "equal members")


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_cluster_of_processes(release: str, tmp_path: Path) -> None:
    """`psdb up` finds the members of `cluster.json` again, each at its port."""
    stored = Stored(release, "processes")
    directory = stored.unpack(tmp_path / "data")
    text = (directory / "cluster.json").read_text(encoding="utf-8")
    ports = [row["port"] for row in json.loads(text)["processes"]]
    if taken := [port for port in ports if not is_free(port)]:
        pytest.skip(f"the members' ports are taken on this machine: {taken}")
    with Cluster(directory) as cluster:
        hosts = [f"127.0.0.1:{port}" for port in ports]
        assert cluster.addresses("rs0") == hosts
        primary = cluster.wait_for_primary(hosts)
        address = ("127.0.0.1", int(primary.partition(":")[2]))
        asyncio.run(check_and_use(stored, address, first=True))
        wait_until(lambda: cluster.same_data(hosts, "shop"), "equal members")
