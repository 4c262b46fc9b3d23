"""Checksums that compare the keys of a collection's records with its index entries, in any order.

Looking up each key would read the pages of a large index over and over. With checksums, `validate`
reads the records and each index once, and looks up only the keys of the records that may differ.
"""

from __future__ import annotations

from array import array
from typing import Final

from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import chunks, pausable
from psdb_store import columns

_VECTORIZED_MIN: Final = 200
_WORD: Final = 2**64 - 1
_GROUPS: Final = 65536
"""The number of checksums. Records share one if the last two bytes of their ids are congruent."""


def _group(rid: int) -> int:
    return (rid & 0xFFFF) % _GROUPS


class KeyChecksums:
    """An entry that is added twice, for its record and for its index, cancels out."""

    def __init__(self, *, vectorizes: bool) -> None:
        self._vectorizes = vectorizes
        self._sums = array("Q", [0]) * _GROUPS
        self._suspects: set[int] = set()

    @pausable
    def add_keys(self, index_name: str, keys: list[bytes], rid: int) -> None:
        suffix = rid.to_bytes(8, "big")
        for chunk in chunks(keys):
            self.add_entries(index_name, [key + suffix for key in chunk])

    @pausable
    def add_entries(self, index_name: str, entries: list[bytes]) -> None:
        """Add a batch of encoded entries."""
        factor = hash(index_name) & _WORD | 1
        sums = memoryview(self._sums)  # a view stores faster than its array
        if self._vectorizes and len(entries) >= _VECTORIZED_MIN and has_numpy():
            columns.entry_hashes.add_hashes(sums, entries, factor)
            return
        for entry in entries:
            sums[(entry[-2] * 256 + entry[-1]) % _GROUPS] ^= hash(entry) * factor & _WORD

    def suspect(self, rid: int) -> None:
        """Have a record checked, whatever its checksum is."""
        self._suspects.add(_group(rid))

    @property
    def has_suspects(self) -> bool:
        return bool(self._suspects) or self._sums != array("Q", [0]) * _GROUPS

    def is_suspect(self, rid: int) -> bool:
        return (group := _group(rid)) in self._suspects or bool(self._sums[group])
