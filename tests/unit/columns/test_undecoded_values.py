"""Work that leaves values encoded gives the answers of row code, and decodes few documents."""

import asyncio
import gc
import weakref
from collections import Counter

import pytest
from bson import Binary

from psdb_base.encoding.bson_codec import encode
from psdb_query.columnar.bson_reader import Buffer
from psdb_query.columnar.column import Column
from psdb_query.columnar.expressions.core import ColumnScope, evaluate
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.members import Members
from psdb_query.columnar.pipeline import ColumnPipeline, projected
from psdb_query.columnar.stages import pushed_rows
from psdb_query.columnar.stages.model import stream_of
from psdb_query.context import CompileContext, make_env
from psdb_query.expressions.core import compile_expression
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import compile_projection
from psdb_query.stages.model import Run
from psdb_store.columns.reader import ColumnReader
from support.agg_world import NOW, World, batches
from support.analytic_queries import Generator, comparable
from support.filter_kit import stored_batch

CTX = CompileContext()
DATA_SETS = [Generator(seed).documents(70) for seed in range(8)]


def results(spec, documents, *, vectorized, size=25):
    pipeline = compile_pipeline(spec, CTX, database="db", collection="c")
    run = Run(World(), make_env(NOW))
    parts = [stored_batch(documents[at : at + size]) for at in range(0, len(documents), size)]

    async def collect():
        if vectorized:
            stream = ColumnPipeline(pipeline).run(stream_of(parts), run)
        else:
            stream = pipeline.run(batches(documents, size), run)
        return [document async for batch in stream for document in batch]

    return asyncio.run(collect())


@pytest.fixture
def decoded(monkeypatch):
    """The number of records in each call that has decoded some."""
    counts, documents = [], ColumnReader.documents

    def counting(self, selected, names):
        counts.append(len(selected))
        return documents(self, selected, names)

    monkeypatch.setattr(ColumnReader, "documents", counting)
    return counts


@pytest.mark.parametrize(
    "spec",
    [
        {"a": {"$slice": 2}},
        {"a": {"$slice": -1}, "s": 1},
        {"w": {"$slice": [1, 5]}, "i": {"$slice": 0}, "o": 0},
        {"a": {"$slice": [-2, 1]}, "e": {"$elemMatch": {"q": {"$gt": 0}}}},
        {"e": {"$elemMatch": {"v": 1}}, "t": 1, "_id": 0},
        {"a": {"$elemMatch": {"$gte": 1, "$lt": 3}}, "d": 0},
    ],
    ids=str,
)
def test_the_array_projections_of_find_agree(spec):
    projection, vectorized = compile_projection(spec, CTX), 0
    for documents in DATA_SETS:
        if (raws := attempt(projected, projection, stored_batch(documents), {})) is not None:
            vectorized += 1
            assert raws == [encode(projection.apply(document, {})) for document in documents]
    assert vectorized >= 3


@pytest.mark.parametrize(
    "expression",
    [
        {"$bsonSize": "$$ROOT"},
        {"$binarySize": "$data"},
        {"$objectToArray": "$counts"},
        {"$mergeObjects": ["$counts", "$none", {"$first": "$items"}]},
        {"$let": {"vars": {"o": {"$mergeObjects": ["$counts", "$counts"]}}, "in": "$$o.k1"}},
        {"$sortArray": {"input": "$items", "sortBy": {"k1": -1}}},
    ],
    ids=str,
)
def test_operators_on_objects_decode_no_record(expression, decoded):
    documents = [
        {
            "_id": n,
            "data": [Binary(b"ab" * n, 5), "é" * n, None][n % 3],
            "counts": {f"k{at}": [at] if n % 2 else n for at in range(n % 4, 0, -1)},
            "items": [{"k1": at * n % 3, "x": {"y": n}} for at in range(1 + n % 3)],
            "padding": "x" * 500,
        }
        for n in range(70)
    ]
    spec = [{"$project": {"v": expression}}]
    found = results(spec, documents, vectorized=True, size=70)
    assert not decoded or "$sortArray" in expression  # its results are decoded by this test
    assert comparable(found) == comparable(results(spec, documents, vectorized=False))


@pytest.mark.parametrize(
    "expression",
    [
        {"$mergeObjects": ["$large", "$small"]},
        {"$mergeObjects": ["$small", "$small"]},
        {"$objectToArray": "$large"},
        {"$bsonSize": {"text": "$large.text"}},
    ],
    ids=str,
)
def test_operators_on_objects_do_not_copy_large_ones(expression, monkeypatch):
    def counting(self, raws, **options):
        copied.append(sum(map(len, raws)))
        initialize(self, raws, **options)

    documents = [{"large": {"text": f"{n:20000}"}, "small": {"n": n}} for n in range(70)]
    batch, copied, initialize = stored_batch(documents), [], Buffer.__init__
    batch.field("large").field("text"), batch.field("small").field("n")  # as in the cache
    monkeypatch.setattr(Buffer, "__init__", counting)
    compiled = compile_expression(expression, CTX)
    found = evaluate(compiled, ColumnScope(batch, {}))
    assert sum(copied) < 10 * 20_000
    assert found.values() == [compiled.evaluate(document, {}) for document in documents]


@pytest.mark.parametrize("expression", [{"$binarySize": "$o.text"}, {"$bsonSize": "$o"}], ids=str)
def test_sizes_are_read_from_combined_batches(expression, decoded):
    documents = [{"o": {"text": "x" * 1000 * n}} for n in range(140)]
    batch = Column.concat([stored_batch(documents[:70]), stored_batch(documents[70:])])
    compiled = compile_expression(expression, CTX)
    found = evaluate(compiled, ColumnScope(batch, {})).values()
    assert found == [compiled.evaluate(document, {}) for document in documents]
    assert not decoded


PUSH = {
    "$group": {"_id": "$o.y", "n": {"$sum": 1}, "all": {"$push": "$$ROOT"}, "s": {"$last": "$s"}}
}


@pytest.mark.parametrize("group_bytes", [pushed_rows.BATCH_BYTES, 6000, 1])
def test_pushed_documents_agree_whenever_they_are_decoded(group_bytes, monkeypatch):
    monkeypatch.setattr(pushed_rows, "BATCH_BYTES", group_bytes)
    for documents in DATA_SETS:
        found = results([PUSH], documents, vectorized=True)
        assert comparable(found) == comparable(results([PUSH], documents, vectorized=False))


def test_pushed_documents_are_not_decoded_to_be_counted(decoded):
    documents = [{"_id": n, "o": {"y": n % 9}, "s": "x" * 400} for n in range(900)]
    spec = [PUSH, {"$group": {"_id": None, "n": {"$sum": {"$size": "$all"}}}}]
    assert results(spec, documents, vectorized=True, size=300) == [{"_id": None, "n": 900}]
    assert sum(decoded) < 20


def test_a_large_sample_is_uniform_and_decodes_only_itself(decoded):
    documents = [{"_id": n} for n in range(6000)]
    sample = results([{"$sample": {"size": 1500}}], documents, vectorized=True, size=500)
    ids = [document["_id"] for document in sample]
    assert len(set(ids)) == sum(decoded) == 1500
    assert ids != sorted(ids)
    assert all(180 < count < 320 for count in Counter(n // 1000 for n in ids).values())


@pytest.mark.parametrize(
    "spec",
    [
        [{"$match": {"s": {"$regex": "7$"}}}, {"$sample": {"size": 200}}],
        [
            {"$set": {"t": {"$toUpper": "$s"}}},
            {"$match": {"t": {"$ne": ""}}},
            {"$sample": {"size": 200}},
        ],
        [{"$match": {"s": {"$regex": "77$"}}}, {"$group": {"_id": 1, "all": {"$push": "$$ROOT"}}}],
    ],
    ids=["filtered sample", "computed sample", "filtered push"],
)
def test_a_few_rows_do_not_retain_the_columns_of_all_batches(spec):
    pipeline = compile_pipeline(spec, CTX, database="db", collection="c")
    heaps = weakref.WeakSet()

    async def source():
        for start in range(0, 4000, 100):
            batch = stored_batch([{"_id": n, "s": f"{n:0200}"} for n in range(start, start + 100)])
            heaps.add(batch.heap)
            yield batch
        gc.collect()
        assert len(heaps) < 10

    async def count():
        run = Run(World(), make_env(NOW), memory_bytes=100_000)
        return sum([len(batch) async for batch in ColumnPipeline(pipeline).run(source(), run)])

    assert asyncio.run(count()) == (200 if "$sample" in spec[-1] else 1)


def test_a_small_sample_decodes_few_documents_without_disk_use(decoded):
    pipeline = compile_pipeline([{"$sample": {"size": 5}}], CTX, database="db", collection="c")

    async def source():
        yield stored_batch([{"_id": n} for n in range(1000)])

    async def count():
        run = Run(World(), make_env(NOW), allow_disk_use=False)
        return sum([len(batch) async for batch in ColumnPipeline(pipeline).run(source(), run)])

    assert asyncio.run(count()) == 5
    assert sum(decoded) <= 15


def test_a_small_sample_of_computed_documents_decodes_few(decoded):
    spec = [{"$set": {"n": {"$add": ["$_id", 1]}}}, {"$sample": {"size": 5}}]
    sample = results(spec, [{"_id": n} for n in range(3000)], vectorized=True, size=1000)
    assert [document["n"] - document["_id"] for document in sample] == [1] * 5
    assert sum(decoded) <= 15


def test_a_part_that_a_kernel_declines_does_not_repeat_the_others(monkeypatch):
    rows, locate = [], Members.of
    monkeypatch.setattr(Members, "of", lambda column: rows.append(len(column)) or locate(column))
    documents = [{"_id": n, "o": {"k": n} if n < 4096 else {}} for n in range(4200)]
    spec = [{"$project": {"v": {"$objectToArray": "$o"}}}]
    found = results(spec, documents, vectorized=True, size=4200)
    assert found == results(spec, documents, vectorized=False)
    assert sum(rows) < 5000


def test_binary_values_are_compared_with_their_subtypes():
    values = [b"a", Binary(b"a", 4), Binary(b"a", 5), Binary(b"a", 2), "a", [Binary(b"a", 4)], None]
    documents = [{"_id": n, "v": values[n % 7]} for n in range(70)]
    for value in values[:4]:
        for condition in (value, {"$in": [value, b"b"]}, {"$ne": value}):
            spec = [{"$match": {"v": condition}}]
            found = results(spec, documents, vectorized=True, size=70)
            assert 0 < len(found) < 70
            assert found == results(spec, documents, vectorized=False)
