"""Keys generated for a batch equal those generated for each document."""

from __future__ import annotations

import random
from functools import reduce
from operator import or_

import pytest
from bson import DatetimeMS, Int64

from psdb_store.indexes.batch_keys import batch_entries
from psdb_store.indexes.keys import make_plain

SCALARS = [0, 1, -1, 1.0, 2.5, 1e300, float("nan"), Int64(2**60), "", "a\0", None, DatetimeMS(-5)]


def value(rng, depth, arrays):
    kind = rng.randrange(3) if depth else 2
    if kind == 0:
        return {name: value(rng, depth - 1, arrays) for name in "bc0" if rng.random() < 0.7}
    if kind == 1 and arrays:
        return [value(rng, depth - 1, arrays) for _ in range(rng.randrange(3))]
    return rng.choice(SCALARS)


@pytest.mark.parametrize(
    "pattern",
    [
        {"a": 1},
        {"a.b": -1},
        {"a.b.c": 1},
        {"x": -1, "a.b": 1, "y": 1},
        {"a.b": 1, "a.c": 1},
        {"a.0": 1},
        {"x": "hashed", "a": 1},
    ],
    ids=str,
)
def test_a_batch_has_the_keys_and_multikey_paths_of_its_documents(pattern):
    rng, keys_of, batches = random.Random(1), make_plain(pattern, None, sparse=False), 0
    for _ in range(150):
        docs = [
            {name: value(rng, 3, name == "a") for name in "axy" if rng.random() < 0.9}
            for _ in range(3)
        ]
        suffixes = [b"1", b"2", b"3"]
        found = batch_entries(pattern, None, docs, suffixes)
        if found is None:
            continue
        batches += 1
        each = list(map(keys_of, docs))
        pairs = zip(each, suffixes, strict=True)
        assert found[0] == [key + suffix for (keys, _), suffix in pairs for key in keys]
        masks = zip(*(paths for _, paths in each if paths is not None), strict=True)
        assert found[1] == (tuple(reduce(or_, column) for column in masks) or None)
    assert batches > 10
