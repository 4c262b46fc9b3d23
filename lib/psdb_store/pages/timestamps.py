"""The timestamps of records that a paged collection no longer keeps as objects."""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from typing import Final

from psdb_store.records.record import Record

_GROUP_RECORDS: Final = 256
_GROUP_OVERHEAD_BYTES: Final = 250


class Timestamps:
    """Remembers when records were written, for as long as a snapshot may be older than they are.

    Attributes:
        base: The timestamp of all other records. No snapshot is older.
    """

    def __init__(self, base: int) -> None:
        self.base = base
        self._groups: dict[int, array[int]] = {}
        self._latest: dict[int, int] = {}

    @property
    def size_bytes(self) -> int:
        return len(self._groups) * (8 * _GROUP_RECORDS + _GROUP_OVERHEAD_BYTES)

    def remember(self, records: Iterable[Record]) -> None:
        groups, latest, base = self._groups, self._latest, self.base
        for record in records:
            if (at := record.at) > base:
                number, slot = divmod(record.rid, _GROUP_RECORDS)
                if number not in groups:
                    groups[number], latest[number] = array("Q", bytes(8 * _GROUP_RECORDS)), at
                elif at > latest[number]:
                    latest[number] = at
                groups[number][slot] = at

    def of(self, rids: list[int]) -> list[int]:
        groups, base = self._groups, self.base
        if not groups:
            return [base] * len(rids)
        return [
            (group[rid % _GROUP_RECORDS] or base)
            if (group := groups.get(rid // _GROUP_RECORDS))
            else base
            for rid in rids
        ]

    def expire(self, until: int) -> None:
        """Forget the timestamps up to a time. The caller must refuse snapshots before `base`."""
        for number in [number for number, at in self._latest.items() if at <= until]:
            del self._groups[number]
            self.base = max(self.base, self._latest.pop(number))
