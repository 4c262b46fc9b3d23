"""Translation of a date to the cluster time at which a restore cuts the logs.

An entry records the wall clock of its primary. That clock can jump, and it differs between hosts.
A date is accepted only if one cluster time separates all writes before it from all writes after it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from operator import itemgetter
from typing import Final

from psdb.directory.data_directory import DirectoryError
from psdb.recovery.times import cluster_text, wall_text
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import entry_times

_PINGS: Final = "config.mongos"
_JITTER_MS: Final = 1000
"""A smaller step backward, as after a failover, casts no doubt on the entries around it."""


def cluster_time(date_ms: int, logs: Sequence[Iterable[bytes]], start: int, end: int) -> int:
    """Return the first cluster time that a restore to a date excludes.

    Args:
        logs: The entries of each replica set after the backup.
        start: The first cluster time after the backup.
        end: A cluster time from which entries are excluded whatever their dates.

    Raises DirectoryError, with the cluster times to choose from, if the date is ambiguous.
    """
    after_entries, after_writes, first_later = start, start, end
    times = [list(map(entry_times, lines)) for lines in logs]
    certain = _last_certain(times, date_ms)
    for lines, rows in zip(logs, times, strict=True):
        low, high = _bounds([wall for _, wall in rows], date_ms)
        low = min(low, bisect_right(rows, certain, key=itemgetter(0)))
        first_later = min(first_later, next(_write_times(islice(lines, low, None)), end))
        after_writes = max(after_writes, max(_write_times(islice(lines, high)), default=0) + 1)
        if high:
            after_entries = max(after_entries, rows[high - 1][0] + 1)
    if first_later < min(after_writes, end):
        raise DirectoryError(
            f"{wall_text(date_ms)} selects no exact state, because the servers' clocks contradict "
            "the order of the writes around it. Give a cluster time: "
            f"--until {cluster_text(first_later)} excludes every write that may be later, and "
            f"--until {cluster_text(after_writes)} includes every write that may be earlier"
        )
    return min(after_entries, first_later)


def _last_certain(times: list[list[tuple[int, int]]], date_ms: int) -> int:
    """Return the cluster time of the last entry that precedes a date by every set's clock.

    An entry's date is in doubt if another set has already logged a later one, even for a no-op. One
    of the two clocks is then wrong, so the entry may follow the date although its own does not.
    """
    latest: dict[int, int] = {}
    certain = 0
    for at, log, wall in sorted((at, n, wall) for n, rows in enumerate(times) for at, wall in rows):
        latest[log] = wall
        # Until another set has logged a date, the cluster time shows the fastest clock.
        fastest = max(*latest.values(), (at >> 32) * 1000 if len(latest) == 1 < len(times) else 0)
        if wall < date_ms and fastest - wall <= _JITTER_MS:
            certain = at
    return certain


def _bounds(walls: list[int], date_ms: int) -> tuple[int, int]:
    """Return the least and the greatest number of a log's entries that may precede a date."""
    places = range(len(walls))
    first = next((at for at in places if walls[at] >= date_ms), len(walls))
    last = next((at for at in reversed(places) if walls[at] < date_ms), -1)
    low, high = first, last + 1
    if first < len(walls):  # the clock may have jumped past the date, and been corrected after it
        lowest = min(places[first:], key=walls.__getitem__)
        if walls[lowest] < walls[first] - _JITTER_MS:
            high = max(high, lowest)
    if last >= 0:  # it may also have been set back before the date
        highest = max(places[last::-1], key=walls.__getitem__)
        if walls[highest] > walls[last] + _JITTER_MS:
            low = min(low, highest + 1)
    return low, high


def _write_times(lines: Iterable[bytes]) -> Iterator[int]:
    """Yield the time of each entry that is more than a no-op or a router's ping."""
    for line in lines:
        is_certain = b'"effects":[]' not in line and b'"ns":"%b"' % _PINGS.encode() not in line
        if is_certain or any(effect.ns != _PINGS for effect in LogEntry.parse(line).effects):
            yield entry_times(line)[0]
