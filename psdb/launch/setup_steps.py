"""The rules by which `psdb up` and `psdb initiate` form a cluster.

Both run at every start, with the same list of servers, so the list cannot show what is new. The
cluster's own memory decides:

- A set exists if any member has its configuration. It then needs a primary, but not every member.
- A shard that the catalog lists as removed is left alone. Only `addShard` brings it back.
- A set without data is initiated only if the rest of the cluster does not remember it. Otherwise
  its data is lost, and an empty set would hide that.

Every step checks the current state first, so the sequence can be repeated after a failure, or
concurrently with itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from operator import itemgetter
from typing import Final, NamedTuple

from psdb.terminal.errors import CommandError
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.diagnostics.findings import LOST_SET_REMEDY
from psdb_wire import identity

type RunCommand = Callable[[str, Document, str], Awaitable[Document]]
"""Runs a command, given an address and a database. Raises MongoError on any failure."""

HELLO: Final[Document] = {"hello": 1}
_DENIED: Final = (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED)
_ATTEMPT_SECONDS: Final = 8.0
_ROWS_MAX: Final = 100_000
_NO_CATALOG: Final = (
    "the config servers deny access to it, so {} may be a shard that has lost its data. "
    "If the set is new, run psdb initiate with only its --shard"
)


class BootstrapError(CommandError):
    """A step has timed out, or would replace a lost set by an empty one."""


class SetPlan(NamedTuple):
    """A replica set. `fields` are further configuration fields of its first members."""

    name: str
    hosts: Sequence[str]
    fields: Sequence[Document] = ()


class Formed(NamedTuple):
    primary: str
    existed: bool


class SetupSteps:
    """The bootstrap steps.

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
        self._run_on = run
        self._is_progressing = is_progressing
        self._deadline = deadline
        self._poll_seconds = poll_seconds

    async def retry[T](self, goal: str, attempt: Callable[[], Awaitable[T | None]]) -> T:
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
                raise BootstrapError(f"timed out waiting for {goal}: {reason}")

    async def _run(self, host: str, command: Document) -> Document:
        return await self._run_on(host, command, "admin")

    async def wait_for_server(self, host: str) -> Document:
        """Return the server's `hello` response."""
        return await self.retry(f"{host} to respond", partial(self._run, host, HELLO))

    async def form_sets(
        self, config: SetPlan | None, others: Sequence[SetPlan], router: str | None = None
    ) -> dict[str, Formed]:
        """Give each set a primary. The result, by name, lacks the shards that were removed."""
        registered: set[str] = set()
        removed: set[str] = set()
        existed: dict[str, bool] = {}
        has_catalog = router is not None
        if config is not None:
            existed[config.name] = await self._exists(config)
            has_catalog = existed[config.name] or await self._initiate_config(config, others)
        if has_catalog and others:
            read = partial(self._read_catalog, config, others, router)
            registered, removed = await self.retry("the list of shards", read)

        async def form(plan: SetPlan) -> tuple[str, Formed]:
            if plan is not config:
                existed[plan.name] = await self._exists(plan)
                if not existed[plan.name]:
                    if plan.name in registered:
                        await self._require_data(plan, "the config servers list it as a shard")
                    await self._initiate(plan, {})
            return plan.name, Formed(await self.wait_for_primary(plan), existed[plan.name])

        plans = [plan for plan in (config, *others) if plan and plan.name not in removed]
        return dict(await asyncio.gather(*map(form, plans)))

    async def _exists(self, plan: SetPlan) -> bool:
        """Wait until one member has a configuration, or all have answered that they have none."""

        async def attempt() -> bool:
            return bool(await self._first(plan.hosts, HELLO, lambda hello: "setName" in hello))

        return await self.retry(f"the members of {plan.name} to respond", attempt)

    async def _first(
        self, hosts: Sequence[str], command: Document, accepts: Callable[[Document], object]
    ) -> Document | None:
        """Return the first acceptable reply, so that a silent server delays nothing.

        Without one, raise the error of a server that has failed, or else return None.
        """

        async def ask(host: str) -> Document:
            try:
                async with asyncio.timeout(_ATTEMPT_SECONDS):
                    return await self._run(host, command)
            except TimeoutError:
                raise MongoError(Code.NETWORK_TIMEOUT, f"{host} does not answer") from None

        tasks = [asyncio.create_task(ask(host)) for host in hosts]
        try:
            for answer in asyncio.as_completed(tasks):
                with suppress(MongoError):
                    if accepts(reply := await answer):
                        return reply
            await asyncio.gather(*tasks)
            return None
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    # -- the cluster's memory --------------------------------------------------------------------

    async def _read_catalog(
        self, config: SetPlan | None, shards: Sequence[SetPlan], router: str | None
    ) -> tuple[set[str], set[str]]:
        """Return the names of the registered shards and their sets, and those of removed ones."""
        host = router or (await self.wait_for_primary(config) if config else "")

        async def find(collection: str, **query: str) -> list[Document]:
            command = {"find": collection, "filter": query, "batchSize": _ROWS_MAX}
            return list((await self._run_on(host, command, "config"))["cursor"]["firstBatch"])

        try:
            rows = await find("shards")
        except MongoError as error:
            if error.code not in _DENIED or router:
                raise
            # Without a router, only the initiation of a set depends on the catalog.
            if new := [shard.name for shard in shards if not await self._exists(shard)]:
                raise MongoError(error.code, _NO_CATALOG.format(new[0])) from None
            return set(), set()
        registered = {name for row in rows for name in _names_of(row)}
        if all(shard.name in registered for shard in shards):
            return registered, set()
        removed = {name for row in await find("removedShards") for name in _names_of(row)}
        # Early releases have recorded a removal only in the changelog.
        removed |= {row["details"]["shard"] for row in await find("changelog", what="removeShard")}
        return registered, removed - registered

    async def _initiate_config(self, config: SetPlan, shards: Sequence[SetPlan]) -> bool:
        """Initiate the config servers. Return whether they have data, as after a restore."""
        has_data = False
        with suppress(MongoError):  # the localhost exception does not cover the question
            has_data = await self._has_data(config)
        for shard in () if has_data else shards:
            if await self.retry(f"the state of {shard.name}", partial(self._is_shard, shard)):
                await self._require_data(config, f"{shard.name} is a shard of an existing cluster")
                has_data = True
                break
        await self._initiate(config, {"configsvr": True})
        return has_data

    async def _is_shard(self, plan: SetPlan) -> bool:
        exists = await self._exists(plan)
        command, is_enabled = {"shardingState": 1}, itemgetter("enabled")
        try:
            return bool(await self._first(plan.hosts, command, is_enabled))
        except MongoError as error:
            if error.code in _DENIED:
                return exists and await self._states_a_shard(plan)
            if not exists:
                raise
        return bool((await self._run(await self.wait_for_primary(plan), command))["enabled"])

    async def _states_a_shard(self, plan: SetPlan) -> bool:
        """Ask in the way that needs no login: a cluster's users are lost with its catalog."""
        command = HELLO | {"internalClient": {identity.FIELD: True}}
        found = identity.Identity.of(await self._run(await self.wait_for_primary(plan), command))
        return found is not None and bool(found.shard)

    async def _has_data(self, plan: SetPlan) -> bool:
        def has_data(health: Document) -> object:
            return not health.get("member") or health["member"]["hasData"]

        return bool(await self._first(plan.hosts, {"psdbHealth": 1}, has_data))

    async def _require_data(self, plan: SetPlan, evidence: str) -> None:
        """Raise BootstrapError unless a member has data, as after a restore or a repair."""
        problem = f"{plan.name} was not initiated: {evidence}, but its members"

        async def attempt() -> bool:
            return await self._exists(plan) or await self._has_data(plan)

        try:
            has_data = await self.retry("them", attempt)
        except BootstrapError as error:
            raise BootstrapError(f"{problem} may be empty ({error}). {LOST_SET_REMEDY}") from None
        if not has_data:
            raise BootstrapError(f"{problem} are empty. {LOST_SET_REMEDY}")

    # -- changes ---------------------------------------------------------------------------------

    async def _initiate(self, plan: SetPlan, settings: Document) -> None:
        config = {"_id": plan.name, "members": member_rows(plan.hosts, plan.fields), **settings}
        await self.retry(
            f"{plan.name} to be initiated", partial(self._initiate_on, plan.hosts, config)
        )

    async def _initiate_on(self, hosts: Sequence[str], config: Document) -> bool:
        """Initiate on the first host, or on the one that has data, as after a repair."""
        try:
            await self._run(hosts[0], {"replSetInitiate": config})
        except MongoError as error:
            if error.code == Code.CANNOT_INITIALIZE_NODE_WITH_DATA and len(hosts) > 1:
                return await self._initiate_on(hosts[1:], config)
            if error.code != Code.ALREADY_INITIALIZED:
                raise
        return True

    async def wait_for_primary(self, plan: SetPlan) -> str:
        return await self.retry(f"a primary of {plan.name}", partial(self.find_primary, plan.hosts))

    async def find_primary(self, hosts: Sequence[str]) -> str | None:
        """Return the address of the writable primary, or None if the hosts know of none."""

        def names_primary(hello: Document) -> object:
            primary = hello.get("primary")
            return primary and (hello.get("isWritablePrimary") or primary not in hosts)

        hello = await self._first(hosts, HELLO, names_primary)
        return None if hello is None else str(hello["primary"])

    async def add_shard(self, router: str, name: str, address: str) -> None:
        """Add a shard through a router, unless the cluster has a shard with this name."""

        async def attempt() -> bool:
            shards = (await self._run(router, {"listShards": 1}))["shards"]
            if all(name not in _names_of(shard) for shard in shards):
                await self._run(router, {"addShard": address, "name": name})
            return True

        await self.retry(f"{name} to be added as a shard through {router}", attempt)


def member_rows(hosts: Sequence[str], fields: Sequence[Document]) -> list[Document]:
    """Return the `members` of a new replica set's configuration."""
    pairs = enumerate(zip_longest(hosts, fields))
    return [{**(more or {}), "_id": number, "host": host} for number, (host, more) in pairs]


def _names_of(shard: Document) -> tuple[str, str]:
    return shard["_id"], shard.get("host", "").rpartition("/")[0]
