"""`psdb status`: a cluster's problems and remedies, members, terms, lag, chunks and balancing.

Unreachable servers are reported instead of causing an error, because the command is most needed
when parts of the cluster are down.
"""

from __future__ import annotations

import asyncio
import json
import time
from typing import Final

import msgspec
from pymongo.errors import PyMongoError

from psdb.launch import access_warning
from psdb.status.report import UNKNOWN, StatusReport, has_role
from psdb.terminal.columns import columns
from psdb.terminal.failures import describe
from psdb.terminal.messages import format_duration, print_error, print_line
from psdb_base.documents.values import Document
from psdb_server.diagnostics import findings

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
        status = try_collect(addresses, check=check)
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
    is_split = any(row["kind"] == findings.Kind.CONFLICTING_SETS for row in status["findings"])
    if is_split or status["kind"] == "server":  # no server has stated its role
        return False
    if "catalogError" in status or any(has_role(one, UNKNOWN) for one in status["sets"]):
        return bool(status["writable"])
    return all(has_role(one, "PRIMARY") for one in status["sets"])


def try_collect(addresses: list[str], *, check: bool = False) -> Document | None:
    """Return the status, or print why there is none."""
    set_name = getattr(addresses, "set_name", "") if check else ""
    try:
        return collect(*addresses, check=check, set_name=set_name)
    except PyMongoError as error:
        print_error(describe(error), "psdb status")
    return None


def collect(*seeds: str, check: bool = False, set_name: str = "") -> Document:
    """Return the status as JSON-compatible values. Raises PyMongoError if all servers are down."""
    return asyncio.run(StatusReport(list(seeds), check=check).collect(set_name))


# -- rendering -------------------------------------------------------------------------------------


def render(status: Document) -> str:
    lines = [f"PSDB {status['version']}, {status['kind']} at {status['address']}"]
    if status.get("unprotected"):
        lines += ["", f"WARNING: {access_warning.MESSAGE}."]
        lines.append(f"  Affected servers: {', '.join(status['unprotected'])}")
    lines += [f"WARNING: {text}" for text in status.get("failedTasks", ())]
    for one in msgspec.convert(status.get("findings", []), list[findings.Finding]):
        lines += ["", f"{one.severity.upper()}: {one.member}: {one.cause}.", f"  {one.remedy}."]
        lines += [f"  This command loses {one.loses}."] * bool(one.loses)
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
        lines += ["", _verdict(status)]
    return "\n".join(lines)


def _verdict(status: Document) -> str:
    if not status["writable"]:
        return "Not every set can commit a write."
    if names := ", ".join(one["shard"] for one in status["sets"] if one.get("external")):
        return (
            f"The external shards have a primary, but no write was tried on them: {names}.\n"
            "Every other set can commit a write."
        )
    return "Every set can commit a write."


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
