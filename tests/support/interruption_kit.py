"""Starts commands on a member and keeps them waiting, so that a test can interrupt them."""

from __future__ import annotations

import asyncio
import struct
from pathlib import Path
from typing import Any

import bson

from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_wire.server import Server
from psdb_world.real import real_world
from support.replication_kit import free_ports

WAIT_SECONDS_MAX = 20.0


class Node:
    """An in-process member, with clients that send one command at a time."""

    def __init__(self, directory: Path, port: int) -> None:
        self.host = f"127.0.0.1:{port}"
        self.port = port
        options: dict[str, Any] = {
            "replication": {"replSetName": "rs0"},
            "net": {"bindIp": "127.0.0.1"},
            "setParameter": {"enableTestCommands": "1"},
        }
        self.member = Member(real_world(), MEMBER_COMMANDS, options, str(directory))

    async def start(self) -> None:
        await self.member.start()
        self.member.server = server = Server(self.member.world, self.member.handle)
        await server.listen("127.0.0.1", self.port)
        self.member.host = self.host

    async def command(self, db: str, command: dict[str, Any]) -> dict[str, Any]:
        """Send a command unchanged on a new connection, and return the reply, even for an error."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        body = bson.encode({**command, "$db": db})
        writer.write(struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0) + body)
        try:
            size = struct.unpack("<i", await reader.readexactly(4))[0]
            return bson.decode((await reader.readexactly(size - 4))[17:])
        finally:
            writer.close()

    async def done(self, db: str, command: dict[str, Any]) -> dict[str, Any]:
        """Send a command that succeeds."""
        reply = await self.command(db, command)
        assert reply["ok"] == 1, reply
        return reply


async def until(condition: Any) -> None:
    """Wait until a condition of this process holds."""
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        while not condition():
            await asyncio.sleep(0.01)


async def begin(tmp_path: Path, count: int = 2) -> list[Node]:
    """Start a primary and its secondaries, which it needs for a commit, and insert data."""
    nodes = [Node(tmp_path / f"m{n}", port) for n, port in enumerate(free_ports(count))]
    for node in nodes:
        await node.start()
    primary = nodes[0]
    rows = [{"_id": n, "host": node.host, "priority": 2 - (n > 0)} for n, node in enumerate(nodes)]
    config = {"_id": "rs0", "members": rows, "settings": {"electionTimeoutMillis": 1000}}
    await primary.done("admin", {"replSetInitiate": config})
    await until(lambda: primary.member.is_primary)
    driver = primary.member.replica_set.driver  # type: ignore[union-attr]
    await until(lambda: len(driver.core.config.voters) == count)  # type: ignore[union-attr]
    await primary.done("t", {"create": "log", "capped": True, "size": 10_000})
    await primary.done("t", {"insert": "log", "documents": [{"_id": 0}]})
    await primary.done("t", {"insert": "rows", "documents": [{"_id": n} for n in range(200)]})
    return nodes


async def hold_replication(node: Node) -> None:
    """Make a secondary stop accepting entries while it still receives heartbeats."""
    await node.done("admin", {"configureFailPoint": "stopReplProducer", "mode": "alwaysOn"})
