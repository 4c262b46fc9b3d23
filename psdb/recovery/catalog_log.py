"""What the log of a config server says about the cluster: its shards, and destructive DDL."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times

_COORDINATORS: Final = "config.ddlCoordinators"
END_OF_TIME: Final = 1 << 64
CATALOG_CHANGES: Final = ("dropDatabase", "renameCollection", "drop", "dropIndexes")
"""The destructive ones, in the order in which they name a command that has several kinds."""


class CoordinatedChange(Struct):
    """A drop or rename that the config server coordinates. Once it has begun, recovery resumes it.

    Attributes:
        ns: The collection or database.
        target: The new name in a rename, whose collection it may replace.
        began, wall_ms: The times of its first entry.
        ended: The cluster time of its last entry. Its entries on the shards lie between the two.
    """

    name: str
    ns: str
    began: int
    wall_ms: int
    target: str = ""
    ended: int = END_OF_TIME

    @property
    def may_fail(self) -> bool:
        return self.name in ("dropIndexes", "renameCollection")

    def includes(self, at: int, ns: str) -> bool:
        """Return whether a shard's drop or rename at a cluster time is a part of this change."""
        is_affected = ns == self.target or self.ns in (ns, ns.partition(".")[0])
        return self.began < at < self.ended and is_affected


def outermost(changes: Iterable[CoordinatedChange], at: int, ns: str) -> CoordinatedChange | None:
    """Return the change that an entry belongs to. The drop of a database includes others."""
    return next((one for one in changes if one.includes(at, ns)), None)


def effects_on(ns: str, lines: Iterable[bytes]) -> Iterator[tuple[bytes, Effect]]:
    """Yield the effects on the documents of one collection, each with its entry."""
    mention = b'"ns":"%b"' % ns.encode()
    for line in lines:
        if mention in line:
            effects = LogEntry.parse(line).effects
            yield from ((line, one) for one in effects if one.ns == ns and one.op != "c")


def coordinated_changes(
    lines: Iterable[bytes], names: Container[str] = CATALOG_CHANGES
) -> list[CoordinatedChange]:
    """Return the changes of some kinds that begin in a log, oldest first."""
    changes: list[CoordinatedChange] = []
    running: dict[int, CoordinatedChange] = {}
    for line, effect in effects_on(_COORDINATORS, lines):
        if effect.op == "i" and (state := effect.document) and _command(state) in names:
            times, target = entry_times(line), state.get("to", "")
            running[effect.rid] = CoordinatedChange(_command(state), state["_id"], *times, target)
            changes.append(running[effect.rid])
        elif effect.op == "d" and effect.rid in running:
            running.pop(effect.rid).ended = entry_times(line)[0]
    return changes


def _command(state: Document) -> str:
    """Return the name of the command that a coordinator runs."""
    if state.get("op") == "alter":
        return next(iter(bson_codec.decode(state["command"])))
    return str(state.get("op"))


def shard_changes(lines: Iterable[bytes]) -> list[tuple[int, str, bool]]:
    """Return the time and name of each shard that was added (True) or removed, oldest first.

    External shards do not count as added, because they have no journal.
    """
    return [
        (entry_times(line)[0], effect.document_key["_id"], effect.op == "i")
        for line, effect in effects_on("config.shards", lines)
        if effect.op == "d" or (effect.op == "i" and "engine" not in (effect.document or {}))
    ]
