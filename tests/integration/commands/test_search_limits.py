"""Large search index definitions and documents neither stall the server nor exhaust its memory."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from support.search_kit import Doc, matching
from support.servers import Server
from support.stall_kit import Deployment, on_deployment

pytestmark = pytest.mark.long


def analyzed_by(*analyzers: Doc) -> Doc:
    named = [
        {"name": f"a{at}", "tokenizer": {"type": "standard"}, **analyzer}
        for at, analyzer in enumerate(analyzers)
    ]
    return {"mappings": {"dynamic": True}, "analyzer": "a0", "analyzers": named}


def regex_filters(name: str) -> Doc:
    patterns = ["|".join(f"{name}{i}x{k}" for i in range(10)) for k in range(10)]
    options = {"type": "regex", "replacement": "", "matches": "all"}
    return {"tokenFilters": [{**options, "pattern": pattern} for pattern in patterns]}


def mapping_filter(name: str) -> Doc:
    return {"charFilters": [{"type": "mapping", "mappings": {f"{name}{i}": "" for i in range(50)}}]}


@pytest.mark.parametrize("analyzer", [regex_filters, mapping_filter])
@pytest.mark.parametrize("is_update", [False, True], ids=["create", "update"])
def test_a_large_definition_is_compiled_in_slices(analyzer: Any, is_update: bool) -> None:
    count = 8 if analyzer is regex_filters else 60
    definition = analyzed_by(*(analyzer(f"w{is_update}{n}_") for n in range(count)))

    async def scenario(deployment: Deployment) -> None:
        await deployment.run({"insert": "c", "documents": [{"t": "ant"}]})
        small = {"name": "default", "definition": analyzed_by(analyzer("small"))}
        await deployment.run({"createSearchIndexes": "c", "indexes": [small]})
        work = await deployment.work_of(
            {"updateSearchIndex": "c", "name": "default", "definition": definition}
            if is_update
            else {"createSearchIndexes": "c", "indexes": [{"name": "s", "definition": definition}]}
        )
        assert work.longest < work.total / 5

    on_deployment(scenario)


def test_a_document_with_many_nested_vectors_is_indexed_in_slices() -> None:
    fields = [
        {"type": "vector", "path": "a.v", "numDimensions": 4, "similarity": "cosine"},
        {"type": "filter", "path": "g"},
    ]
    index = {"type": "vectorSearch", "definition": {"nestedRoot": "a", "fields": fields}}
    document = {"a": [{"v": [1.0, 0.0, 0.0, 0.5]}] * 10_000, "g": list(range(1000))}

    async def scenario(deployment: Deployment) -> None:
        await deployment.run({"insert": "c", "documents": [document]})
        await deployment.run({"create": "empty"})
        await deployment.run({"createSearchIndexes": "empty", "indexes": [index]})
        work = await deployment.work_of({"createSearchIndexes": "c", "indexes": [index]})
        assert work.longest < work.total / 4
        assert work.total < 200 * 10_000

    on_deployment(scenario)


SHINGLES = {"type": "shingle", "minShingleSize": 2, "maxShingleSize": 16}


@pytest.mark.long
@pytest.mark.parametrize(
    ("analyzer", "words"),
    [
        ({"tokenizer": {"type": "nGram", "minGram": 1, "maxGram": 100}}, 15_000),
        ({"tokenFilters": [SHINGLES, SHINGLES]}, 2000),
    ],
    ids=["nGram", "shingles"],
)
def test_a_build_past_the_expansion_limit_fails(tmp_path: Path, analyzer: Doc, words: int) -> None:
    rng = random.Random(1)
    texts = [" ".join(f"{rng.getrandbits(24):06x}" for _ in range(words)) for _ in range(2)]
    for is_first in (True, False):
        with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
            c = client.db.c
            if is_first:
                c.insert_many([{"t": "ant bee cat"}, *({"t": text} for text in texts)])
                c.create_search_index({"definition": analyzed_by(analyzer)})
            with pytest.raises(OperationFailure, match="exceed 67108864 characters"):
                c.aggregate([matching("ant")])
            assert [row["status"] for row in c.list_search_indexes()] == ["FAILED"]
            assert server.resident_bytes() < 400e6
            if not is_first:
                c.delete_many({"t": {"$in": texts}})
                assert [row["t"] for row in c.aggregate([matching("ant bee cat")])] == [
                    "ant bee cat"
                ]
