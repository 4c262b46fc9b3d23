"""Stored index pages are valid only as long as the keys and their layout stay the same."""

from __future__ import annotations

from hashlib import blake2b

from bson import Binary, DatetimeMS, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

from psdb_store.indexes import key_version
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.kinds import make_index
from psdb_store.indexes.specifications import check
from psdb_store.records.catalog import make_collection

SCALARS = [
    None, True, 0, -1, 2.5, 1e300, Int64(2**60 + 1), Decimal128("0.1"), float("nan"), "", "é\0 a",
    "The runners are running", Binary(b"ab", 5), ObjectId(bytes(12)), DatetimeMS(-5), MinKey(),
    MaxKey(), Timestamp(1, 2), Regex("a", "i"), {}, {"b": [1, {"c": 2}]},
]  # fmt: skip
ARRAYS = [[], [[]], [1, "a", 1.0], [{"b": 1}, {"b": [2]}, {}]]
LINE = {"type": "LineString", "coordinates": [[0, 0], [3, 4]]}
CASES = [
    *(({"a": 1, "z": -1}, SCALARS + ARRAYS), ({"a.b": -1}, SCALARS + ARRAYS)),
    *(({"a": "hashed"}, SCALARS), ({"$**": 1}, SCALARS + ARRAYS), ({"a": "text"}, SCALARS)),
    *(({"a": "2d"}, [[1, 2]]), ({"a": "2dsphere"}, [[1, 2], LINE])),
]


def test_a_change_of_keys_increases_the_version():
    c, entries = make_collection("db", "c", bytes(16), {}), []
    for number, (pattern, values) in enumerate(CASES):
        index = make_index(c, check({"key": pattern, "name": "i"}), 0)
        entries += [bytes([number]) + key for a in values for key in index.keys_of({"a": a})]
    digest = blake2b(BTree(sorted(entries)).tobytes(), digest_size=8).hexdigest()
    assert (key_version.FORMAT, digest) == (5, "4a00e83ae40f230f")
