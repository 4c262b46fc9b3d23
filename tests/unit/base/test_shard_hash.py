"""The shard key hash: its fast paths agree with the general case."""

import random

import pytest
from bson import Int64, ObjectId
from bson.decimal128 import Decimal128
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.documents import order
from psdb_base.sharding import shard_hash
from psdb_base.sharding.shard_keys import Ranges

LONGS = st.integers(-(2**63), 2**63 - 1)


@given(LONGS | LONGS.map(Int64) | st.binary(min_size=12, max_size=12).map(ObjectId))
def test_fast_paths_match_the_hash_of_the_bson(value):
    assert shard_hash.hash64(value) == shard_hash._hash_encoded(value)


def test_fractional_decimals_keep_the_hash_that_placed_stored_documents() -> None:
    assert shard_hash.hash64(Decimal128("2.7")) == 848411777775835583


@pytest.mark.parametrize("text", ["", "a", "é\0😀", "x" * 128, "x" * 129])
def test_a_string_hashes_like_its_bson(text):
    assert shard_hash.hash64(text) == shard_hash._hash_encoded(text)
    assert shard_hash.hashed_keys([text, 1]) == [order.key(shard_hash.hash64(v)) for v in (text, 1)]


def test_ranges_contain_keys_from_their_lower_bound_to_before_their_upper_bound():
    ranges = Ranges([(b"b", b"d"), (b"d", b"e"), (b"g", b"h")])
    assert ranges.contains_all([b"b", b"d", b"dz", b"g"])
    assert not any(ranges.contains_all([b"c", key]) for key in (b"a", b"e", b"f", b"h"))


@pytest.mark.parametrize(
    "values",
    [
        [0, -1, Int64(7), 2**63 - 1, -(2**63)],
        [ObjectId(), ObjectId()],
        [1, ObjectId()],
        [1, True],
        [],
    ],
)
def test_a_batch_has_the_hashes_of_its_values(values):
    expected = list(map(shard_hash.hash64, values))
    assert shard_hash.hashes(values) == expected
    assert shard_hash.hashed_keys(values) == list(map(order.key, expected))


@pytest.mark.long
def test_the_key_of_a_hash_is_that_of_its_number():
    rng = random.Random(1)
    edges = [2**bits + step for bits in (0, 52, 53, 54, 62) for step in (-1, 0, 1)]
    numbers = [*edges, 10**18, 10**18 + 1, 2**63 - 1, *(rng.getrandbits(63) for _ in range(3000))]
    for number in (*numbers, *(-each for each in numbers), -(2**63)):
        assert order.integer_key(number) == order.key(Decimal128(str(number))), number
