"""A migration moves BSON, and converts each document only to check it, log it and index it."""

from collections import Counter

import orjson
import pytest
from bson import Decimal128, ObjectId

from psdb_base.encoding import bson_codec
from psdb_store.options import StoreOptions
from sim.operations.scripted import A, B, scripted

pytestmark = pytest.mark.long
COUNT = 1000
DOCUMENTS = [
    {"_id": ObjectId(b"%012d" % k), "k": k, "tracer": Decimal128(f"{k}.50")} for k in range(COUNT)
]
CONVERSIONS = [
    ("from BSON", bson_codec, "_c_decode"),
    ("from BSON", bson_codec, "_c_decode_all"),
    ("to BSON", bson_codec, "_c_encode"),
    ("from JSON", orjson, "loads"),
    ("to JSON", orjson, "dumps"),
]


@pytest.fixture(autouse=True)
def _default_options(monkeypatch):
    monkeypatch.setattr("sim.workloads.sharded.draw_store_options", lambda _rng: StoreOptions())


def counting(counts, kind, convert):
    def wrapper(source, *arguments, **options):
        result = convert(source, *arguments, **options)
        # Only a dictionary shows the name in these quotes, so bytes that pass through do not count.
        counts[kind] += repr((source, result)).count("'tracer':")
        return result

    return wrapper


@scripted
async def test_a_migration_converts_each_document_a_few_times(cluster, monkeypatch):
    await cluster.shard(DOCUMENTS)
    await cluster.data(createIndexes="c", indexes=[{"key": {"tracer": 1}, "name": "amount"}])
    await cluster.primary(A).member.engine.checkpoint()
    counts = Counter()
    for kind, module, name in CONVERSIONS:
        monkeypatch.setattr(module, name, counting(counts, kind, getattr(module, name)))
    await cluster.move(0, B, _waitForDelete=True)
    for shard in (A, B):
        await cluster.primary(shard).member.engine.checkpoint()
    assert (cluster.part(A).count, cluster.part(B).count) == (0, COUNT)
    per_document = {kind: round(counts[kind] / COUNT) for kind, _, _ in CONVERSIONS}
    assert per_document == {"from BSON": 2, "to BSON": 1, "from JSON": 0, "to JSON": 1}
