"""Cluster bootstrap: initiates replica sets on running servers and adds them as shards.

Every step checks the current state first, so the sequence can be repeated at each start, after a
failure, or concurrently with itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from typing import Final, TypeAlias, TypeVar

from psdb.launch import first_user
from psdb.launch.layout import Layout, Process
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_wire.handshake import Handshake, client_handshake
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import Network

T = TypeVar("T")
RunCommand: TypeAlias = Callable[[str, Document], Awaitable[Document]]
"""Runs an `admin` command on the server at an address. Raises MongoError on any failure."""

POLL_SECONDS: Final = 0.05
_HELLO: Final[Document] = {"hello": 1}
AS_CLIENT: Final = client_handshake(_HELLO)
_CONNECT_SECONDS: Final = 5.0


class BootstrapTimeoutError(Exception):
    """A bootstrap step timed out."""


class SetupSteps:
    """The bootstrap steps that `psdb up` and `psdb initiate` share.

    Args:
        run: Sends a command to a server.
        deadline: Returns the event loop time by which a step that starts now must succeed.
        poll_seconds: The delay between attempts.
        is_progressing: Returns whether a server is still starting, which postpones the deadline.
    """

    def __init__(
        self,
        run: RunCommand,
        deadline: Callable[[], float],
        poll_seconds: float,
        is_progressing: Callable[[], bool] = lambda: False,
    ) -> None:
        self._run = run
        self._is_progressing = is_progressing
        self._deadline = deadline
        self._poll_seconds = poll_seconds

    async def retry(self, goal: str, attempt: Callable[[], Awaitable[T | None]]) -> T:
        """Repeat an attempt until it neither fails nor returns None, and return its result."""
        reason = "no response"
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._deadline()):
                    while True:
                        try:
                            result = await attempt()
                        except MongoError as error:
                            reason = str(error)
                        else:
                            if result is not None:
                                return result
                        await asyncio.sleep(self._poll_seconds)
            if not self._is_progressing():
                raise BootstrapTimeoutError(f"timed out waiting for {goal}: {reason}")

    async def wait_for_server(self, host: str) -> Document:
        """Return the server's `hello` response."""
        return await self.retry(f"{host} to respond", partial(self._run, host, _HELLO))

    async def initiate(
        self, name: str, hosts: Sequence[str], *, configsvr: bool, fields: Sequence[Document] = ()
    ) -> list[str]:
        """Initiate a replica set unless it exists. Return the hosts that already belonged to it.

        `fields` are further configuration fields of the first members.
        """
        members = [host for host in hosts if "setName" in await self.wait_for_server(host)]
        if not members:
            config: Document = {"_id": name, "members": member_rows(hosts, fields)}
            if configsvr:
                config["configsvr"] = True
            await self.retry(f"{name} to be initiated", partial(self._initiate, hosts, config))
        return members

    async def _initiate(self, hosts: Sequence[str], config: Document) -> bool:
        """Initiate on the first host, or on the one that has data, as after a repair."""
        try:
            await self._run(hosts[0], {"replSetInitiate": config})
        except MongoError as error:
            if error.code == Code.CANNOT_INITIALIZE_NODE_WITH_DATA and len(hosts) > 1:
                return await self._initiate(hosts[1:], config)
            if error.code != Code.ALREADY_INITIALIZED:
                raise
        return True

    async def wait_for_primary(self, name: str, hosts: Sequence[str]) -> str:
        return await self.retry(f"a primary of {name}", partial(self.find_primary, hosts))

    async def find_primary(self, hosts: Sequence[str]) -> str | None:
        """Return the address of the writable primary, or None if the hosts know of none."""
        for host in hosts:
            primary: str | None = (await self._run(host, _HELLO)).get("primary")
            if primary is None:
                continue
            if primary in hosts and not (await self._run(primary, _HELLO)).get("isWritablePrimary"):
                return None
            return primary
        return None

    async def add_shard(self, router: str, name: str, address: str) -> None:
        """Add a shard through a router, unless the cluster has a shard with this name."""

        async def attempt() -> bool:
            shards = (await self._run(router, {"listShards": 1}))["shards"]
            if all(shard["_id"] != name for shard in shards):
                await self._run(router, {"addShard": address, "name": name})
            return True

        await self.retry(f"{name} to be added as a shard through {router}", attempt)


def member_rows(hosts: Sequence[str], fields: Sequence[Document]) -> list[Document]:
    """Return the `members` of a new replica set's configuration."""
    pairs = enumerate(zip_longest(hosts, fields))
    return [{**(more or {}), "_id": number, "host": host} for number, (host, more) in pairs]


class ClusterBootstrap:
    """Forms a cluster from the running processes of a layout.

    Args:
        network: Used to connect to the servers.
        layout: The cluster's processes.
        seconds: The time limit of each step.
        start_routers: Called once the shards and the first user exist, because a router accepts
            clients as soon as it starts.
        poll_seconds: The delay between attempts.
        greeting: The connection handshake. With `--auth` it must authenticate as a cluster member.
        user: The name and password of the first administrator.
        is_progressing: See `SetupSteps`.
        member_fields: Further configuration fields of the members of each set that stores data.
    """

    def __init__(
        self,
        network: Network,
        layout: Layout,
        seconds: float,
        start_routers: Callable[[], None],
        *,
        poll_seconds: float = POLL_SECONDS,
        greeting: Handshake = AS_CLIENT,
        user: tuple[str, str] | None = None,
        is_progressing: Callable[[], bool] = lambda: False,
        member_fields: Sequence[Document] = (),
    ) -> None:
        self._greeting = greeting
        self._member_fields = member_fields
        self._first_user = user
        self._network = network
        self._layout = layout
        self._seconds = seconds
        self._start_routers = start_routers
        self._steps = SetupSteps(
            self._command,
            lambda: asyncio.get_running_loop().time() + seconds,
            poll_seconds,
            is_progressing,
        )

    async def form(self) -> None:
        """Initiate the replica sets, add the shards, and wait until every server is ready."""
        sets = self._layout.replica_sets()
        await asyncio.gather(*(self._form_set(name, sets[name]) for name in sets))
        routers = self._layout.of_role("router")
        shards = [name for name in sets if name != "config"] if routers else []
        if shards:
            await self._steps.retry("the first shard", partial(self._add_initial_shards, shards))
        await first_user.ensure(self.run_user_command, self._first_user)
        self._start_routers()
        for router in routers:
            await self._steps.wait_for_server(router.address)
        for name in shards:
            first = routers[0].address
            if not await self._steps.retry("the catalog", partial(self._was_removed, first, name)):
                await self._steps.add_shard(first, name, self._shard_address(name))

    async def _was_removed(self, router: str, name: str) -> bool:
        query = {"what": "removeShard", "details.shard": name}
        reply = await self._command(router, {"count": "changelog", "query": query}, "config")
        return bool(reply["n"])

    def _shard_address(self, name: str) -> str:
        """Return a shard's connection string, without the members that `hello` does not list."""
        hosts = [member.address for member in self._layout.replica_sets()[name]]
        rows = member_rows(hosts, self._member_fields)
        shown = [row for row in rows if not row.get("hidden") and not row.get("secondaryDelaySecs")]
        return f"{name}/{','.join(row['host'] for row in shown)}"

    async def add_shards(self, names: Sequence[str]) -> None:
        """Form replica sets of the layout, and add them to the running cluster."""
        sets, router = self._layout.replica_sets(), self._layout.of_role("router")[0]
        for name in names:
            await self._form_set(name, sets[name])
            await self._steps.add_shard(router.address, name, self._layout.set_address(name))

    async def unregistered_shards(self) -> set[str]:
        """Return the shards of the layout that are not in the running cluster."""
        sets, routers = self._layout.replica_sets(), self._layout.of_role("router")
        if not routers:
            return set()
        rows = (await self._command(routers[0].address, {"listShards": 1}))["shards"]
        names = {name for name, members in sets.items() if members[0].role == "shardsvr"}
        return names - {row["host"].rpartition("/")[0] for row in rows}

    async def _form_set(self, name: str, members: list[Process]) -> None:
        hosts = [member.address for member in members]
        configsvr = members[0].role == "configsvr"
        fields = () if configsvr else self._member_fields
        existing = await self._steps.initiate(name, hosts, configsvr=configsvr, fields=fields)
        await self._steps.wait_for_primary(name, hosts)
        if len(existing) < len(hosts) > 1:  # a restored set may have initiated itself meanwhile
            await self._steps.retry(f"new members of {name}", partial(self._add_members, hosts))

    async def _add_members(self, hosts: list[str]) -> bool | None:
        """Add the missing members one at a time, as reconfiguration requires."""
        primary = await self._steps.find_primary(hosts)
        if primary is None:
            return None
        for host in hosts:
            config = (await self._command(primary, {"replSetGetConfig": 1}))["config"]
            members = config["members"]
            if all(member["host"] != host for member in members):
                members.append({"_id": 1 + max(member["_id"] for member in members), "host": host})
                config["version"] += 1
                await self._command(primary, {"replSetReconfig": config})
        return True

    async def _add_initial_shards(self, shards: list[str]) -> bool | None:
        """Register a new cluster's shards on the config servers. Later ones go through a router."""
        hosts = [process.address for process in self._layout.of_role("configsvr")]
        primary = await self._steps.find_primary(hosts)
        if primary is None:
            return None
        if not (await self._command(primary, {"count": "shards"}, "config"))["n"]:
            configdb = self._layout.set_address("config")
            for name in shards:
                command = {"addShard": self._shard_address(name), "name": name}
                await self._command(primary, command | {"configdb": configdb})
        return True

    async def run_user_command(self, command: Document) -> Document:
        """Run a command on the primary of the replica set that stores the users."""
        members = self._layout.of_role("configsvr") or self._layout.processes
        hosts = [member.address for member in members]
        primary = await self._steps.wait_for_primary(members[0].replica_set, hosts)
        return await self._command(primary, command)

    async def _command(self, host: str, command: Document, db: str = "admin") -> Document:
        pool = ConnectionPool(
            self._network,
            *split_address(host),
            self._greeting,
            size_max=1,
            connect_seconds=_CONNECT_SECONDS,
        )
        try:
            return await pool.command(db, command, timeout_seconds=self._seconds)
        finally:
            await pool.close()
