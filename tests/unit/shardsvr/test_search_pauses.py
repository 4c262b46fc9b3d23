"""The long work of search indexes pauses in a server, and a search can be interrupted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling import pausing
from psdb_base.scheduling.pausing import Pause, pausable
from psdb_query.search.fulltext.index.synonyms import Synonyms
from psdb_query.search.fulltext.query import FullTextQuery, FullTextResults
from psdb_query.search.segments import contents
from psdb_query.search.segments.contents import SegmentedContents
from psdb_query.search.vector.query import VectorQuery
from psdb_shardsvr.search import upkeep
from psdb_shardsvr.search.files import IndexFiles
from support.full_text_kit import static, text
from support.search_kit import nearest, vector_index
from support.stall_kit import Deployment, Doc, on_deployment

TEXT_INDEX = {"definition": static(t="string", k="token")}
FACETS = {"k": {"type": "string", "path": "k"}}


@pytest.fixture(autouse=True)
def _frequent_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 50)


def observe(
    monkeypatch: pytest.MonkeyPatch, owner: type, name: str, around: Callable[..., Any]
) -> None:
    """Replace a method with a function that receives the method and its arguments."""
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, pausable(lambda *arguments: around(method, *arguments)))


async def insert(server: Deployment, keys: range) -> None:
    documents = [
        {"t": f"ant word{key}. " * 10, "k": f"k{key}", "v": [1.0, 0.0, 0.0, float(key)]}
        for key in keys
    ]
    await server.run({"insert": "c", "documents": documents})


def aggregate(*stages: Doc) -> Doc:
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}}


@pytest.mark.parametrize(
    ("index", "stage", "searching"),
    [
        (
            TEXT_INDEX,
            {"$search": {**text("ant"), "highlight": {"path": "t"}}},
            [(FullTextQuery, "search"), (FullTextResults, "present")],
        ),
        (
            TEXT_INDEX,
            {"$searchMeta": {"facet": {"facets": FACETS}}},
            [(FullTextResults, "summary")],
        ),
        (vector_index(), nearest([1, 0, 0, 0]), [(VectorQuery, "search")]),
    ],
    ids=["text", "facets", "vector"],
)
def test_builds_merges_and_searches_pause(
    index: Doc, stage: Doc, searching: list[tuple[type, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    methods = [(SegmentedContents, name) for name in ("apply", "publish", "merge")] + searching
    paused: list[str] = []

    @pausable
    def note_pause(method: Callable[..., Any], *arguments: Any) -> Any:
        before = Pause.count
        result = method(*arguments)
        if Pause.count > before:
            paused.append(method.__name__)
        return result

    for owner, name in methods:
        observe(monkeypatch, owner, name, note_pause)

    async def scenario(server: Deployment) -> None:
        await insert(server, range(40))
        await server.run({"createSearchIndexes": "c", "indexes": [index]})
        for start in range(40, 240, 40):  # first the build, and then the backlog
            await server.run(aggregate(stage, {"$limit": 3}))
            assert {"apply", "publish"} <= set(paused)
            paused[:] = [name for name in paused if name not in ("apply", "publish")]
            await insert(server, range(start, start + 40))
        await server.run(aggregate(stage, {"$limit": 3}))

    on_deployment(scenario)
    assert set(paused) == {name for _, name in methods}


def test_one_batch_of_changes_is_paged_out_between_its_segments(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(contents, "SEGMENT_BYTES", 10_000)
    monkeypatch.setattr(contents, "_MEASURE_BYTES", 1)
    monkeypatch.setattr(upkeep, "SPILL_BYTES", 1)
    monkeypatch.setattr(upkeep.Upkeep, "run", lambda _: asyncio.Event().wait())  # a slow task
    unstored: list[int] = []

    def note_size(method: Callable[..., int], *arguments: Any) -> int:
        unstored.append(method(*arguments))
        return unstored[-1]

    observe(monkeypatch, IndexFiles, "unstored_bytes", note_size)

    async def scenario(server: Deployment) -> None:
        await server.run({"create": "c"})
        await server.run({"createSearchIndexes": "c", "indexes": [TEXT_INDEX]})
        await server.run(aggregate({"$search": text("ant")}))
        await insert(server, range(300))
        await server.run(aggregate({"$search": text("word1")}))

    on_deployment(scenario)
    assert 10_000 < max(unstored) < 15_000


def test_a_search_that_is_killed_leaves_its_synonyms_complete(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    mapping = {"name": "m", "analyzer": "lucene.standard", "source": {"collection": "s"}}
    definition = {**static(t="string"), "synonyms": [mapping]}
    synonyms = [{"mappingType": "equivalent", "synonyms": [f"s{n}", f"word{n}"]} for n in range(20)]
    search = aggregate({"$search": text("s0 s19", synonyms="m", matchCriteria="any")})

    async def scenario(server: Deployment) -> None:
        @pausable
        def killed(method: Callable[..., None], *arguments: Any) -> None:
            for op in server.cluster.shard.operations.running.values():
                op.kill(MongoError(Code.INTERRUPTED, "operation was interrupted"))
            method(*arguments)
            pytest.fail("the search was not interrupted")

        await insert(server, range(20))
        await server.run({"insert": "s", "documents": synonyms})
        await server.run({"createSearchIndexes": "c", "indexes": [{"definition": definition}]})
        with monkeypatch.context() as patch:
            observe(patch, Synonyms, "prepare", killed)
            assert (await server.send(search))["code"] == Code.INTERRUPTED
        found = (await server.run(search))["cursor"]["firstBatch"]
        assert sorted(document["k"] for document in found) == ["k0", "k19"]

    on_deployment(scenario)
