"""Properties of the column kernels that small generated pipelines do not reach."""

from __future__ import annotations

import asyncio
import functools
import math
import operator
import random
from collections import Counter

import pytest
from bson import Int64, ObjectId

from psdb_base.documents import order
from psdb_base.encoding.bson_codec import encode
from psdb_base.numpy_import import np
from psdb_query.accumulators import table as accumulator_table
from psdb_query.columnar import ordering, windows
from psdb_query.columnar.accumulators import REDUCERS
from psdb_query.columnar.bson_projection import project, selection_of
from psdb_query.columnar.column import Column, batch_of
from psdb_query.columnar.expressions.core import ColumnScope, _kernel_of, evaluate
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.pipeline import ColumnPipeline
from psdb_query.columnar.sorting import SortKeys
from psdb_query.columnar.stages import set_window_fields
from psdb_query.columnar.stages.model import BATCH_ROWS_MAX, stream_of
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.table import OPERATORS, VECTORIZED
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.projection import compile_projection
from psdb_query.sorting import compile_sort
from psdb_query.stages.model import Run
from psdb_query.windows import table as window_table
from support.agg_kit import encoded
from support.agg_world import World, run_compiled
from support.analytic_queries import Generator, comparable

CTX = CompileContext()


def vectorized(parts, spec, world=None):
    """Return the batches that the vectorized stages output. None of them may fall back."""
    columns = ColumnPipeline(compile_pipeline(spec, CTX))

    async def collect():
        source = stream_of([batch_of(part) for part in parts])
        return [batch async for batch in columns.run_vectorized(source, Run(world or World(), {}))]

    batches = asyncio.run(collect())
    assert columns.stages
    assert not any(stage.fallback_rows for stage in columns.stages)
    return batches


def test_every_declared_kernel_exists():
    assert all(name in OPERATORS and _kernel_of(name) for name in VECTORIZED)
    assert REDUCERS.keys() == accumulator_table.VECTORIZED
    with_operands = {"$shift", "$top", "$topN", "$bottom", "$bottomN", *set_window_fields._WITH_N}
    assert {*windows.KERNELS, *with_operands} == window_table.VECTORIZED


@pytest.mark.parametrize("limit", [None, 1, 10, 20_000])
@pytest.mark.parametrize("distinct", [1, 3, 10**9])
def test_a_sort_is_stable_and_takes_bounded_steps(limit, distinct):
    keys = np.random.default_rng(1).integers(distinct, size=(2, 40_000))
    steps = list(ordering.sorted_rows(list(keys), 40_000, limit))
    assert max(map(len, steps)) <= 16_384
    assert np.array_equal(np.concatenate(steps), np.lexsort(keys[::-1])[:limit])


@pytest.mark.parametrize("direction", [1, -1])
def test_many_distinct_strings_sort_without_sorting_their_dictionary(direction, monkeypatch):
    monkeypatch.setattr(ordering, "_SORT_ROWS_MAX", 50)
    monkeypatch.setattr(ordering, "_STRINGS_MAX", 50)
    rng = random.Random(1)
    texts = ["".join(rng.choices(["\0", "a", "é", "𝄞", "prefix--"], k=n % 7)) for n in range(600)]
    values = [*texts, None, 5, *(ObjectId(rng.randbytes(12)) for _ in range(50))]
    documents = [{"x": value} for value in values]
    batches = vectorized([documents[:300], documents[300:]], [{"$sort": {"x": direction}}])
    found = [document["x"] for batch in batches for document in batch.values()]
    assert found == sorted(values, key=order.key, reverse=direction < 0)


@pytest.mark.long
def test_a_top_k_sort_buffers_few_rows():
    rng, keys = random.Random(1), SortKeys(compile_sort({"x": -1}, CTX), 100)
    for _ in range(200):
        keys.add(batch_of([{"x": rng.random()} for _ in range(100)]), {})
    assert keys.size < 1500


def test_sums_of_doubles_are_correctly_rounded():
    rng = random.Random(1)
    values = [rng.uniform(-1, 1) * 10.0 ** rng.randint(-6, 12) for _ in range(3000)]
    assert functools.reduce(operator.add, values) != math.fsum(values)
    documents = [{"x": value} for value in values]
    group = {"$group": {"_id": None, "sum": {"$sum": "$x"}}}
    (batch,) = vectorized([documents[:1000], documents[1000:]], [group])
    assert batch.values() == [{"_id": None, "sum": math.fsum(values)}]


@pytest.mark.parametrize("name", ["$min", "$max"])
@pytest.mark.parametrize("values", [[2, Int64(2), 2.0], [2.0, 2, 2], [0.0, 0.0, -0.0]], ids=str)
@pytest.mark.parametrize("cut", [1, 3])
def test_the_last_of_equal_extremes_wins_as_in_mongodb(name, values, cut):
    documents = [{"k": key, "x": value} for value in values for key in (0, 1)]
    for key, ids in ((None, [None]), ("$k", [0, 1])):
        spec = [{"$group": {"_id": key, "x": {name: "$x"}}}]
        expected = encoded([{"_id": each, "x": values[-1]} for each in ids])
        (batch,) = vectorized(filter(None, (documents[: 2 * cut], documents[2 * cut :])), spec)
        assert encoded(batch.values()) == expected
        assert encoded(run_compiled(compile_pipeline(spec, CTX), documents)) == expected


@pytest.mark.parametrize("digits", [0, 1, 2, 15])
def test_rounding_near_ties(digits):
    values = [n / 1000 for n in range(-3000, 3000, 5)] + [1e300, -1e-300, math.inf, 2.0**52 + 0.5]
    expr = compile_expression({"$round": ["$x", digits]}, CTX)
    documents = [{"x": value} for value in values]
    found = attempt(evaluate, expr, ColumnScope(batch_of(documents), {})).values()
    assert comparable(found) == comparable([expr.evaluate(one, {}) for one in documents])


def test_unwind_outputs_bounded_batches():
    batches = vectorized([[{"a": [0] * 1000}] * 100], [{"$unwind": "$a"}])
    assert sum(map(len, batches)) == 100_000
    assert max(map(len, batches)) <= 2 * BATCH_ROWS_MAX


@pytest.mark.long
def test_a_sample_is_uniform_over_batches_of_any_size():
    parts = [[{"_id": 0}], [{"_id": n} for n in range(1, 5)]]
    world, seen, first = World(), Counter(), Counter()
    for _ in range(200):
        (batch,) = vectorized(parts, [{"$sample": {"size": 2}}], world)
        ids = [document["_id"] for document in batch.values()]
        assert len(set(ids)) == 2
        seen.update(ids)
        first[ids[0]] += 1
    assert all(55 < seen[n] < 105 and 20 < first[n] < 60 for n in range(5))


def test_projecting_bytes_equals_projecting_documents():
    copied = 0
    for seed in range(12):
        generator = Generator(seed)
        documents = generator.documents(12)
        for _ in range(4):
            projection = compile_projection(generator.projection(), CTX)
            including, selection = projection.kind == "inclusion", selection_of(projection)
            raws = attempt(project, list(map(encode, documents)), selection, including=including)
            if raws is not None:
                copied += 1
                assert raws == [encode(projection.apply(one, {})) for one in documents]
    assert copied > 20


def test_columns_keep_every_type():
    values = [value for seed in range(300) for value in [Generator(seed).value()]]
    halves = [Column.of(values[:150]), Column.of(values[150:])]
    assert comparable(Column.concat(halves).values()) == comparable(values)
