"""Pipeline results are written from columns, with the bytes that encoding documents would give."""

import random

import pytest
from bson import Binary, Code, Decimal128, MaxKey, MinKey, ObjectId, Regex, Timestamp

from psdb_base.documents.values import UNDEFINED, Symbol
from psdb_base.encoding import bson_codec
from psdb_base.numpy_import import np
from psdb_query.columnar import bson_writer
from psdb_query.columnar.bson_reader import Buffer
from support.stall_kit import on_deployment

COUNT = 1100
VALUES = [
    1, 2**40, -0.0, float("nan"), "", "é\0", None, True, ObjectId(bytes(12)), Decimal128("1.0"),
    Binary(b"ab", 5), Regex("a", "i"), Code("a", {"b": 1}), Timestamp(1, 2), MinKey(), MaxKey(),
    Symbol("s"), UNDEFINED, [], [[1], {"v": "x"}], {}, {"a rather long field name": [1]},
]  # fmt: skip
PIPELINES = [
    [{"$match": {"n": {"$gte": 0}}}],
    [
        {
            "$set": {
                "copy": "$v",
                "n": {"$add": ["$n", 2**31 - 5]},
                "constant": {"$literal": {"a": [1]}},
            }
        }
    ],
    [{"$set": {"o.inner": "$v", "v": "$$REMOVE", "items.k": "$n"}}, {"$unset": "o.a"}],
    [{"$project": {"_id": 0, "v": 1, "pair": ["$n", "$v"], "o": {"a": 1}}}],
    [{"$set": {"items": {"$filter": {"input": "$items", "cond": {"$gt": ["$$this.k", 3]}}}}}],
    [{"$unwind": {"path": "$items", "includeArrayIndex": "at"}}, {"$project": {"items": 1}}],
    [{"$unwind": "$items"}, {"$replaceWith": "$items"}],
    [{"$sort": {"n": -1, "_id": 1}}, {"$set": {"é": "$o"}}],
]


def documents():
    rng = random.Random(1)
    for key in range(COUNT):
        items = [{"k": k, "s": "x" * k} for k in range(rng.randrange(12))]
        fields = [("n", key % 10), ("v", rng.choice(VALUES)), ("o", {"a": key}), ("items", items)]
        yield {"_id": key, **dict(rng.sample(fields[1:], 3)), "n": key % 10}


async def results(server, pipeline, *, vectorized):
    await server.run({"setParameter": 1, "enableVectorizedExecution": vectorized, "$db": "admin"})
    reply = await server.run(
        {"aggregate": "c", "pipeline": pipeline, "cursor": {"batchSize": 10**6}}
    )
    return list(map(bson_codec.encode, reply["cursor"]["firstBatch"]))


@pytest.fixture
def written(monkeypatch):
    """The sizes of the batches that the writer has encoded."""
    from psdb_query.columnar import pipeline

    sizes = []

    def encode(batch):
        raws = bson_writer.encode_documents(batch)
        sizes.append(len(raws))
        return raws

    monkeypatch.setattr(pipeline, "encode_documents", encode)
    return sizes


@pytest.mark.long
@pytest.mark.parametrize("bytes_max", [bson_writer.BYTES_MAX, 100_000, 1000])
def test_row_execution_gives_the_same_bytes(monkeypatch, written, bytes_max):
    monkeypatch.setattr(bson_writer, "BYTES_MAX", bytes_max)

    async def scenario(server):
        server = server.on_shard()
        await server.run({"insert": "c", "documents": list(documents())})
        for pipeline in PIPELINES:
            written.clear()
            found = await results(server, pipeline, vectorized=True)
            if pipeline is not PIPELINES[0]:  # its results are the stored bytes
                assert (sum(written) > 0.9 * len(found)) == (bytes_max > 1000), pipeline
            assert found == await results(server, pipeline, vectorized=False), pipeline

    on_deployment(scenario)


@pytest.mark.long
@pytest.mark.parametrize("change", [{"$set": {"copy": "$v"}}, {"$unset": "v"}])
def test_out_stores_what_the_writer_has_encoded(written, change):
    async def scenario(server):
        server = server.on_shard()
        await server.run({"insert": "c", "documents": list(documents())})
        expected = await results(server, [change], vectorized=False)
        await results(server, [change, {"$out": "c"}], vectorized=True)
        assert sum(written) == COUNT
        assert await results(server, [], vectorized=False) == expected
        assert (await server.run({"validate": "c", "full": True}))["valid"]

    on_deployment(scenario)


@pytest.mark.long
def test_a_result_that_is_nested_too_deeply_is_refused(written):
    deep = {}
    for _ in range(170):
        deep = {"a": deep}

    async def scenario(server):
        await server.run(
            {"insert": "c", "documents": [{"_id": n, "v": deep} for n in range(COUNT)]}
        )
        pipeline = [{"$set": {".".join("b" * 60): "$v"}}]
        reply = await server.send({"aggregate": "c", "pipeline": pipeline, "cursor": {}})
        assert (reply["code"], written) == (15, [])

    on_deployment(scenario)


def test_byte_ranges_are_copied_in_order():
    rng = random.Random(2)
    source = rng.randbytes(1000)
    for _ in range(200):
        starts = [rng.randrange(1001) for _ in range(rng.randrange(50))]
        lengths = [min(rng.choice([0, 1, 5, 63, 64, 65, 500]), 1000 - start) for start in starts]
        copied = Buffer([source]).copied(np.array(starts, np.int64), np.array(lengths, np.int64))
        pairs = zip(starts, lengths, strict=True)
        assert copied.tobytes() == b"".join(source[start:][:length] for start, length in pairs)
