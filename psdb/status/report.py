"""The contents of `psdb status`: the verdict on a deployment, and its members and chunks.

The verdict comes first, and the details are collected beside it. Requests for details can wait for
a server that is down, so they are abandoned at a deadline unless every server has answered.
An unreachable server is reported instead of causing an error: the command is most needed then.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime
from typing import Final

from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import PyMongoError

from psdb.client import relaying, topology
from psdb.client.target import Target
from psdb.status import balancing
from psdb.status.health import Servers, in_thread
from psdb.terminal.failures import describe
from psdb.terminal.messages import error_summary, print_error
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_base.version import PSDB_VERSION
from psdb_server.diagnostics import findings, index_differences, survey, verdict
from psdb_server.diagnostics.findings import SILENT
from psdb_server.diagnostics.survey import Answer
from psdb_world.real import RealClock

UNKNOWN: Final = "unknown"
"""The role of a server that neither this program nor a router could ask."""
_DEADLINE_SECONDS: Final = 3.5
_CATCH_UP_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.05


def has_role(group: Document, *roles: str) -> bool:
    return any(member["role"] in roles for member in group["members"])


def has_primaries(status: Document) -> bool:
    is_split = any(row["kind"] == findings.Kind.CONFLICTING_SETS for row in status["findings"])
    if is_split or status["kind"] == "server":  # no server has stated its role
        return False
    if "catalogError" in status or any(has_role(one, UNKNOWN) for one in status["sets"]):
        return bool(status["writable"])
    return all(has_role(one, "PRIMARY") for one in status["sets"])


def collect(target: Target, *, check: bool = False) -> Document:
    """Return the status as JSON-compatible values. Raises PyMongoError if all servers are down."""
    return asyncio.run(StatusReport(target, check=check).collect(target.set_name if check else ""))


def try_collect(target: Target, *, check: bool = False) -> Document | None:
    """Return the status, or print why there is none."""
    try:
        return collect(target, check=check)
    except PyMongoError as error:
        print_error(describe(error), "psdb status")
    return None


class StatusReport:
    """Collects one report."""

    def __init__(self, target: Target, *, check: bool) -> None:
        self._seeds = list(target.hosts)
        self._check = check
        self._servers = Servers(target)
        self._details: list[asyncio.Task[None]] = []
        self._router = ""
        self._status: Document = {
            "version": PSDB_VERSION,
            "sets": [],
            "unprotected": [],
            "failedTasks": [],
            "backups": [],
        }

    async def collect(self, set_name: str) -> Document:
        """Return JSON-compatible values. Raises PyMongoError if no server is running."""
        deadline = asyncio.get_running_loop().time() + _DEADLINE_SECONDS
        status = self._status
        try:
            answers = await survey.ask_all(self._seeds, self._examine, set_name)
            self._check_answered(answers)
            await index_differences.add_lists(answers, self._servers.run, PyMongoError)
            is_writable, found, members = verdict.reach(answers, RealClock().now_ms(), set_name)
            first = next((one for one in answers if one.hello), answers[0])
            status |= {"address": first.address, "kind": _kind(first.hello)}
            status |= {"writable": is_writable, "findings": findings.documents(found)}
            if name := next((one.set_name for one in members if one.named), ""):
                status["sets"].append(await self._replica_set(name, "", answers, members))
            is_whole = is_writable and not any(one.kind in SILENT for one in found)
            await self._finish_details(None if is_whole else deadline)
        finally:
            await self._servers.close()
        return status | ({"checked": True} if self._check else {})

    def _check_answered(self, answers: list[Answer]) -> None:
        """Raise the driver's error if all servers are silent, or refuse the password."""
        errors = self._servers.errors
        rest = [one for one in answers if not (one.failure and one.failure.kind in SILENT)]
        codes = {getattr(errors.get(one.address), "code", None) for one in rest}
        if errors and codes <= {Code.AUTHENTICATION_FAILED}:
            raise errors[rest[0].address] if rest else next(iter(errors.values()))

    async def _finish_details(self, deadline: float | None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                for task in self._details:  # the list grows as servers are discovered
                    await task
        for task in self._details:
            task.cancel()
        status = self._status
        if self._router and not status["sets"]:
            status.setdefault("catalogError", "the config servers have not answered in time")
        elif self._router:
            status.setdefault("balancer", _unknown_balancer(["it has not answered in time"]))

    async def _greet(self, address: str) -> Answer:
        if self._router and address not in self._seeds:
            answer = await self._servers.greet_through(self._router, address)
        else:
            answer = await self._servers.greet(address)
        if answer.failure is None:
            self._details.append(asyncio.create_task(self._add_warnings(address)))
        return answer

    async def _examine(self, address: str) -> Answer:
        answer = await self._greet(address)
        if answer.failure is not None:
            return answer
        self._details.append(asyncio.create_task(self._add_backups(address)))
        if topology.is_router(answer.hello) and address in self._seeds and not self._router:
            self._router = address
            self._details.append(asyncio.create_task(self._add_cluster(address)))
        return await self._servers.examine(answer, check=self._check)

    async def _add_warnings(self, address: str) -> None:
        """Ask each server itself, because their settings differ during a rolling change."""
        with suppress(PyMongoError):  # the user lacks a privilege
            tasks = balancing.failed_tasks(await self._servers.run(address, {"serverStatus": 1}))
            self._status["failedTasks"] += [f"{address}: {text}" for text in tasks]
            if await self._servers.has_unenforced_users(address):
                self._status["unprotected"] = sorted([*self._status["unprotected"], address])

    async def _add_backups(self, address: str) -> None:
        with suppress(PyMongoError):  # the user lacks a privilege, or there is no primary
            reply = await self._servers.run(address, {"psdbBackupStatus": 1})
            self._status["backups"] = reply["backups"] or self._status["backups"]

    async def _add_cluster(self, router: str) -> None:
        client, status = self._servers.client(router), self._status
        try:
            shards = await in_thread(topology.shards, client)
            config = await in_thread(topology.config_servers, client)
            status |= await in_thread(_routers_and_chunks, client)
        except PyMongoError as error:  # the findings name the config servers' problem
            if getattr(error, "code", None) == Code.UNAUTHORIZED:
                raise
            status["catalogError"] = error_summary(error)
            return
        groups = [self._shard(shard) for shard in shards]
        groups += [self._group(config, "config servers")] if config else []
        status["sets"] += await asyncio.gather(*groups)
        # The balancer's commands would wait for the missing primary.
        problems = [
            f"{one['name']} has no primary"
            for one in status["sets"]
            if not has_role(one, "PRIMARY", UNKNOWN)
        ]
        try:
            if not problems:
                namespaces = list(status["chunks"])
                status["balancer"] = await in_thread(balancing.report, client, namespaces, shards)
                return
        except PyMongoError as error:
            problems = [error_summary(error)]
        status["balancer"] = _unknown_balancer(problems)

    async def _shard(self, shard: topology.ServerGroup) -> Document:
        draining = {"draining": True} if shard.draining else {}
        zones = {"zones": list(shard.zones)} if shard.zones else {}
        external = {"external": True} if shard.is_external else {}
        return (
            await self._group(shard, "shard") | {"shard": shard.name} | draining | zones | external
        )

    async def _group(self, group: topology.ServerGroup, role: str) -> Document:
        address, name = group.addresses[0], group.set_name
        in_process = address.startswith(topology.IN_PROCESS)
        if name and not in_process:
            answers = await survey.ask_all(group.addresses, self._greet, name)
            members = verdict.ranked([one for one in answers if not one.is_outside(name)])
            return await self._replica_set(name, role, answers, members)
        is_up = in_process or (await self._greet(address)).hello
        rows = [self._row(address, "PRIMARY" if is_up else "unreachable")]
        return {"name": group.name, "role": role, "term": None, "members": rows}

    async def _replica_set(
        self, name: str, role: str, answers: list[Answer], members: list[Answer]
    ) -> Document:
        """Describe a replica set as its best informed member sees it, or else as each answered."""
        for member in members:
            if member.failure is None:
                with suppress(PyMongoError):
                    reply = await self._servers.run(member.address, {"replSetGetStatus": 1})
                    silent = [one.address for one in answers if not one.hello]
                    rows = await member_rows(self._servers, reply["members"], silent)
                    return {"name": name, "role": role, "term": int(reply["term"]), "members": rows}
        rows = []
        for one in answers:
            state = topology.role_of(one.hello) if one in members else "unreachable"
            state = "REMOVED" if one.reports(findings.Kind.REMOVED) else state
            rows.append(self._row(one.address, state))
        return {"name": name, "role": role, "term": None, "members": rows}

    def _row(self, address: str, role: str) -> Document:
        if role == "unreachable" and (obstacle := self._servers.obstacles.get(address)):
            return {"address": address, "role": UNKNOWN, "reason": relaying.unseen(obstacle)}
        error = self._servers.errors.get(address)
        reason = {} if error is None else {"reason": error_summary(error)}
        return {"address": address, "role": role} | reason


def _kind(hello: Document) -> str:
    if topology.is_router(hello):
        return "router"
    if "setName" in hello or hello.get("isreplicaset"):
        return "member"
    return "standalone" if hello else "server"


def _unknown_balancer(problems: list[str]) -> Document:
    return {"enabled": None, "pending": [], "problems": problems}


def _routers_and_chunks(client: MongoClient[Document]) -> Document:
    rows = topology.routers(client)
    routers = [{"address": row["_id"], "up": int(row.get("up", 0))} for row in rows]
    return {"routers": routers, "chunks": _chunks(topology.config_database(client))}


def _chunks(catalog: Database[Document]) -> Document:
    """Count the chunks of each sharded collection on each shard."""
    names = {
        row["uuid"]: row["_id"] for row in catalog["collections"].find({"uuid": {"$exists": True}})
    }
    rows = catalog["chunks"].aggregate(
        [{"$group": {"_id": {"uuid": "$uuid", "shard": "$shard"}, "n": {"$sum": 1}}}]
    )
    counts: Document = {name: {} for name in sorted(names.values())}
    for row in rows:
        name = names.get(row["_id"]["uuid"])
        if name is not None:
            counts[name][row["_id"]["shard"]] = row["n"]
    return counts


async def member_rows(servers: Servers, rows: list[Document], silent: list[str]) -> list[Document]:
    """Reduce the members of a `replSetGetStatus` reply to the displayed fields."""
    primary = next((row for row in rows if row["stateStr"] == "PRIMARY"), None)

    async def reduce(row: Document) -> Document:
        is_up = row.get("health", 1)
        member = {"address": row["name"], "role": row["stateStr"] if is_up else "unreachable"}
        if is_up and row["name"] in silent:
            # The role stays, because the member may be reachable by its peers alone.
            member["reason"] = "(does not reply; last known role)"
        elif is_up and primary is not None and _has_log(row):
            member["lagSeconds"] = await _lag(servers, row, primary["optimeDate"])
        if is_up and "uptime" in row:
            member["uptimeSeconds"] = int(row["uptime"])
        return member

    return await asyncio.gather(*map(reduce, rows))


def _has_log(row: Document) -> bool:
    """A member without entries reports the start of 1970 as the time of its last."""
    return "optimeDate" in row and row["optimeDate"].year > 1970


async def _lag(servers: Servers, row: Document, newest: datetime) -> float:
    """Return the seconds by which a member is behind the primary's write at `newest`.

    The row comes from a heartbeat, which may precede that write. After an idle period, the whole
    period would then count as lag. So a member that seems behind is asked itself for a moment.
    """
    written: datetime = row["optimeDate"]
    with suppress(PyMongoError, KeyError, TimeoutError):
        async with asyncio.timeout(_CATCH_UP_SECONDS):
            while written < newest:
                hello = await servers.run(row["name"], {"hello": 1})
                written = hello["lastWrite"]["opTime"]["ts"].as_datetime().replace(tzinfo=None)
                await asyncio.sleep(_POLL_SECONDS)
    return max(0.0, (newest - written).total_seconds())
