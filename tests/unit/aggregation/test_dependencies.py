"""The compiler reports what a pipeline reads, and ignores text that only resembles it."""

from __future__ import annotations

import pytest

from psdb_query.context import CompileContext
from psdb_query.pipeline_compiler import compile_pipeline

CONTEXT = CompileContext(variables=frozenset("x"), random=lambda: 0.5)
SCORE = {"$meta": "textScore"}


def join(*stages, **let):
    return {"$lookup": {"from": "f", "let": let, "pipeline": list(stages), "as": "j"}}


def dependencies(stage):
    return compile_pipeline([stage], CONTEXT, database="d", collection="c").dependencies


@pytest.mark.parametrize(
    "stage",
    [
        {"$match": {"a": "$$x", "b": {"$eq": {"$rand": {}}}}},
        {"$set": {"a": {"$literal": [SCORE, "$$NOW", {"$function": 1}]}}},
        {"$group": {"_id": "$metadata", "n": {"$max": "$functionName"}}},
    ],
)
def test_names_and_constants_are_no_dependencies(stage):
    assert not dependencies(stage).names


def test_a_join_has_its_own_metadata_and_shares_variables():
    assert dependencies({"$facet": {"a": [{"$sort": {"s": SCORE}}]}}).metadata == {"textScore"}
    assert dependencies(join(s=SCORE)).metadata == {"textScore"}
    inner = dependencies(join({"$set": {"s": SCORE, "v": "$$x"}}))
    assert not inner.metadata
    assert inner.reads_any("x")


@pytest.mark.parametrize(
    "stage",
    [{"$sample": {"size": 1}}, {"$match": {"$sampleRate": 0.5}}, {"$set": {"a": {"$rand": {}}}}],
)
def test_random_stages(stage):
    assert dependencies(stage).is_random
    assert dependencies(join(stage)).is_volatile
    assert not dependencies(join(stage)).is_random
