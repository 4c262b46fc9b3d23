"""Decimals are converted and summed quickly, with the results of `bson` and of row execution."""

import asyncio
import random
from decimal import Decimal

import pytest
from bson import Decimal128, Int64, decode

from psdb_base.documents.values import UNDEFINED
from psdb_base.encoding.bson_codec import encode
from psdb_query import numeric
from psdb_query.accumulators.sums import Total
from psdb_query.columnar.pipeline import ColumnPipeline
from psdb_query.columnar.stages.model import stream_of
from psdb_query.context import CompileContext, make_env
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.model import Run
from support.agg_world import NOW, World, batches
from support.filter_kit import stored_batch

GROUP = [{"$group": {"_id": "$k", "sum": {"$sum": "$v"}, "mean": {"$avg": "$v"}}}]
UNUSUAL = ["NaN", "-Infinity", "1E+3", "1E-20", "9" * 34, "0." + "3" * 34, "9" * 16, "1E-16"]


def amount(rng):
    return Decimal128(
        f"{rng.choice('+-')}{rng.choice([0, 5, rng.randrange(10**6)])}E-{rng.randrange(4)}"
    )


def group_both_ways(documents, stages=GROUP):
    async def encoded(stream):
        return [encode(document) async for batch in stream for document in batch]

    async def both():
        pipeline = compile_pipeline(stages, CompileContext(), database="db", collection="c")
        run = Run(World(), make_env(NOW))
        parts = [stored_batch(documents[at : at + 20]) for at in range(0, len(documents), 20)]
        vectorized = await encoded(ColumnPipeline(pipeline).run(stream_of(parts), run))
        return vectorized, await encoded(pipeline.run(batches(documents, 20), run))

    return asyncio.run(both())


@pytest.mark.long
@pytest.mark.parametrize("others", [[], [1, 2.5, None, "a"], list(map(Decimal128, UNUSUAL))])
def test_sums_have_the_digits_of_row_execution(others):
    rng = random.Random(1)
    for _ in range(100):
        values = [amount(rng) for _ in range(60)]
        for other in rng.sample(others, min(len(others), 2)):
            values[rng.randrange(60)] = other
        vectorized, expected = group_both_ways([{"k": rng.randrange(6), "v": v} for v in values])
        assert vectorized == expected


@pytest.mark.sweep
@pytest.mark.parametrize("operator", ["$add", "$multiply", "$subtract"])
def test_arithmetic_has_the_digits_and_signs_of_row_execution(operator):
    rng = random.Random(3)
    large = [Int64(2**62), Int64(-(2**63)), 2.5, None, *map(Decimal128, UNUSUAL)]
    documents = [{"a": amount(rng), "b": rng.choice([amount(rng), 0, -5])} for _ in range(400)]
    for at, value in enumerate(large):
        documents[20 * at]["b"] = value
    operands = [["$a", "$b"], ["$b", "$a"], [1, {"$toDecimal": "$b"}]]
    if operator != "$subtract":
        operands += [["$a"], ["$b", "$a", "$b"]]
    stages = [{"$project": {f"v{at}": {operator: each} for at, each in enumerate(operands)}}]
    vectorized, expected = group_both_ways(documents, stages)
    assert vectorized == expected


def computed(expression):
    return [{"$project": {"v": expression}}]


DIVISOR = {"$cond": ["$b", "$b", 7]}
ON_AMOUNTS = [
    *(computed({op: ["$a", "$b"]}) for op in ("$cmp", "$max", "$min", "$sum")),
    *(computed({op: [0.1, "$b"]}) for op in ("$multiply", "$subtract")),
    computed({"$multiply": ["$a", "$b", 1.5, "$b", "$a"]}),
    computed({"$sum": ["$b", "$k", "text"]}),
    computed({"$divide": ["$a", DIVISOR]}),
    computed({"$round": [{"$divide": ["$b", 8]}, 2]}),
    computed({"$toDouble": "$b"}),
    computed({"$ifNull": ["$b", 1]}),
    [{"$unwind": "$b"}],
    [{"$sort": {"b": -1, "_id": 1}}],
    [{"$group": {"_id": "$k", "low": {"$min": "$b"}, "high": {"$max": "$b"}}}],
    *(
        [{"$match": {"b": {op: bound}}}]
        for op in ("$eq", "$gt", "$lt")
        for bound in (0, 0.05, -0.5, 1e300, Decimal128("-0.00501"), Decimal128("NaN"))
    ),
]


@pytest.mark.long
@pytest.mark.parametrize("stages", ON_AMOUNTS)
def test_other_operations_agree_with_row_execution(stages):
    rng = random.Random(4)
    documents = [{"_id": n, "k": n // 7, "a": amount(rng), "b": amount(rng)} for n in range(500)]
    others = [0, -5, Int64(2**62), 2.5, None, UNDEFINED, *map(Decimal128, [*UNUSUAL, "1E+200"])]
    for at, value in enumerate(others):
        documents[20 * at]["b"] = value
    for part in (documents, documents[300:]):
        vectorized, expected = group_both_ways(part, stages)
        assert vectorized == expected


def test_sums_of_long_decimals_are_exact():
    (total,), expected = group_both_ways([{"k": 1, "v": Decimal128(str(2**62 + 1))}] * 60)
    assert [total] == expected
    assert decode(total)["sum"] == Decimal128(str(60 * (2**62 + 1)))


def test_amounts_are_not_added_one_by_one(monkeypatch):
    added, add = [], Total.add
    monkeypatch.setattr(Total, "add", lambda total, value: added.append(value) or add(total, value))
    group_both_ways([{"k": 1, "v": Decimal128("0.10")}] * 60)
    assert len(added) == 2 * 60  # those of row execution, for both accumulators


@pytest.mark.long
def test_conversions_agree_with_bson():
    rng = random.Random(2)
    for _ in range(3000):
        digits = rng.choice([0, rng.randrange(10 ** rng.randrange(1, 40))])
        exponent = rng.choice([0, -2, 5, -6176, -6200, 6111, 6140, rng.randrange(-6200, 6200)])
        number = Decimal(f"{rng.choice('+-')}{digits}E{exponent}")
        stored = numeric.decimal128(number)
        assert stored.bid == Decimal128(numeric.CONTEXT.create_decimal(number)).bid
        assert numeric.decimal_of(stored).as_tuple() == stored.to_decimal().as_tuple()
