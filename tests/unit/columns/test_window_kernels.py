"""Windows give the same results in binary arithmetic, and vectorized, as the plain row code."""

from __future__ import annotations

import asyncio
import random
from datetime import UTC, datetime

import pytest
from bson import DatetimeMS, Int64

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_query.collation.spec import Collation
from psdb_query.columnar.pipeline import ColumnPipeline
from psdb_query.columnar.stages.model import stream_of
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.model import Run
from support.agg_world import World, batches
from support.filter_kit import stored_batch
from support.thresholds import shrunk

RANKING = {"output": "$_id", "sortBy": {"x": -1}}
FUNCTIONS = [
    *({name: "$x"} for name in ("$sum", "$min", "$push", "$first")),
    *({name: {"input": "$x", "n": 3}} for name in ("$firstN", "$lastN", "$minN", "$maxN")),
    *({name: RANKING} for name in ("$top", "$bottom")),
    *({name: RANKING | {"n": 2}} for name in ("$topN", "$bottomN")),
]
VALUES = [[1, 2, 3], [1, 1.0, Int64(1), 2.5, None], ["a", "b", 1, None], [1, [2], {"a": 3}]]
POSITIONS = {
    "int": lambda rng: rng.randrange(20),
    "whole": lambda rng: float(rng.randrange(-9, 9)),
    "tenths": lambda rng: rng.randrange(30) / 10,
    "mixed": lambda rng: rng.choice([rng.randrange(3), rng.randrange(30) / 10]),
    "any": lambda rng: rng.random() * 9,
    "date": lambda rng: DatetimeMS(rng.randrange(20) * 500),
    "invalid": lambda rng: rng.choice([1, 2, None]),
}


def _case(rng):
    kind, values = rng.choice(list(POSITIONS)), rng.choice(VALUES)
    documents = [
        {"_id": n, "p": rng.randrange(3), "t": POSITIONS[kind](rng)}
        | ({"x": rng.choice(values)} if rng.random() < 0.9 else {})
        for n in range(30)
    ]
    by_range = rng.random() < 0.8
    offsets = [-3, -1, 0, 1, 2] + [-0.3, 0.1] * (by_range and kind != "date")
    lower, upper = sorted(rng.choices(offsets, k=2))
    edges = [rng.choice([n, n, "unbounded", n or "current"]) for n in (lower, upper)]
    window = {"range" if by_range else "documents": edges}
    window |= {"unit": "second"} if by_range and kind == "date" else {}
    output = {"w": rng.choice(FUNCTIONS) | {"window": window}}
    return documents, {"partitionBy": "$p", "sortBy": {"t": 1}, "output": output}


async def _outcome(stream):
    try:
        return [encode(document) async for batch in stream for document in batch]
    except MongoError as error:
        return error.code


async def _compare(documents, stage, context=DEFAULT_CONTEXT):
    """Return whether the last stage ran vectorized."""
    pipeline, run = compile_pipeline([stage], context), Run(World(), {})
    with shrunk({"psdb_query.windows.bounds._PLAIN_ROWS_MAX": 0}):
        expected = await _outcome(pipeline.run(batches(documents, 7), run))
    assert await _outcome(pipeline.run(batches(documents, 7), run)) == expected, stage
    columns = ColumnPipeline(pipeline)
    with shrunk({"psdb_query.columnar.stages.model.DECODE_ROWS": 4}):
        actual = await _outcome(columns.run(stream_of([stored_batch(documents)]), run))
    assert actual == expected, stage
    return len(columns.stages) == len(pipeline.stages) and columns.stages[-1].vectorized_rows > 0


@pytest.mark.long
def test_generated_windows_agree():
    async def scenario():
        rng = random.Random(1)
        cases = [_case(rng) for _ in range(200)]
        assert sum([await _compare(docs, {"$setWindowFields": spec}) for docs, spec in cases]) > 100

    asyncio.run(scenario())


@pytest.mark.long
def test_windows_with_a_collation_agree():
    async def scenario():
        rng, texts, vectorized = random.Random(3), ["a", "A", "á", "b", "B", "c"], 0
        context = CompileContext(Collation("en", strength=1))
        for number in range(60):
            documents, spec = _case(rng)
            for document in documents:
                text = rng.choice(texts)
                document["p"] = {"k": text} if number % 10 == 0 else text
                document |= {"x": rng.choice(texts)} if number % 2 else {}
            if number % 3 == 0:
                spec |= {"sortBy": {"x": 1}, "output": {"w": {"$denseRank": {}}}}
            vectorized += await _compare(documents, {"$setWindowFields": spec}, context)
        assert vectorized > 25

    asyncio.run(scenario())


@pytest.mark.parametrize("seed", range(8))
def test_running_sums_of_very_different_doubles_round_as_in_row_code(seed):
    rng = random.Random(seed)
    doubles = [rng.uniform(-1, 1) * 10.0 ** rng.randrange(-40, 40) for _ in range(20)]
    pool = [*doubles, *(-x for x in doubles), 0.0, -0.0, 3, Int64(2**40), None, "a"]
    documents = [{"_id": n, "p": rng.randrange(4), "x": rng.choice(pool)} for n in range(400)]
    output = {
        f"w{upper}{name[1:]}": {name: "$x", "window": {kind: ["unbounded", upper]}}
        for name, kind in (("$sum", "documents"), ("$avg", "range"))
        for upper in (-3, 0, 2, "unbounded")
    }
    stage = {"$setWindowFields": {"partitionBy": "$p", "sortBy": {"_id": 1}, "output": output}}
    assert asyncio.run(_compare(documents, stage))
    for special in (float("inf"), float("nan"), 1.7e308):
        asyncio.run(_compare([*documents, *({"_id": n, "x": special} for n in (400, 401))], stage))


def test_a_large_partition_without_a_kernel_stays_whole():
    documents = [{"_id": n, "x": [n]} for n in range(3000)]
    output = {"least": {"$min": "$x"}, "position": {"$documentNumber": {}}}
    stage = {"$setWindowFields": {"sortBy": {"_id": 1}, "output": output}}
    columns = ColumnPipeline(compile_pipeline([stage], DEFAULT_CONTEXT))
    results = columns.run(stream_of([stored_batch(documents)]), Run(World(), {}))
    assert asyncio.run(_outcome(results)) == [
        encode(document | {"least": [0], "position": document["_id"] + 1}) for document in documents
    ]
    assert columns.stages[-1].fallback_rows == len(documents)


def _dates(*times):
    return [DatetimeMS(datetime(2024, *time, tzinfo=UTC)) for time in times]


@pytest.mark.parametrize(
    ("positions", "window", "firsts", "counts"),
    [
        # An integer is moved in decimal arithmetic, which passes the double nearest to 1.7.
        ([1.7, 2, 2.0], {"range": [-0.3, 1]}, [0, 1, 1], [3, 2, 2]),
        (
            _dates((2, 29, 12), (3, 29, 20), (3, 30, 6)),
            {"range": [-1, 0], "unit": "month"},
            [0, 1, 1],
            [1, 1, 2],
        ),
        (
            _dates((1, 30, 20), (1, 31, 6), (2, 29, 12), (3, 1)),
            {"range": [1, 2], "unit": "month"},
            [3, 2, None, None],
            [1, 1, 0, 0],
        ),
    ],
)
def test_the_edge_of_a_range_moves_back_as_in_mongodb(positions, window, firsts, counts):
    documents = [{"_id": n, "t": t} for n, t in enumerate(positions)]
    cases = ({"$first": "$_id"}, firsts), ({"$count": {}}, counts), ({"$sum": 1}, counts)
    for function, values in cases:
        output = {"w": function | {"window": window}}
        stage = {"$setWindowFields": {"sortBy": {"t": 1}, "output": output}}
        results = compile_pipeline([stage], DEFAULT_CONTEXT).run(
            batches(documents, 7), Run(World(), {})
        )
        expected = [encode(one | {"w": w}) for one, w in zip(documents, values, strict=True)]
        assert asyncio.run(_outcome(results)) == expected, function
        asyncio.run(_compare(documents, stage))


def test_the_deviations_of_arrays_agree():
    rng = random.Random(2)
    values = [1, 7, 0.1, 1e9, Int64(3), None, "a"]
    documents = [{"a": rng.choices(values, k=rng.randrange(9))} for _ in range(60)]
    stage = {"$project": {"p": {"$stdDevPop": "$a"}, "s": {"$stdDevSamp": "$a"}}}
    assert asyncio.run(_compare(documents, stage))


@pytest.mark.sweep("$maxN")
@pytest.mark.parametrize("name", ["$firstN", "$lastN", "$minN", "$maxN"])
def test_the_selections_from_arrays_agree(name):
    rng = random.Random(3)
    pools = [[1, -5, 7], [-2.5, -1.0, 0.0, 3.0, float("inf")], [Int64(2**63 - 1), Int64(-(2**63))]]
    for pool in [*pools, [0.0, -0.0, 1.0], [1, 1.0, None], [DatetimeMS(-1), DatetimeMS(1)]]:
        documents = [{"a": rng.choices(pool, k=rng.randrange(7))} for _ in range(30)]
        for argument in ({"input": "$a", "n": 3}, {"n": 100, "input": "$a"}):
            assert asyncio.run(_compare(documents, {"$project": {"r": {name: argument}}}))


def test_the_slices_of_arrays_agree():
    rng = random.Random(4)
    for counts in ([1, 2.0, 9], [1, 0], [1, 1.5]):
        documents = [
            {"a": list(range(rng.randrange(6))), "p": rng.randint(-7, 7), "n": rng.choice(counts)}
            for _ in range(60)
        ]
        for operands in (["$a", "$p"], ["$a", "$p", "$n"]):
            asyncio.run(_compare(documents, {"$project": {"r": {"$slice": operands}}}))


def test_small_partitions_share_batches_and_precede_a_later_error():
    documents = [{"_id": n, "p": n // 2, "x": 1} for n in range(1001)]
    documents[-1]["x"] = 0
    output = {"w": {"$sum": {"$divide": [1, "$x"]}}}
    stages = [{"$setWindowFields": {"partitionBy": "$p", "output": output}}, {"$unset": "x"}]
    pipeline, sizes = ColumnPipeline(compile_pipeline(stages, DEFAULT_CONTEXT)), []

    async def scenario():
        async for batch in pipeline.run(stream_of([stored_batch(documents)]), Run(World(), {})):
            sizes.append(len(batch))  # noqa: PERF401 -- the loop ends with an error

    with pytest.raises(MongoError, match="zero"):
        asyncio.run(scenario())
    assert sum(sizes) == 1000
    assert len(sizes) < 50
