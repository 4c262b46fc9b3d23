"""The running work of a deployment: one row for each piece of it, and the way to end it.

A piece of work has several `currentOp` entries: the client's request, its parts on the shards, and
perhaps a coordinator. Killing the request ends only the wait for a coordinator, so each kind of
work has its own way to be stopped, and some have none. A row lasts as long as any of its entries.

| Work | Its entries share | It is ended by |
|---|---|---|
| A read or a write | The session, which runs one request at a time | `killOp` of all entries |
| An index build | The collection and the first index | `killOp` on the shards, and a rollback |
| A chunk migration | The collection | `killOp` on the donor, until the commit begins |
| A resharding | The collection | Its abort command |
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import bson
from bson.errors import BSONError

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.monitoring.operation_rows import (
    APP_NAME,
    is_monitoring_query,
    is_user_command,
    namespace_of,
)
from psdb.dashboard.monitoring.schedule import POLL_SECONDS
from psdb.status import balancing
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import DECLARATIONS, declared

_MIGRATION: Final = "MoveChunk"
_INDEX_COORDINATOR: Final = "CreateIndexesCoordinator"
_BUILD: Final = re.compile(r"create(Search)?Indexes")
_FIRST_NAME: Final = re.compile(r"\{ ([^:]+):")
_INDEX_NAME: Final = re.compile(r'\bname: "([^"]*)"')
_CLOCK_SLACK_MS: Final = 100


class Operation(NamedTuple):
    """An entry of `currentOp`, and the address of the server that has listed it."""

    server: str
    entry: Document

    @property
    def command(self) -> Document:
        return self.entry.get("command") or {}

    @property
    def name(self) -> str:
        if found := _FIRST_NAME.match(str(self.command.get("$truncated", ""))):
            return found[1]
        return next(iter(self.command), "")

    @property
    def ns(self) -> str:
        return namespace_of(self.entry.get("ns", ""), "" if self.is_coordinator else self.name)

    @property
    def ms(self) -> int:
        return int(self.entry.get("microsecs_running", 0)) // 1000

    @property
    def session(self) -> bytes:
        return bytes(self.entry.get("lsid", {}).get("id", b""))

    @property
    def is_coordinator(self) -> bool:
        desc = str(self.entry.get("desc"))
        return desc == _MIGRATION or (desc.endswith("Coordinator") and "Transaction" not in desc)

    @property
    def is_of_user(self) -> bool:
        """Whether it is an active operation that an application has caused."""
        if not (self.name and self.entry.get("active")) or self.entry.get("appName") == APP_NAME:
            return False
        return is_user_command(self.name) and not is_monitoring_query(self.command)

    @property
    def build(self) -> tuple[str, str, str] | None:
        """What the entries of one index build have in common, or None for other work."""
        return (self.name, self.ns, self._first_index()) if _BUILD.fullmatch(self.name) else None

    def _first_index(self) -> str:
        match self.command:
            case {"indexes": [{"name": name}, *_]} | {"name": name}:
                return str(name)
            case {"$truncated": str(text)} if found := _INDEX_NAME.search(text):
                return found[1]
        return "default"

    def awaits(self, coordinator: Operation) -> bool:
        """Return whether this request is one that a coordinator will answer."""
        names = self.ns.removesuffix(".$cmd"), self.command.get(self.name)
        if declared(self.name).kind is not Kind.DDL or coordinator.ns not in names:
            return False
        entry = coordinator.entry
        if "provenance" in entry:
            return bool(self.name == entry["provenance"])
        if entry["desc"] == _MIGRATION:  # other moves of the collection wait their turn
            recipient = self.command.get("to", self.command.get("toShard"))
            return recipient is not None and recipient == coordinator.command.get("toShard")
        return (self.name == "createIndexes") == bool(entry["desc"] == _INDEX_COORDINATOR)


class Step(NamedTuple):
    """An `admin` command that helps to end some work. `is_done` if the server has received it."""

    server: str
    command: Document
    is_done: bool


def _kill(operation: Operation) -> Step:
    entry = operation.entry
    return Step(operation.server, {"killOp": 1, "op": entry["opid"]}, "killPending" in entry)


@dataclass(slots=True)
class Work:
    """The entries of one piece of work. The client's request, if it still runs, is the first."""

    operations: list[Operation] = field(default_factory=list)

    @property
    def parts(self) -> list[str]:
        """The names of its entries, by which the page recognizes it while entries come and go."""
        return [
            f"{one.server} {one.entry['opid']}"
            if "opid" in one.entry
            else f"{one.entry.get('desc')} {one.ns} {one.command.get('new', '')}"
            for one in self.operations
        ]

    @property
    def remark(self) -> str:
        """What a user who has stopped it should know."""
        if self.operations[0].entry.get("desc") == _MIGRATION:  # no client is waiting for it
            return "The balancer may start this move again. sh.stopBalancer() prevents that."
        return ""

    def way_to_stop(self) -> list[Step] | str:
        """Return the steps that end it, or a sentence for the place of the button."""
        first = self.operations[0]
        coordinator = next((one for one in self.operations if one.is_coordinator), None)
        own = [one for one in self.operations if "opid" in one.entry and not one.is_coordinator]
        if first.name == "createIndexes":
            on_shards = [one for one in own if "shard" in one.entry]
            if on_shards or coordinator is None:
                return list(map(_kill, on_shards or own))
        if first.name == "createSearchIndexes" and first.build:
            db, _, name = map(json.dumps, first.ns.partition("."))
            drop = f"getCollection({name}).dropSearchIndex({json.dumps(first.build[2])})"
            return f"Dropping the index ends the build: db.getSiblingDB({db}).{drop}"
        if coordinator is not None:
            return _way_to_abort(coordinator)
        row = declared(first.name)
        outlives_request = row.kind is Kind.DDL or (row.kind is Kind.CONTROL and row.writes)
        if outlives_request and not any(one.entry.get("waitingForLock") for one in own):
            return "It cannot be stopped."
        return list(map(_kill, own))

    def row(self) -> Document:
        first, way = self.operations[0], self.way_to_stop()
        entries = [one.entry for one in self.operations]
        progress = [one["progress"] for one in entries if "progress" in one]
        done, total = (sum(one.get(name, 0) for one in progress) for name in ("done", "total"))
        return {
            "parts": self.parts,
            "ns": first.ns,
            "command": self._text(),
            "progress": f"{done:,} of {total:,} documents" if total else "",
            "client": first.entry.get("client") or first.entry.get("client_s") or "",
            "app": first.entry.get("appName", ""),
            "ms": max(one.ms for one in self.operations),
            "obstacle": way if isinstance(way, str) else "",
            "killed": not isinstance(way, str) and all(step.is_done for step in way),
        }

    def _text(self) -> str:
        first = self.operations[0]
        if first.is_coordinator:
            moves = balancing.running_moves([first.entry])
            return moves[0] if moves else str(first.entry["desc"])
        # A router forwards the statements of a write without decoding them. A shard may have
        # them in another command, such as an `update` for a `bulkWrite`.
        for part in self.operations if declared(first.name).statements else ():
            if found := {
                name: part.command[name]
                for name in (declared(part.name).statements, "$truncated")
                if name in part.command
            }:
                return _command_text({first.name: first.command.get(first.name)} | found)
        return _command_text(first.command)


def _way_to_abort(coordinator: Operation) -> list[Step] | str:
    entry = coordinator.entry
    began_by = entry.get("provenance", "")
    if (abort := f"abort{began_by[:1].upper()}{began_by[1:]}") in DECLARATIONS:
        if entry.get("coordinatorState") != "committing":
            is_done = bool(coordinator.command.get("aborted"))
            return [Step(coordinator.server, {abort: coordinator.ns}, is_done)]
    elif entry["desc"] == _MIGRATION:
        if entry.get("currentPhase", "cloning") == "cloning" and "opid" in entry:
            return [_kill(coordinator)]
    elif entry["desc"] == _INDEX_COORDINATOR:
        is_undone = entry.get("currentPhase") == "rollback"
        return "It is being rolled back." if is_undone else "It is waiting for the shards."
    else:
        return "It cannot be stopped."
    return "It is being committed, and can no longer be stopped."


def _command_text(command: Document) -> str:
    if "$truncated" in command:
        return str(command["$truncated"])
    shown: dict[str, Any] = {
        name: value
        for name, value in command.items()
        if not name.startswith("$") and name not in ("lsid", "txnNumber")
    }
    with suppress(BSONError, MongoError, ValueError):
        return format_value(bson_codec.decode(bson.encode(shown)))
    return next(iter(shown), "")


def running_work(own: Iterable[Operation], of_shards: Iterable[Operation]) -> list[Work]:
    """Group entries into pieces of work, the longest first.

    Args:
        own: The entries of the servers to which clients connect.
        of_shards: The shards' entries, which a router has listed before its own.
    """
    own, of_shards = list(own), list(of_shards)
    coordinators = [one for one in of_shards or own if one.is_coordinator]
    found: list[Work] = []
    builds: dict[tuple[str, str, str], Work] = {}
    sessions: dict[bytes, Work] = {}
    for one in [*own, *of_shards]:
        is_request = "shard" not in one.entry
        if one.is_coordinator or "opid" not in one.entry:
            continue
        if not one.is_of_user:
            if is_request and one.session and one.entry.get("active"):
                sessions.setdefault(one.session, Work([one]))  # which hides its parts
            continue
        work = None if is_request else _request(one, sessions)
        if one.build:
            work = builds.get(one.build)
        if work is None:
            if not (is_request or one.build or _stands_alone(one)):
                continue
            found.append(work := Work())
            if one.build:
                builds[one.build] = work
            if one.session:
                sessions.setdefault(one.session, work)
        work.operations.append(one)
    for coordinator in coordinators:
        _attach(coordinator, found)
    return sorted(found, key=lambda work: -max(one.ms for one in work.operations))


def _request(part: Operation, sessions: dict[bytes, Work]) -> Work | None:
    """Return the work of a shard's entry. An entry that is older belongs to an earlier request."""
    work = sessions.get(part.session)
    if work is None or "shard" in work.operations[0].entry:
        return work
    first = work.operations[0]
    reads_ahead = first.name == "getMore" or not first.is_of_user
    return work if reads_ahead or part.ms <= first.ms + _CLOCK_SLACK_MS else None


def _stands_alone(part: Operation) -> bool:
    """Return whether a shard's entry without a request is work of its own.

    Only a client's connection has metadata. A server's short operation is a part of a request that
    has ended since, and a long one may come from a router that is out of reach.
    """
    return "clientMetadata" in part.entry or bool(part.session and part.ms >= POLL_SECONDS * 1000)


def _attach(coordinator: Operation, found: list[Work]) -> None:
    """Add a coordinator to the work that waits for it, or else as work of its own."""
    waiting = [work for work in found if work.operations[0].awaits(coordinator)]
    free = [work for work in waiting if not any(one.is_coordinator for one in work.operations)]
    if free:
        max(free, key=lambda work: work.operations[0].ms).operations.append(coordinator)
    else:
        found.append(Work([coordinator]))
