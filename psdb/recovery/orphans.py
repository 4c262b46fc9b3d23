"""The orphans among the documents of a dropped collection, as the shards' logs show them.

A migrated document is on two shards until the donor deletes its range, and the drop of each part
counts it. The surplus is what migrations have inserted, less what they and range deletions have
deleted. Counting the orphans during the drop would make it read them all.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable
from typing import Final

from psdb_store.log.entry import Effect

_DELETIONS: Final = "config.rangeDeletions"
_MARKS: Final = (b'"ns":"%b"' % _DELETIONS.encode(), b'"by":"migration"')


def may_concern_orphans(line: bytes) -> bool:
    return any(mark in line for mark in _MARKS)


class Orphans:
    """Takes the effects of one log after another. A collection is identified by its UUID."""

    def __init__(self) -> None:
        self._tasks: defaultdict[Hashable, dict[int, bytes]] = defaultdict(dict)
        self._surplus: Counter[bytes] = Counter()
        self._in_drops: Counter[bytes] = Counter()

    def add(self, log: Hashable, effect: Effect, *, is_coordinated: bool) -> None:
        tasks, uuid = self._tasks[log], bytes(effect.uuid)
        document = effect.document or {}
        if effect.ns == _DELETIONS:
            if effect.op == "i":
                tasks[effect.rid] = bytes(document["collectionUuid"])
            elif effect.op == "d":
                tasks.pop(effect.rid, None)
        # Both shards of a migration have a task. Without one, the copies belong to a resharding
        # or to the move of a database, and the shard has no orphans.
        elif uuid not in tasks.values():
            return
        elif is_coordinated:
            self._in_drops[uuid] += document.get("count", 0) if "drop" in document else 0
        elif effect.by in ("migration", "rangeDeletion"):
            dropped = document.get("count", 0) if effect.op == "c" else 0  # by a shard that leaves
            self._surplus[uuid] += {"i": 1, "d": -1}.get(effect.op, -dropped)

    def count(self, uuid: bytes) -> int:
        """Return their number. It is too low if the logs no longer have a migration."""
        return max(0, min(self._surplus[uuid], self._in_drops[uuid]))
