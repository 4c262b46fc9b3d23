"""Per-collection operation counts and latencies, for `top` and `$collStats`.

Times are in microseconds. Histograms use MongoDB's buckets: powers of two up to 2048, then two
buckets of equal width per power.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.arguments.numbers import shortest
from psdb_server.declarations.table import declared
from psdb_server.diagnostics.counters import kind_of

_TOP: Final = {
    "query": "queries",
    "getmore": "getmore",
    "insert": "insert",
    "update": "update",
    "remove": "remove",
    "command": "commands",
}
"""The field of `top` for each type of operation."""
_HALVED_FROM: Final = 2048
_FRESH_MAX: Final = 64


def bucket_of(bits: int, upper: bool) -> int:
    """Return the lower bound of a latency's bucket.

    Args:
        bits: The bit length of the latency.
        upper: The latency is in the upper half of the values with that bit length.
    """
    if bits < 2:
        return 0
    power = 1 << (bits - 1)
    return power + power // 2 if upper and power >= _HALVED_FROM else power


class Usage:
    """The usage statistics of one namespace since startup."""

    __slots__ = ("_fresh", "_places", "_totals")

    def __init__(self) -> None:
        self._fresh: list[tuple[str, int]] = []
        self._totals: dict[str, list[int]] = {}
        self._places: dict[tuple[str, int, bool], int] = {}

    def add(self, command: str, micros: int) -> None:
        """Count one operation. Samples are aggregated in batches, which is cheaper."""
        self._fresh.append((command, micros))
        if len(self._fresh) >= _FRESH_MAX:
            self._aggregate()

    def add_many(self, command: str, micros: int, count: int) -> None:
        """Count several operations that took `micros` each."""
        self._fresh += [(command, micros)] * (count - 1)
        self.add(command, micros)

    def _aggregate(self) -> None:
        for (command, micros), count in Counter(self._fresh).items():
            total = self._totals.setdefault(command, [0, 0])
            total[0] += count
            total[1] += micros * count
            bits = micros.bit_length()
            place = command, bits, bits > 1 and micros >> (bits - 2) == 3
            self._places[place] = self._places.get(place, 0) + count
        self._fresh.clear()

    def top(self) -> Document:
        """Return the namespace's entry for `top`."""
        self._aggregate()
        rows = {name: [0, 0] for name in ("total", "readLock", "writeLock", *_TOP.values())}
        for command, (count, micros) in self._totals.items():
            lock = "writeLock" if declared(command).writes else "readLock"
            for name in ("total", lock, _TOP[declared(command).op]):
                rows[name][0] += micros
                rows[name][1] += count
        return {
            name: {"time": shortest(micros), "count": shortest(count)}
            for name, (micros, count) in rows.items()
        }

    def latencies(self, *, histograms: bool) -> Document:
        """Return `latencyStats` without its namespace."""
        self._aggregate()
        stats: Document = {}
        for kind in ("reads", "writes", "commands", "transactions"):
            mine = {name: row for name, row in self._totals.items() if kind_of(name) == kind}
            row: Document = {
                "latency": Int64(sum(micros for _, micros in mine.values())),
                "ops": Int64(sum(count for count, _ in mine.values())),
                "queryableEncryptionLatencyMicros": Int64(0),
            }
            if histograms:
                buckets: dict[int, int] = {}
                for (name, bits, upper), count in self._places.items():
                    if name in mine:
                        at = bucket_of(bits, upper)
                        buckets[at] = buckets.get(at, 0) + count
                row = {
                    "histogram": [
                        {"micros": Int64(at), "count": Int64(buckets[at])} for at in sorted(buckets)
                    ],
                    **row,
                }
            stats[kind] = row
        return stats
