"""Vectorized checksums of index entries, for `validate`."""

from __future__ import annotations

from operator import itemgetter
from typing import Final

from psdb_base.numpy_import import np

_LAST_BYTES: Final = itemgetter(slice(-2, None))


def add_hashes(sums: memoryview, entries: list[bytes], factor: int) -> None:
    """XOR each entry's hash times `factor` into the sum that its last two bytes select."""
    hashes = np.fromiter(map(hash, entries), np.int64, len(entries)).view(np.uint64)
    ends = np.frombuffer(b"".join(map(_LAST_BYTES, entries)), ">u2").astype(np.int64)
    np.bitwise_xor.at(np.frombuffer(sums, np.uint64), ends % len(sums), hashes * np.uint64(factor))
