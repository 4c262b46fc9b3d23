"""Vectorized and row execution agree on generated pipelines over mixed-type data."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress

import pytest
from bson import DatetimeMS

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_query.columnar import ordering
from psdb_query.columnar import pipeline as column_pipeline
from psdb_query.columnar.column import batch_of
from psdb_query.columnar.pipeline import ColumnPipeline
from psdb_query.columnar.stages import group, unwind
from psdb_query.columnar.stages.model import stream_of
from psdb_query.context import CompileContext, make_env
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.stages.model import Run
from psdb_query.stages.ports import EncodedBatch
from psdb_store.columns import reader
from support.agg_world import NOW, World, batches
from support.analytic_queries import Generator, comparable, difference
from support.filter_kit import stored_batch
from support.slices import seeds

DOCUMENTS = 90


async def outcome(stream):
    try:
        return comparable([document async for batch in stream for document in batch])
    except MongoError as error:
        # This message quotes the document, from which unused fields may have been pruned.
        return f"{error.code}: {error.message.partition('Input document')[0]}"


async def encoded(stream, counts):
    """Return the results as BSON, or None after an error."""
    raws = []
    with suppress(MongoError):
        async for batch in stream:
            is_encoded = type(batch) is EncodedBatch
            counts["encoded" if is_encoded else "decoded"] += len(batch)
            raws += batch if is_encoded else map(encode, batch)
        return raws
    return None


async def compare(generator, documents, spec, counts, *, is_sliced):
    world = World()
    world.collections["db", "other"] = documents[:6]
    try:
        pipeline = compile_pipeline(spec, CompileContext(), database="db", collection="c")
    except MongoError:
        return
    run, size = Run(world, make_env(NOW)), generator.choice([DOCUMENTS, 23])
    make = generator.choice([stored_batch, stored_batch, batch_of])
    parts = [make(documents[at : at + size]) for at in range(0, DOCUMENTS, size)]
    columns, again = ColumnPipeline(pipeline), (list(parts), list(parts))
    expected = await outcome(pipeline.run(batches(documents, size), run))
    found = await outcome(columns.run(stream_of(parts), run))
    if (
        type(expected) is str
        and type(found) is str
        and (is_sliced or size < DOCUMENTS or "$facet" in spec[-1])
    ):
        return  # among different errors, batch sizes and scheduling decide which comes first
    if found != expected:
        pytest.fail(f"{difference(found, expected)} in {spec}")
    for stage in columns.stages:
        counts["vectorized"] += stage.vectorized_rows
        counts["fallback"] += stage.fallback_rows
    if type(expected) is not str:
        written = ColumnPipeline(pipeline).run(stream_of(again[0]), run, encodes=True)
        materialized = ColumnPipeline(pipeline).run(stream_of(again[1]), run)
        assert await encoded(written, counts) == await encoded(materialized, Counter()), spec


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_COLUMN_SEEDS", 1, 12, first=1))
def test_generated_pipelines_agree(seed, monkeypatch):
    monkeypatch.setattr(reader, "_ENCODED_ROWS_MIN", 2)
    monkeypatch.setattr(type(reader.DOCUMENT_CACHE), "has_room_for", lambda *_: seed % 4 > 1)
    monkeypatch.setattr(column_pipeline, "_ENCODED_ROWS_MIN", 1)
    if seed % 2:  # make these small inputs take the paths of large ones
        monkeypatch.setattr(ordering, "_PIVOT_SAMPLE", 5)
        monkeypatch.setattr(group, "_FEW_GROUPS", 0)
        monkeypatch.setattr(unwind, "BATCH_ROWS_MAX", 30)
        monkeypatch.setattr(ordering, "_SORT_ROWS_MAX", 50)
    counts = Counter()

    async def scenario():
        for data_set in range(5):
            generator = Generator(seed * 5 + data_set)
            documents = generator.documents(DOCUMENTS)
            for _ in range(16):
                await compare(
                    generator, documents, generator.pipeline(), counts, is_sliced=seed % 2
                )

    asyncio.run(scenario())
    assert counts["vectorized"] > 2 * counts["fallback"]
    assert counts["encoded"]


@pytest.mark.parametrize("zone", ["UTC", "+05:45", "America/Sao_Paulo"])
def test_date_parts_and_fields_of_variables_agree(zone):
    parts = {"$dateToParts": {"date": "$at", "timezone": zone}}
    rebuilt = {"$dateFromParts": {"year": "$$p.year", "hour": "$$p.hour"}}
    spec = [{"$set": {"parts": parts, "start": {"$let": {"vars": {"p": parts}, "in": rebuilt}}}}]
    for start in (-(10**8), 1_541_200_000_000):  # around 1970, and a change of the offset
        documents = [{"at": DatetimeMS(start + n * 3_456_789)} for n in range(DOCUMENTS - 1)]
        counts = Counter()
        asyncio.run(compare(Generator(0), [*documents, {}], spec, counts, is_sliced=False))
        assert counts["vectorized"] == DOCUMENTS


def test_the_results_of_a_group_by_a_concatenation_stay_in_columns():
    key = {"$concat": ["$s", "|", {"$toString": "$n"}]}
    totals = {"_id": key, "bytes": {"$avg": {"$strLenBytes": "$s"}}, "count": {"$sum": 1}}
    spec = [{"$group": totals}, {"$sort": {"count": -1, "bytes": 1}}]
    documents, counts = [{"s": "é" * (n % 4), "n": n % 7 - 3} for n in range(DOCUMENTS)], Counter()
    asyncio.run(compare(Generator(0), documents, spec, counts, is_sliced=False))
    assert counts["vectorized"] == DOCUMENTS + 28


@pytest.mark.parametrize("operator", ["$add", "$multiply"])
@pytest.mark.parametrize("first", [[1], "a", DatetimeMS(1)])
def test_a_later_null_hides_no_error(operator, first):
    spec = [{"$set": {"c": {operator: ["$a", "$a", "$none"]}}}]
    documents = [{"a": first}] * DOCUMENTS
    asyncio.run(compare(Generator(0), documents, spec, Counter(), is_sliced=False))
