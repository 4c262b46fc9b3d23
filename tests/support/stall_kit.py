"""A router and a shard on a simulated event loop, for tests that count the work of requests."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any

from bson import Binary, Int64
from msgspec.structs import replace

from psdb.launch.cluster import LocalCluster
from psdb_base.encoding.bson_codec import decode, encode
from psdb_server.node import Node
from psdb_wire.channel import LocalChannel
from psdb_wire.frames import build_op_msg, parse
from psdb_world.ports import ScriptHost, World
from support.simdisk import SimDisk
from support.store_kit import run
from support.work import LoopWork

Doc = dict[str, Any]

IN_TRANSACTION: Doc = {
    "lsid": {"id": Binary(bytes(16), 4)},
    "txnNumber": Int64(1),
    "autocommit": False,
}
_SEQUENCES = {"insert": "documents", "update": "updates", "delete": "deletes"}


def message_of(command: Doc) -> bytes:
    """Encode a command for the database `d`, with its statements as a document sequence."""
    body, name = {**command, "$db": command.get("$db", "d")}, _SEQUENCES.get(next(iter(command)))
    sequences = [(name, list(map(encode, body.pop(name))))] if name else []
    return build_op_msg(1, 0, encode(body), sequences=sequences)


class Deployment:
    def __init__(self, cluster: LocalCluster, node: Node | None = None) -> None:
        self.cluster = cluster
        self._channel = LocalChannel((node or cluster.router).handle, count(1).__next__)

    def on_shard(self) -> Deployment:
        """Return a client of the first shard, which bypasses the router."""
        return Deployment(self.cluster, self.cluster.shard)

    async def spread(self, key: str) -> None:
        """Shard `d.c`, with the negative keys on the second shard and the others on the first."""
        for command in (
            {"enableSharding": "d", "primaryShard": "shard0"},
            {"shardCollection": "d.c", "key": {key: 1}},
            {"split": "d.c", "middle": {key: 0}},
            {"moveChunk": "d.c", "find": {key: -1}, "to": "shard1"},
        ):
            await self.run({**command, "$db": "admin"})

    async def send(self, command: Doc) -> Doc:
        """Return a command's reply, even an error."""
        return decode(parse(await self._channel.request(message_of(command))).body)

    async def run(self, command: Doc) -> Doc:
        return _succeeded(await self.send(command))

    async def measure(self, command: Doc) -> tuple[LoopWork, Doc]:
        """Return the work of a command and its reply, even an error."""
        message = message_of(command)
        with LoopWork() as work:
            reply = await self._channel.request(message)
        return work, decode(parse(reply).body)

    async def work_of(self, command: Doc) -> LoopWork:
        work, reply = await self.measure(command)
        _succeeded(reply)
        return work


def _succeeded(reply: Doc) -> Doc:
    assert reply["ok"], reply
    assert "writeErrors" not in reply, reply
    return reply


def _no_host() -> ScriptHost:
    raise AssertionError("a simulated server cannot run JavaScript")


def on_deployment[T](
    scenario: Callable[[Deployment], Awaitable[T]], shards: int = 1, *, scripting: bool = False
) -> T:
    """With `scripting`, slow filters are applied after their plans, as on a default server."""

    async def main(world: World) -> T:
        world = replace(world, secrets=bytes, scripts=_no_host if scripting else world.scripts)
        cluster = LocalCluster(world, {}, "/data", shards)
        await cluster.start()
        try:
            return await scenario(Deployment(cluster))
        finally:
            await cluster.stop()

    return run(main, SimDisk())
