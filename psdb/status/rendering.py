"""The text of `psdb status`: problems and remedies, members, terms, lag, chunks and balancing."""

from __future__ import annotations

from typing import Final

import msgspec

from psdb.launch import access_warning
from psdb.terminal.columns import columns
from psdb.terminal.messages import format_duration
from psdb_base.documents.values import Document
from psdb_server.diagnostics import findings

_ADDRESS_COLUMNS: Final = 24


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
    for row in status.get("backups", ()):
        lines += ["", f"backup to {row['name']}  lag {format_duration(row['lagSeconds'])}"]
        lines += [f"  WARNING: {row['problem']}"] * bool(row["problem"])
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
