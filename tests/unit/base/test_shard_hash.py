"""The shard key hash: its fast paths agree with the general case."""

from bson import Int64, ObjectId
from bson.decimal128 import Decimal128
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.sharding import shard_hash

LONGS = st.integers(-(2**63), 2**63 - 1)


@given(LONGS | LONGS.map(Int64) | st.binary(min_size=12, max_size=12).map(ObjectId))
def test_fast_paths_match_the_hash_of_the_bson(value):
    assert shard_hash.hash64(value) == shard_hash._hash_encoded(value)


def test_fractional_decimals_keep_the_hash_that_placed_stored_documents() -> None:
    assert shard_hash.hash64(Decimal128("2.7")) == 848411777775835583
