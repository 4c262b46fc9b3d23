"""One deployment of the mock: a replica set of one member, which runs only while it is needed."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from psdb.testserver.mock_host import ADDRESS
from psdb_base import mongodb_versions
from psdb_base.documents.values import Document
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication import membership
from psdb_wire.server import Server
from psdb_world.background import TaskStatistics
from psdb_world.logs.log_writer import RealLog
from psdb_world.ports import World
from psdb_world.real import RealNetwork

_REPLICA_SET: Final = "rs0"


class _OwnNetwork(RealNetwork):
    """A network in which a member reaches only itself, as it does to check its configuration."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self._port = port
        self.server: Server | None = None

    async def connect(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], **_options: float
    ) -> asyncio.Protocol:
        if self.server is None or (host, port) != (ADDRESS, self._port):
            raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        loop, (near, far) = asyncio.get_running_loop(), socket.socketpair()
        await loop.connect_accepted_socket(self.server.accept, far)
        return (await loop.create_connection(factory, sock=near))[1]


class Deployment:
    """A replica set on the disk of `world`, whose address is the host's."""

    def __init__(
        self, world: World, dbpath: str, port: int, version: str, *, may_rest: bool
    ) -> None:
        self._world, self._dbpath, self._port, self._version = world, dbpath, port, version
        self._may_rest = may_rest
        self._changing = asyncio.Lock()
        self._member: Member | None = None
        self._last_used = time.monotonic()

    @property
    def is_running(self) -> bool:
        return self._member is not None

    def last_used(self) -> float:
        """Return the latest time at which the member was found in use."""
        if self._is_in_use():
            self._last_used = time.monotonic()
        return self._last_used

    def _is_in_use(self) -> bool:
        if (member := self._member) is None or member.server is None:
            return False
        return bool(member.server.current or member.cursors.open or member.transactions.idle())

    async def accept(self, transport: asyncio.Transport, handshake: bytes) -> None:
        """Take over a client's paused connection, from which the handshake has been read."""
        async with self._changing:
            try:
                self._member = self._member or await self._start()
            except BaseException:
                transport.close()
                raise
            self._last_used = time.monotonic()
            if not transport.is_closing():
                assert self._member.server is not None
                connection = self._member.server.accept_balanced()
                transport.set_protocol(connection)
                transport.resume_reading()
                connection.connection_made(transport)
                connection.data_received(handshake)

    async def _start(self) -> Member:
        network, log = _OwnNetwork(self._port), RealLog(self._world.clock).logger
        world = replace(self._world, network=network, log=log, task_statistics=TaskStatistics())
        options: Document = {
            "net": {"bindIp": ADDRESS, "port": self._port},
            "replication": {"replSetName": _REPLICA_SET},
            "setParameter": {"enableTestCommands": "1", mongodb_versions.PARAMETER: self._version},
        }
        member = Member(world, MEMBER_COMMANDS, options, self._dbpath)
        member.identity.has_role = False
        member.host = f"{ADDRESS}:{self._port}"
        member.server = Server(
            world, member.handler, quiet=True, ends_on_disconnect=member.ends_on_disconnect
        )
        replica_set = member.replica_set
        assert replica_set is not None
        replica_set.waiters.accepts_any_concern = True
        replica_set.address_problems[member.host] = ""  # it need not probe that address
        await member.start()
        network.server = member.server  # at startup, a reply would be that of a copy
        if replica_set.config is None:
            await membership.initiate_alone(replica_set)
        while not replica_set.is_primary:
            await replica_set.waiters.progress()
        assert replica_set.driver is not None
        replica_set.driver.may_rest = self._may_rest
        return member

    async def stop_unless_used(self) -> None:
        """Stop the member, unless a client could notice."""
        async with self._changing:
            if not self._is_in_use():
                await self._stop()

    async def stop(self) -> None:
        async with self._changing:
            await self._stop()

    async def _stop(self) -> None:
        member, self._member = self._member, None
        if member is not None and member.server is not None:
            await member.server.close(timeout_seconds=0)
            await member.stop(save=False)  # few members start again, and those replay their log
