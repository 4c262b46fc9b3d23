"""The bootstrap of the servers that `psdb up` has started, by the rules of `setup_steps`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from psdb.directory import disk_room
from psdb.directory.layout import Layout
from psdb.launch import first_user
from psdb.launch.setup_steps import HELLO, SetPlan, SetupSteps, member_rows
from psdb.terminal.messages import format_duration
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_wire.handshake import Handshake, client_handshake
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import Network

POLL_SECONDS: Final = 0.05
AS_CLIENT: Final = client_handshake(HELLO)
_COPY_POLL_SECONDS: Final = 0.25
_REPORT_SECONDS: Final = 5.0
_CONNECT_SECONDS: Final = 5.0
_STRAGGLER_SECONDS: Final = 2.0
"""How long the last members of a set may take, so that a failure to start is still reported."""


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

    async def form(self) -> list[str]:
        """Initiate the replica sets, add the shards, and wait until the cluster is ready.

        Returns the names of the sets, without the shards that were removed.
        """
        routers = self._layout.of_role("router")
        plans = {name: self._plan(name) for name in self._layout.replica_sets()}
        config = plans.pop("config") if routers else None
        formed = await self._steps.form_sets(config, list(plans.values()))
        await asyncio.gather(*(self._complete(self._plan(name)) for name in formed))
        shards = [name for name in plans if name in formed] if routers else []
        if shards:
            await self._steps.retry("the first shard", partial(self._add_initial_shards, shards))
        await first_user.ensure(self.run_user_command, self._first_user)
        self._start_routers()
        for router in routers:
            await self._steps.wait_for_server(router.address)
        for name in shards:
            await self._steps.add_shard(routers[0].address, name, self._shard_address(name))
        return list(formed)

    async def wait_for_copies(self, names: Sequence[str], report: Callable[[str], None]) -> None:
        """Wait until each new member has copied its set's data, and can therefore vote.

        There is no time limit, because the duration grows with the data.
        """
        loop = asyncio.get_running_loop()
        for name in names:
            started = due = loop.time()
            count = partial(self._count_voters, name)
            while True:
                voters, members = await self._steps.retry(f"the state of {name}", count)
                if voters >= members:
                    break
                if loop.time() >= due:
                    due = loop.time() + _REPORT_SECONDS
                    elapsed = format_duration(loop.time() - started)
                    line = f"{voters} of {members} members of {name} have its data ({elapsed})"
                    shortage = self._shortage(name)
                    report(f"{line}; {shortage}" if shortage else line)
                await asyncio.sleep(_COPY_POLL_SECONDS)

    def _shortage(self, name: str) -> str | None:
        """Describe the lack of room for a set's copies. The disk may have filled meanwhile."""
        first, *others = map(self._layout.directory, self._layout.replica_sets()[name])
        return disk_room.shortage(self._layout.dbpath, {first: len(others)}, others)

    async def _count_voters(self, name: str) -> tuple[int, int] | None:
        """Return how many members of a set vote, and how many are configured to."""
        hosts = self._plan(name).hosts
        if (primary := await self._steps.find_primary(hosts)) is None:
            return None
        config = (await self._command(primary, {"replSetGetConfig": 1}))["config"]
        status = await self._command(primary, {"replSetGetStatus": 1})
        return status["votingMembersCount"], sum(row["votes"] for row in config["members"])

    def _plan(self, name: str) -> SetPlan:
        members = self._layout.replica_sets()[name]
        fields = () if members[0].role == "configsvr" else self._member_fields
        return SetPlan(name, [member.address for member in members], fields)

    def _shard_address(self, name: str) -> str:
        """Return a shard's connection string, without the members that `hello` does not list."""
        hosts = [member.address for member in self._layout.replica_sets()[name]]
        rows = member_rows(hosts, self._member_fields)
        shown = [row for row in rows if not row.get("hidden") and not row.get("secondaryDelaySecs")]
        return f"{name}/{','.join(row['host'] for row in shown)}"

    async def add_shards(self, names: Sequence[str]) -> None:
        """Form replica sets of the layout, and add them to the running cluster."""
        router = self._layout.of_role("router")[0]
        for name in names:
            await self._steps.form_sets(None, [self._plan(name)])
            await self._steps.add_shard(router.address, name, self._layout.set_address(name))

    async def unregistered_shards(self) -> set[str]:
        """Return the shards of the layout that are not in the running cluster."""
        sets, routers = self._layout.replica_sets(), self._layout.of_role("router")
        if not routers:
            return set()
        rows = (await self._command(routers[0].address, {"listShards": 1}))["shards"]
        names = {name for name, members in sets.items() if members[0].role == "shardsvr"}
        return names - {row["host"].rpartition("/")[0] for row in rows}

    async def _complete(self, plan: SetPlan) -> None:
        """Add the members that a restored or enlarged set lacks."""
        if len(plan.hosts) > 1:
            add = partial(self._add_members, plan.hosts)
            await self._steps.retry(f"new members of {plan.name}", add)
            with suppress(TimeoutError):
                async with asyncio.timeout(_STRAGGLER_SECONDS):
                    await asyncio.gather(*map(self._steps.wait_for_server, plan.hosts))

    async def _add_members(self, hosts: Sequence[str]) -> bool | None:
        """Add the missing members one at a time, as reconfiguration requires."""
        primary = await self._steps.find_primary(hosts)
        if primary is None:
            return None
        for host in hosts:
            config = (await self._command(primary, {"replSetGetConfig": 1}))["config"]
            members = config["members"]
            is_listed = any(member["host"] == host for member in members)
            if not is_listed and "setName" not in await self._command(host, HELLO):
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
        primary = await self._steps.wait_for_primary(self._plan(members[0].replica_set))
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
