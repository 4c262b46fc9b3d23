"""The objects of one deployment at a destination, as far as their names describe them.

| Name | Content |
|---|---|
| `log-SERIES-NUMBER.zst` | The next entries of all logs, up to one cluster time |
| `merged-SERIES-FIRST-LAST.zst` | The same, for several numbers |
| `full-SERIES-LOG-TIME-WALL-ID-PART.zst` | A part of a backup after LOG, before TIME and WALL |
| `full-…-PART-last.zst` | Its last part, which is written after all others |
| `keep-NUMBER-SECONDS` | Empty; the highest number has the retention |
| `auth.required` | Empty; the deployment has been secured |

A series is a stretch of the journal without a gap, with the full backups that it continues. Of
two writers, only one can create the next number.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final, NamedTuple

from psdb.archive import objects
from psdb.archive.objects import Record
from psdb.archive.stores import Store
from psdb_store.files import secured_mark

KEEP_SECONDS: Final = 7 * 86_400
SECURED: Final = secured_mark.NAME
_HISTORY: Final = re.compile(r"\d{8}T\d{6}Z-[0-9a-f]{8}")
_LOG: Final = re.compile(r"(?:log|merged)-(\d+)-(\d+)(?:-(\d+))?\.zst")
_PART: Final = re.compile(r"(full-(\d+)-(\d+)-(\d+)-(\d+)-[0-9a-f]+)-(\d+)(-last)?\.zst")
_KEEP: Final = re.compile(r"keep-(\d+)-(\d+)")


class Log(NamedTuple):
    series: int
    first: int
    last: int
    size: int = 0

    @property
    def name(self) -> str:
        if self.first == self.last:
            return f"log-{self.series:04}-{self.first:010}.zst"
        return f"merged-{self.series:04}-{self.first:010}-{self.last:010}.zst"


class Full(NamedTuple):
    """A full backup. `parts` has the sizes of those that exist, and `total` is 0 until it ends.

    All its entries precede the cluster time `time` and the wall time `wall`.
    """

    time: int
    wall: int
    series: int
    log: int
    name: str
    parts: dict[int, int]
    total: int = 0

    @property
    def is_whole(self) -> bool:
        return self.total == len(self.parts) and self.total - 1 in self.parts

    def part_name(self, number: int) -> str:
        return f"{self.name}-{number:06}{'-last' * (number == self.total - 1)}.zst"


def histories_in(store: Store) -> list[str]:
    return list(filter(_HISTORY.fullmatch, store.folders()))


class History:
    """One listing.

    Attributes:
        logs: In their order, without the `superseded` ones that a merged object has too.
        fulls: Oldest first, with the incomplete ones.
        keep: The number and the seconds of the latest retention.
    """

    def __init__(self, store: Store, name: str) -> None:
        self.store, self.name = store, name
        sizes = store.list(name)
        self.is_secured = SECURED in sizes
        keeps = ((int(one[1]), int(one[2])) for one in map(_KEEP.fullmatch, sizes) if one)
        self.keep = max(keeps, default=(0, KEEP_SECONDS))
        self.logs: list[Log] = []
        self.superseded: list[Log] = []
        found = (
            Log(int(one[1]), int(one[2]), int(one[3] or one[2]), sizes[one[0]])
            for one in map(_LOG.fullmatch, sizes)
            if one
        )
        for log in sorted(found, key=lambda one: (one.series, one.first, -one.last)):
            previous = self.logs[-1] if self.logs else None
            is_covered = previous and previous.series == log.series and previous.last >= log.last
            (self.superseded if is_covered else self.logs).append(log)
        parts: dict[tuple[int, int, int, int, str], dict[int, int]] = defaultdict(dict)
        counts: dict[str, int] = {}
        for one in filter(None, map(_PART.fullmatch, sizes)):
            series, after, time, wall, number = map(int, one.group(2, 3, 4, 5, 6))
            parts[time, wall, series, after, one[1]][number] = sizes[one[0]]
            counts |= {one[1]: number + 1} if one[7] else {}
        self.fulls = [Full(*key, parts[key], counts.get(key[-1], 0)) for key in sorted(parts)]

    @property
    def is_lost(self) -> bool:
        """Whether nothing remains but what a follower has stored since it was emptied.

        The first log of a series is pruned only behind a full backup.
        """
        return not self.fulls and all(log.first for log in self.logs)

    def chain(self, full: Full) -> list[Log]:
        """Return the logs that continue a full backup, up to the first that is missing."""
        chain, number = [], full.log
        for log in self.logs:
            if log.series == full.series and log.first <= number <= log.last:
                chain.append(log)
                number = log.last + 1
        return chain

    def read_log(self, log: Log) -> list[Record]:
        numbers = range(log.first, log.last + 1)
        return objects.read(self.store, self.name, log.name, str(log.series), numbers)

    def read_part(self, full: Full, number: int) -> Record:
        name, numbers = full.part_name(number), range(number, number + 1)
        return objects.read(self.store, self.name, name, full.name, numbers)[0]
