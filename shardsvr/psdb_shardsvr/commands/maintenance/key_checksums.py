"""Checksums that compare the keys of a collection's records with its index entries, in any order.

Looking up each key would read the pages of a large index over and over. With checksums, `validate`
reads the records and each index once, and looks up only the keys of the records that may differ.
"""

from __future__ import annotations

from array import array
from itertools import repeat
from typing import Final

from psdb_base.scheduling.pausing import chunks, pausable
from psdb_store.indexes.index import rids_of

_GROUPS: Final = 65521
"""The number of checksums. Records share one if their ids are congruent."""


class KeyChecksums:
    """An entry that is added twice, for its record and for its index, cancels out."""

    def __init__(self) -> None:
        self._sums = array("q", [0]) * _GROUPS
        self._suspects: set[int] = set()

    @pausable
    def add_keys(self, index_name: str, keys: list[bytes], rid: int) -> None:
        suffix = rid.to_bytes(8, "big")
        for chunk in chunks(keys):
            self.add_entries(index_name, [key + suffix for key in chunk])

    def add_entries(self, index_name: str, entries: list[bytes]) -> None:
        """Add a batch of encoded entries."""
        sums, hashes = self._sums, map(hash, zip(repeat(index_name), entries))
        for rid, hashed in zip(rids_of(entries), hashes, strict=True):
            sums[rid % _GROUPS] ^= hashed

    def suspect(self, rid: int) -> None:
        """Have a record checked, whatever its checksum is."""
        self._suspects.add(rid % _GROUPS)

    @property
    def has_suspects(self) -> bool:
        return bool(self._suspects) or self._sums != array("q", [0]) * _GROUPS

    def is_suspect(self, rid: int) -> bool:
        return rid % _GROUPS in self._suspects or bool(self._sums[rid % _GROUPS])
