"""Checksums that compare the keys of a collection's records with its index entries, in any order.

Looking up each key would read the pages of a large index over and over. With checksums, `validate`
reads the records and each index once, and looks up only the keys of the records that may differ.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from psdb_base.scheduling.pausing import paced, pausable

_GROUPS: Final = 65521
"""The number of checksums. Records share one if their ids are congruent."""


class KeyChecksums:
    """An entry that is added twice, for its record and for its index, cancels out."""

    def __init__(self) -> None:
        self._sums = defaultdict[int, int](int)
        self._suspects: set[int] = set()

    @pausable
    def add_keys(self, index_name: str, keys: list[bytes], rid: int) -> None:
        for key in keys if len(keys) == 1 else paced(keys):
            self._sums[rid % _GROUPS] ^= hash((index_name, key, rid))

    @pausable
    def add_entries(self, index_name: str, entries: Iterable[tuple[bytes, int]]) -> None:
        for key, rid in paced(entries):
            self._sums[rid % _GROUPS] ^= hash((index_name, key, rid))

    def suspect(self, rid: int) -> None:
        """Have a record checked, whatever its checksum is."""
        self._suspects.add(rid % _GROUPS)

    @property
    def has_suspects(self) -> bool:
        return bool(self._suspects) or any(self._sums.values())

    def is_suspect(self, rid: int) -> bool:
        return rid % _GROUPS in self._suspects or bool(self._sums.get(rid % _GROUPS))
