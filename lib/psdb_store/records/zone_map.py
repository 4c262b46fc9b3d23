"""The zone map of a time series: the range of times in each zone of consecutive record ids.

Measurements arrive roughly in the order of their times, so a range of time overlaps few zones. A
late measurement only widens the zone that receives it. Unlike an index, the map takes about a byte
for each measurement, and needs no `metaField`.

It is derived data. A paged collection stores it in its root, and any other computes it at startup.
Times are index keys, so that they compare with the bounds of a query.
"""

from __future__ import annotations

from collections.abc import KeysView
from typing import Final

from bson.datetime_ms import DatetimeMS
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.encoding.raw_fields import locate
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.records.record import Record

ZONE_RECORDS: Final = 256
_DATE_TYPE: Final = 9


class Zone(Struct, frozen=True, array_like=True, gc=False):
    """The bounds of the times in a zone.

    Attributes:
        low, high: Inclusive bounds. They never narrow, so they hold for every snapshot too.
        oldest: A lower bound for the latest state only, which advances as measurements expire.
        count: The number of records in the latest state.
    """

    low: bytes
    high: bytes
    oldest: bytes
    count: int


class ZoneMap(Struct, array_like=True):
    """The zones of one collection.

    Attributes:
        field: The name of the time field.
        size: The number of record ids in a zone.
        zones: By their first record id. Every record belongs to one.
    """

    field: str
    size: int
    zones: dict[int, Zone] = {}

    @property
    def has_only_dates(self) -> bool:
        """Whether the time of every record is known to be a date."""
        return all(zone.low for zone in self.zones.values())

    def latest(self) -> ZoneMap:
        """Return a copy without the zones that only snapshots need."""
        return replace(self, zones={n: zone for n, zone in self.zones.items() if zone.count})

    def zone_of(self, rid: int) -> int:
        """Return the first record id of the zone that a record belongs to."""
        return rid - rid % self.size

    def time_of(self, record: Record) -> bytes | None:
        """Return the key of a record's time, or None if that is not a date."""
        raw = record.raw
        span = locate(raw, self.field.encode() + b"\0", 4, len(raw))
        if span is None or raw[span[0]] != _DATE_TYPE:
            return None
        millis = int.from_bytes(raw[span[1] - 8 : span[1]], "little", signed=True)
        return order.key(DatetimeMS(millis))

    def changed(self, rid: int, record: Record | None) -> None:
        """Add or remove a record, as an `Observer`. A replaced version must be removed first."""
        first = self.zone_of(rid)
        if record is None:
            self.zones[first] = replace(self.zones[first], count=self.zones[first].count - 1)
            return
        time = self.time_of(record)
        low, high = time or b"", time or PREFIX_END
        old = self.zones.get(first) or Zone(low, high, low, 0)
        self.zones[first] = Zone(
            min(old.low, low), max(old.high, high), min(old.oldest, low), old.count + 1
        )

    def purge(self, rid: int, tombstones: KeysView[int]) -> None:
        """Drop the zone of a deleted record, if no snapshot can see a record in it."""
        first = self.zone_of(rid)
        if (zone := self.zones.get(first)) is not None and not zone.count:
            if tombstones.isdisjoint(reversed(range(first, first + self.size))):
                del self.zones[first]

    def set_unbounded(self, next_rid: int) -> None:
        """Exclude no record from any read, because their times cannot be read."""
        unbounded = Zone(b"", PREFIX_END, b"", self.size)
        self.zones = dict.fromkeys(range(0, next_rid, self.size), unbounded)

    def overlapping(self, low: bytes, high: bytes) -> list[int]:
        """Return the zones that may have a time in the range [low, high), in natural order."""
        return sorted([n for n, zone in self.zones.items() if zone.high >= low and zone.low < high])

    def expiring(self, horizon: bytes) -> list[int]:
        """Return the zones whose latest state may have a time up to `horizon`, in natural order."""
        return sorted([n for n, one in self.zones.items() if one.oldest <= horizon and one.count])

    def advance(self, first: int, oldest: bytes) -> None:
        """Note the oldest time that remains in a zone."""
        self.zones[first] = replace(self.zones[first], oldest=oldest)
