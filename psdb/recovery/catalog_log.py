"""What the log of a config server says about the cluster: its shards, and destructive DDL."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct

from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times

_COORDINATORS: Final = "config.ddlCoordinators"
END_OF_TIME: Final = 1 << 64
_DESTRUCTIVE: Final = ("drop", "dropDatabase", "renameCollection")


class CoordinatedChange(Struct):
    """A drop or rename that the config server coordinates. Once it has begun, it will complete.

    Attributes:
        ns: The collection or database.
        began, wall_ms: The times of its first entry.
        ended: The cluster time of its last entry. Its entries on the shards lie between the two.
    """

    name: str
    ns: str
    began: int
    wall_ms: int
    ended: int = END_OF_TIME

    def includes(self, at: int, ns: str) -> bool:
        """Return whether a shard's drop or rename at a cluster time is a part of this change."""
        return self.began < at < self.ended and self.ns in (ns, ns.partition(".")[0])


def effects_on(ns: str, lines: Iterable[bytes]) -> Iterator[tuple[bytes, Effect]]:
    """Yield the effects on the documents of one collection, each with its entry."""
    mention = b'"ns":"%b"' % ns.encode()
    for line in lines:
        if mention in line:
            effects = LogEntry.parse(line).effects
            yield from ((line, one) for one in effects if one.ns == ns and one.op != "c")


def coordinated_changes(lines: Iterable[bytes]) -> list[CoordinatedChange]:
    """Return the changes that begin in a log, oldest first."""
    changes: list[CoordinatedChange] = []
    running: dict[int, CoordinatedChange] = {}
    for line, effect in effects_on(_COORDINATORS, lines):
        if effect.op == "i" and (state := effect.document) and state.get("op") in _DESTRUCTIVE:
            running[effect.rid] = CoordinatedChange(state["op"], state["_id"], *entry_times(line))
            changes.append(running[effect.rid])
        elif effect.op == "d" and effect.rid in running:
            running.pop(effect.rid).ended = entry_times(line)[0]
    return changes


def shard_changes(lines: Iterable[bytes]) -> list[tuple[int, str, bool]]:
    """Return the time and name of each shard that was added (True) or removed, oldest first.

    External shards do not count as added, because they have no journal.
    """
    return [
        (entry_times(line)[0], effect.document_key["_id"], effect.op == "i")
        for line, effect in effects_on("config.shards", lines)
        if effect.op == "d" or (effect.op == "i" and "engine" not in (effect.document or {}))
    ]
