"""`psdb status`: a cluster's problems and remedies, members, terms, lag, chunks and balancing.

Unreachable servers are reported instead of causing an error, because the command is most needed
when parts of the cluster are down.
"""

from __future__ import annotations

import json
import time
from contextlib import ExitStack, suppress
from datetime import datetime
from typing import Final

from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

from psdb.cli.columns import columns
from psdb.cli.failures import describe
from psdb.cli.messages import error_summary, format_duration, print_error, print_line
from psdb.launch import access_warning
from psdb.tools import balancing, health, topology
from psdb.tools.connecting import direct_client
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_base.version import PSDB_VERSION
from psdb_server.diagnostics import findings

_TIMEOUT_MS: Final = 2000
_CATCH_UP_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.05
_CLEAR: Final = "\x1b[H\x1b[2J"
_ADDRESS_COLUMNS: Final = 24


def show(
    addresses: list[str], *, as_json: bool, watch_seconds: float | None, check: bool = False
) -> int:
    """Print the status, repeatedly with `watch_seconds`.

    Returns 1 if no server responds, or if a shard or replica set has no primary. With `check`,
    returns 0 only if every set has committed a test write.
    """
    while True:
        status = collect_from_first(addresses, check=check)
        if status is not None:
            text = json.dumps(status) if as_json else render(status)
            clear = _CLEAR if watch_seconds is not None and not as_json else ""
            print_line(f"{clear}{text}")
        if watch_seconds is None:
            if status is None:
                return 1
            return int(not (status["writable"] if check else _has_primaries(status)))
        try:
            time.sleep(watch_seconds)
        except KeyboardInterrupt:
            return 0


def _has_primaries(status: Document) -> bool:
    return "catalogError" not in status and all(map(_has_primary, status["sets"]))


def _has_primary(group: Document) -> bool:
    return any(member["role"] == "PRIMARY" for member in group["members"])


# -- collecting ------------------------------------------------------------------------------------


def collect_from_first(addresses: list[str], *, check: bool = False) -> Document | None:
    set_name = getattr(addresses, "set_name", "") if check else ""
    for address in addresses:
        try:
            return collect(address, check=check, set_name=set_name)
        except PyMongoError as error:
            print_error(describe(error), "psdb status")
    return None


def collect(address: str, *, check: bool = False, set_name: str = "") -> Document:
    """Return the status as JSON-compatible values. Raises PyMongoError if the server is down."""
    with _client(address) as client:
        hello = client.admin.command("hello")
        if set_name:
            _check_set(address, hello, set_name)
        status: Document = {"address": address, "version": PSDB_VERSION, "sets": []}
        if topology.is_router(hello):
            status["kind"] = "router"
            try:
                _add_cluster(client, status)
            except PyMongoError as error:  # the findings name the config servers' problem
                if getattr(error, "code", None) == Code.UNAUTHORIZED:
                    raise
                status["catalogError"] = error_summary(error)
        elif "setName" in hello:
            status["kind"] = "member"
            status["sets"].append(_replica_set(hello["setName"], "", [address, *hello["hosts"]]))
        else:
            status["kind"] = "member" if hello.get("isreplicaset") else "standalone"
    _add_warnings(status)
    _add_health(status, check=check)
    return status


def _check_set(address: str, hello: Document, name: str) -> None:
    """Refuse a server that has taken over the address of a set's member."""
    if hello.get("setName") != name and not hello.get("isreplicaset"):
        raise PyMongoError(f"{address} is not a member of the replica set {name}")


def _add_health(status: Document, *, check: bool) -> None:
    sets = status["sets"] if status["kind"] == "member" else ()
    # Whatever answers at an address that the set itself cannot reach may belong to another set.
    members = [
        m["address"] for group in sets for m in group["members"] if m["role"] != "unreachable"
    ]
    with ExitStack() as stack:
        timeout_ms = health.REPLY_MS if check else 5 * _TIMEOUT_MS
        clients = {
            address: stack.enter_context(
                direct_client(address, _TIMEOUT_MS, socketTimeoutMS=timeout_ms)
            )
            for address in dict.fromkeys([status["address"], *members])
        }
        status |= health.ask(clients, check=check)
    if status["writable"] is None:  # an earlier release, or MongoDB
        status["writable"] = _has_primaries(status)
    if check:
        status["checked"] = True


def _add_warnings(status: Document) -> None:
    """Ask each server itself, because their settings differ during a rolling change."""
    members = {
        member["address"]: member
        for group in status["sets"]
        for member in group["members"]
        if member["role"] != "unreachable" and not member["address"].startswith(topology.IN_PROCESS)
    }
    status["unprotected"], status["failedTasks"] = [], []
    for address in dict.fromkeys([status["address"], *members]):
        try:
            with _client(address) as client:
                client.admin.command("ping")  # after a refused login, PyMongo reports no reply
                if topology.has_unenforced_users(client):
                    status["unprotected"].append(address)
                tasks = balancing.failed_tasks(client.admin.command("serverStatus"))
                status["failedTasks"] += [f"{address}: {text}" for text in tasks]
        except ConnectionFailure:
            # The role stays, because the member may be reachable by its peers alone.
            members.get(address, {})["reason"] = "(does not reply; last known role)"
        except PyMongoError:
            continue  # this server lacks the user, or the user a privilege


def _add_cluster(client: MongoClient[Document], status: Document) -> None:
    shards = topology.shards(client)
    for shard in shards:
        draining = {"draining": True} if shard.draining else {}
        zones = {"zones": list(shard.zones)} if shard.zones else {}
        status["sets"].append(_group(shard, "shard") | {"shard": shard.name} | draining | zones)
    config = topology.config_servers(client)
    if config is not None:
        status["sets"].append(_group(config, "config servers"))
    catalog = topology.config_database(client)
    status["routers"] = [
        {"address": row["_id"], "up": int(row.get("up", 0))}
        for row in catalog["mongos"].find().sort("_id")
    ]
    status["chunks"] = _chunks(catalog)
    # The balancer's commands would wait for the missing primary.
    stalled = [group["name"] for group in status["sets"] if not _has_primary(group)]
    problems = [f"{name} has no primary" for name in stalled]
    try:
        if not stalled:
            status["balancer"] = balancing.report(client, list(status["chunks"]), shards)
            return
    except PyMongoError as error:
        problems = [error_summary(error)]
    status["balancer"] = {"enabled": None, "pending": [], "problems": problems}


def _group(group: topology.ServerGroup, role: str) -> Document:
    address = group.addresses[0]
    in_process = address.startswith(topology.IN_PROCESS)
    if group.set_name and not in_process:
        return _replica_set(group.set_name, role, group.addresses)
    state = "PRIMARY" if in_process or _responds(address) else "unreachable"
    members = [{"address": address, "role": state}]
    return {"name": group.name, "role": role, "term": None, "members": members}


def _responds(address: str) -> bool:
    try:
        with _client(address, logs_in=False) as client:
            client.admin.command("ping")
    except PyMongoError:
        return False
    return True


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


def _replica_set(name: str, role: str, addresses: list[str]) -> Document:
    """Describe a replica set as seen by the first member that responds."""
    members = []
    for address in dict.fromkeys(addresses):
        try:
            with _client(address) as client:
                _check_set(address, client.admin.command("hello"), name)
                return _summarize(name, role, client.admin.command("replSetGetStatus"))
        except PyMongoError as error:
            state = _role(address) if isinstance(error, OperationFailure) else "unreachable"
            members.append({"address": address, "role": state, "reason": error_summary(error)})
    return {"name": name, "role": role, "term": None, "members": members}


def _role(address: str) -> str:
    """Return the role of a member that refuses the user, as a shard without that user does."""
    with suppress(PyMongoError), _client(address, logs_in=False) as client:
        return topology.role_of(client.admin.command("hello"))
    return "unreachable"


def _summarize(name: str, role: str, reply: Document) -> Document:
    """Reduce a `replSetGetStatus` reply to the displayed fields."""
    primary = next((row for row in reply["members"] if row["stateStr"] == "PRIMARY"), None)
    deadline = time.monotonic() + _CATCH_UP_SECONDS
    members = []
    for row in reply["members"]:
        member: Document = {
            "address": row["name"],
            "role": row["stateStr"] if row.get("health", 1) else "unreachable",
        }
        if primary is not None and "optimeDate" in row and row.get("health", 1):
            member["lagSeconds"] = _lag(row, primary["optimeDate"], deadline)
        if "uptime" in row:
            member["uptimeSeconds"] = int(row["uptime"])
        members.append(member)
    return {"name": name, "role": role, "term": int(reply["term"]), "members": members}


def _lag(row: Document, newest: datetime, deadline: float) -> float:
    """Return the seconds by which a member is behind the primary's write at `newest`.

    The row comes from a heartbeat, which may precede that write. After an idle period, the whole
    period would then count as lag. So a member that seems behind is asked itself until `deadline`.
    """
    written: datetime = row["optimeDate"]
    if written < newest:
        with suppress(PyMongoError, KeyError), _client(row["name"], logs_in=False) as client:
            while True:
                stamp = client.admin.command("hello")["lastWrite"]["opTime"]["ts"]
                written = stamp.as_datetime().replace(tzinfo=None)
                if written >= newest or time.monotonic() > deadline:
                    break
                time.sleep(_POLL_SECONDS)
    return max(0.0, (newest - written).total_seconds())


def _client(address: str, *, logs_in: bool = True) -> MongoClient[Document]:
    return direct_client(address, _TIMEOUT_MS, logs_in=logs_in, socketTimeoutMS=5 * _TIMEOUT_MS)


# -- rendering -------------------------------------------------------------------------------------


def render(status: Document) -> str:
    lines = [f"PSDB {status['version']}, {status['kind']} at {status['address']}"]
    if status.get("unprotected"):
        lines += ["", f"WARNING: {access_warning.MESSAGE}."]
        lines.append(f"  Affected servers: {', '.join(status['unprotected'])}")
    lines += [f"WARNING: {text}" for text in status.get("failedTasks", ())]
    for one in findings.parse(status):
        lines += ["", f"{one.severity.upper()}: {one.member}: {one.cause}.", f"  {one.remedy}."]
        lines += [f"  On {one.run_on}: {one.command}"] * bool(one.command)
    if "catalogError" in status:
        lines += ["", f"The catalog cannot be read: {status['catalogError']}"]
    for replica in status["sets"]:
        lines += ["", _title(replica)]
        lines += [_member_line(member) for member in replica["members"]]
    if status.get("routers"):
        lines += ["", "routers"]
        lines += [
            f"  {row['address']:<{_ADDRESS_COLUMNS}} up {format_duration(row['up'])}"
            for row in status["routers"]
        ]
    if status.get("chunks"):
        lines += ["", *_chunk_lines(status)]
    if "balancer" in status:
        lines += ["", *_balancer_lines(status["balancer"])]
    if status.get("checked"):
        lines += ["", f"{'Every' if status['writable'] else 'Not every'} set can commit a write."]
    return "\n".join(lines)


def _balancer_lines(balancer: Document) -> list[str]:
    state = {True: "on", False: "off", None: "unknown"}[balancer["enabled"]]
    notes = [*balancer["pending"], *(f"WARNING: {text}" for text in balancer["problems"])]
    return [f"balancer {state}{'' if notes else ', nothing to do'}", *(f"  {one}" for one in notes)]


def _title(replica: Document) -> str:
    kind = f" ({replica['role']})" if replica["role"] else ""
    term = f"  term {replica['term']}" if replica["term"] is not None else ""
    draining = "  draining" if replica.get("draining") else ""
    zones = f"  zones {', '.join(replica['zones'])}" if "zones" in replica else ""
    return f"{replica['name']}{kind}{term}{draining}{zones}"


def _member_line(member: Document) -> str:
    text = f"  {member['address']:<{_ADDRESS_COLUMNS}} {member['role']:<11}"
    if member.get("lagSeconds"):
        text += f" lag {member['lagSeconds']:g} s"
    if "uptimeSeconds" in member:
        text += f"  up {format_duration(member['uptimeSeconds'])}"
    if "reason" in member:
        text += f" {member['reason']}"
    return text.rstrip()


def _chunk_lines(status: Document) -> list[str]:
    shards = [group["shard"] for group in status["sets"] if "shard" in group]
    rows = [
        (name, *(counts.get(shard, 0) for shard in shards))
        for name, counts in status["chunks"].items()
    ]
    return columns(("chunks", *shards), rows, min_width=6)
