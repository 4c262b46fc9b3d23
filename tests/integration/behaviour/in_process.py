"""In-process servers, without sockets or files, that run the recorded cases."""

from __future__ import annotations

import asyncio
import struct
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from msgspec.structs import replace

from psdb.launch.cluster import LocalCluster
from psdb_server.node import Node
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_wire.connection import Connection
from psdb_wire.frames import parse
from psdb_world.real import real_world
from support.simdisk import SimDisk

Doc = dict[str, Any]

SHARDS = 2
_CODEC: CodecOptions[Doc] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
_HEADER = struct.Struct("<iiiiIB")
_OP_MSG = 2013


class Target:
    """A node on an event loop of its own."""

    def __init__(self, loop: asyncio.AbstractEventLoop, node: Node) -> None:
        self.loop = loop
        self.node = node
        self.connections = 0

    def client(self, number: int) -> Client:
        """Return a client whose databases are named by a number."""
        self.connections += 1
        return Client(self, Connection(self.connections), number)


class Client:
    """The connection object that the runner uses."""

    def __init__(self, target: Target, connection: Connection, number: int) -> None:
        self.target = target
        self.connection = connection
        self.database = f"test{number}"
        self.session = {"id": bson.Binary(uuid.uuid4().bytes, 4)}

    def ask(self, commands: Iterable[tuple[str, Doc]]) -> list[Doc]:
        """Return the answers to commands for databases, each an OP_MSG."""
        return self.target.loop.run_until_complete(self._ask(commands))

    async def _ask(self, commands: Iterable[tuple[str, Doc]]) -> list[Doc]:
        return [await self._answer(database, command) for database, command in commands]

    async def _answer(self, database: str, command: Doc) -> Doc:
        session = command.get("lsid", self.session)
        body = bson.encode(command | {"$db": database, "lsid": session})
        head = _HEADER.pack(len(body) + _HEADER.size, 0, 0, _OP_MSG, 0, 0)
        reply = await self.target.node.handle(self.connection, parse(head + body))
        assert type(reply) is bytes
        document = bson.decode(reply[_HEADER.size :], _CODEC)
        # An internal server error fails the test, regardless of the expected error.
        assert not str(document.get("errmsg")).startswith("Internal error"), (command, document)
        return _without_shard_details(next(iter(command), ""), document)


def _without_shard_details(name: str, reply: Doc) -> Doc:
    """Omit the fields that a mongos adds, because the recordings are those of a mongod."""
    if name == "count":
        reply.pop("shards", None)
    elif name.startswith("planCache"):
        for number in range(SHARDS):
            reply.pop(f"shard{number}", None)
    return reply


@contextmanager
def _loop() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    try:
        yield loop
    finally:
        loop.close()


def _world() -> Any:
    disk = SimDisk()
    disk.delay_seconds = 0.0
    return replace(real_world(1), disk=disk)


def _rotate_nothing() -> None:
    """A placeholder for a log that is not a file and is not rotated."""


@contextmanager
def member() -> Iterator[Target]:
    """Provide a standalone member."""
    with _loop() as loop:
        node = Member(_world(), MEMBER_COMMANDS, {}, "/data")
        node.rotate_log = _rotate_nothing
        loop.run_until_complete(node.start())
        try:
            yield Target(loop, node)
        finally:
            loop.run_until_complete(node.stop())


@contextmanager
def router() -> Iterator[Target]:
    """Give the router of a cluster of two shards."""
    with _loop() as loop:
        cluster = LocalCluster(_world(), {}, "/data", SHARDS)
        cluster.router.rotate_log = _rotate_nothing
        loop.run_until_complete(cluster.start())
        try:
            yield Target(loop, cluster.router)
        finally:
            loop.run_until_complete(cluster.stop())
