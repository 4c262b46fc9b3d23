"""Requests on a large document or operand are sliced, and their work grows linearly.

The pause interval is shortened, so that small inputs show what `bench/stalls.py` measures on large
ones. Work is counted in function calls.
"""

from __future__ import annotations

import asyncio
import json
import math
import sys
from collections.abc import Callable
from typing import Any

import pytest

from psdb_base.limits import PIPELINE_STAGES_MAX
from psdb_base.scheduling import paced_sort, pausing
from psdb_base.scheduling.pausing import LargeDocuments
from psdb_query.expressions import core
from psdb_query.stages.joins import join_algorithms
from psdb_shardsvr.planning.access_paths import text
from psdb_shardsvr.planning.stages import column_scan
from support.slices import sample
from support.stall_kit import IN_TRANSACTION, Deployment, Doc, on_deployment
from support.work import LoopWork

COUNT = 3000


@pytest.fixture(autouse=True)
def _frequent_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 200)
    monkeypatch.setattr(pausing, "CHUNK", 64)
    monkeypatch.setattr(paced_sort, "RUN", 256)
    monkeypatch.setattr(join_algorithms, "LOOKUP_VALUES", 100)
    monkeypatch.setattr(LargeDocuments, "seen", True)


def ring(count: int) -> Doc:
    angles = [2 * math.pi * n / count for n in range(count)]
    points = [[math.cos(angle), math.sin(angle)] for angle in angles]
    return {"type": "Polygon", "coordinates": [[*points, points[0]]]}


def find(filter_: Doc, **options: Any) -> Doc:
    return {"find": "c", "filter": filter_, "projection": {"_id": 1}, **options}


def aggregate(*stages: Doc) -> Doc:
    return {"aggregate": "c", "pipeline": [*stages, {"$count": "n"}], "cursor": {}}


def value(expression: Doc) -> Doc:
    return aggregate({"$project": {"r": expression}}, {"$match": {"r": {"$size": 0}}})


REQUESTS: dict[str, Callable[[int], Doc]] = {
    "$in": lambda n: find({"n": {"$in": list(range(n))}}),
    "$elemMatch": lambda _: find({"a": {"$elemMatch": {"$gt": 5, "$lt": 3}}}),
    "$setUnion": lambda _: value({"$setUnion": ["$a", "$a"]}),
    "$or": lambda n: find({"$or": [{"n": v, "g": 1} for v in range(n // 8)]}),
    "$all": lambda n: find({"a": {"$all": list(range(n // 4))}}),
    "$text": lambda n: find({"$text": {"$search": " ".join(f"w{v}" for v in range(n // 8))}}),
    "$geoWithin": lambda n: find({"at": {"$geoWithin": {"$geometry": ring(n // 4)}}}),
    "$jsonSchema": lambda _: find({"$jsonSchema": {"properties": {"a": {"uniqueItems": True}}}}),
    "array scan": lambda _: find({"a": {"$mod": [10**9, -1]}}),
    "count": lambda n: {"count": "c", "query": {"n": {"$in": list(range(n))}}},
    "distinct": lambda _: {"distinct": "c", "key": "a"},
    "delete": lambda n: {
        "delete": "c",
        "deletes": [{"q": {"n": {"$in": list(range(1, n))}}, "limit": 0}],
    },
    "createIndexes": lambda _: {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a"}]},
    "$sortArray": lambda _: value({"$sortArray": {"input": "$a", "sortBy": -1}}),
    "$cmp": lambda _: value({"$cmp": ["$a", {"$slice": ["$a", 10**6]}]}),
    "$toHashedIndexKey": lambda _: value({"$toHashedIndexKey": "$a"}),
    "$stdDevPop": lambda _: value({"$stdDevPop": "$a"}),
    "$add": lambda n: value({"$add": [f"$f{v}" for v in range(n // 2)]}),
    "$project": lambda n: aggregate({"$project": {f"f{v}": 1 for v in range(n // 2)}}),
    "$sort": lambda _: aggregate({"$sort": {"a": 1}}, {"$skip": 1}),
    "$group": lambda _: aggregate({"$group": {"_id": "$a"}}),
    "$zip": lambda _: value({"$zip": {"inputs": ["$a", [1]], "useLongestLength": True}}),
    "$lookup": lambda _: aggregate(
        {"$lookup": {"from": "c", "localField": "a", "foreignField": "_id", "as": "r"}},
        {"$match": {"r": {"$size": 0}}},
    ),
    "$nin": lambda n: find({"n": {"$nin": list(range(n))}}),
    "$or of many fields": lambda n: find({"$or": [{f"f{v}": 1} for v in range(n // 8)]}),
    "$nor of many fields": lambda n: find({"$nor": [{f"f{v}": 1} for v in range(n // 8)]}),
    "$let": lambda n: value({"$let": {"vars": {f"v{v}": "$n" for v in range(n // 2)}, "in": 1}}),
    "$switch": lambda n: value(
        {"$switch": {"branches": [{"case": "$f", "then": 1}] * (n // 4), "default": 1}}
    ),
    "$toObject": lambda n: value({"$toObject": json.dumps({f"f{v}": 1 for v in range(n)})}),
    "$redact": lambda _: aggregate({"$redact": "$$DESCEND"}),
    "$match": lambda n: aggregate({"$match": {"n": {"$in": list(range(n))}}}),
}
REQUESTS |= {
    f"explain of {name}": lambda n, name=name: {"explain": REQUESTS[name](n)}
    for name in ("$in", "$match", "$or", "count", "delete")
}


async def load(server: Deployment, count: int) -> None:
    await server.run({"dropDatabase": 1})
    indexes = [{"key": {"n": 1}, "name": "n"}, {"key": {"s": "text"}, "name": "s"}]
    await server.run({"createIndexes": "c", "indexes": indexes})
    await server.run({"insert": "c", "documents": [{"_id": 0, "n": 0, "a": list(range(count))}]})


@pytest.mark.long
@pytest.mark.parametrize("name", sample(list(REQUESTS), 2))
def test_a_large_request_is_sliced_and_linear(name: str) -> None:
    async def scenario(server: Deployment) -> None:
        works: list[LoopWork] = []
        # The first run imports modules. Below 2,000 keys, an index is built with fewer calls.
        for count in (16, 2000, 8000):
            await load(server, count)
            works.append(await server.work_of(REQUESTS[name](count)))
        _, small, large = works
        assert large.total < 6 * small.total
        assert large.longest < large.total / 3

    on_deployment(scenario)


def nested(operator: str, leaf: Any, depth: int) -> Any:
    return {operator: [nested(operator, leaf, depth - 1)] * 3} if depth else leaf


MANY_OPERANDS: dict[str, Doc] = {
    "$match": {"$match": nested("$or", {"n": {"$lt": 0}}, 4)},
    "$sortByCount": {"$sortByCount": nested("$add", "$n", 4)},
    "$project": {"$project": {f"f{v}": {"$add": ["$n", v]} for v in range(81)}},
    "$group": {"$group": {"_id": "$n", **{f"f{v}": {"$max": "$n"} for v in range(81)}}},
}


@pytest.mark.long
@pytest.mark.parametrize("is_vectorized", [True, False])
@pytest.mark.parametrize("name", sample(list(MANY_OPERANDS), 1))
def test_many_operands_on_a_batch_are_sliced(
    name: str, is_vectorized: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(column_scan, "_DOCUMENTS_MIN", 200 if is_vectorized else 201)
    monkeypatch.setattr(core, "_UNCOUNTED_MAX", 16)

    async def scenario(server: Deployment) -> None:
        await server.run({"insert": "c", "documents": [{"n": n} for n in range(200)]})
        command = aggregate(MANY_OPERANDS[name])
        explained = await server.run({"explain": command, "verbosity": "executionStats"})
        assert ("vectorizedDocs" in repr(explained)) == is_vectorized
        work = await server.work_of(command)
        assert work.longest < work.total / 4

    on_deployment(scenario)


@pytest.mark.parametrize("name", sample(["$in", "$setUnion", "$geoWithin", "array scan"], 1))
def test_a_time_limit_ends_it_at_the_next_pause(name: str) -> None:
    async def scenario(server: Deployment) -> None:
        await load(server, COUNT)
        reply = asyncio.ensure_future(server.send({**REQUESTS[name](COUNT), "maxTimeMS": 1000}))
        running = server.cluster.members[-1].operations.running
        while not any(op.has_paused for op in running.values()):
            assert not reply.done()
            await asyncio.sleep(0)
        asyncio.get_running_loop().now += 2  # type: ignore[attr-defined]
        pauses = pausing.Pause.count
        assert (await reply)["code"] == 50
        assert pausing.Pause.count == pauses

    on_deployment(scenario)


@pytest.mark.long
def test_a_pipeline_may_have_as_many_stages_as_the_limit() -> None:
    async def scenario(server: Deployment) -> None:
        await load(server, 0)
        stages = [{"$set": {"n": {"$add": ["$n", 1]}}}] * PIPELINE_STAGES_MAX
        reply = await server.run({"aggregate": "c", "pipeline": stages, "cursor": {}})
        assert reply["cursor"]["firstBatch"] == [{"_id": 0, "n": PIPELINE_STAGES_MAX, "a": []}]

    limit = sys.getrecursionlimit()
    try:
        on_deployment(scenario)
    finally:
        sys.setrecursionlimit(limit)


@pytest.mark.parametrize("is_scored", sample([True, False], 1))
def test_many_search_terms_share_scans(is_scored: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    words = [f"w{n}" for n in range(20)]
    request = find({"$text": {"$search": " ".join(words)}}, sort={"_id": 1})
    request["projection"] |= {"score": {"$meta": "textScore"}} if is_scored else {}

    async def scenario(server: Deployment) -> None:
        await load(server, 0)
        documents = [{"_id": n, "s": " ".join(words[n : 2 * n])} for n in range(1, 25)]
        await server.run({"insert": "c", "documents": documents})
        expected = (await server.run(request))["cursor"]["firstBatch"]
        monkeypatch.setattr(text, "SCAN_TERMS", 5)
        found = (await server.run(request))["cursor"]["firstBatch"]
        assert len(found) == 19
        assert found == list(map(pytest.approx, expected))
        plan = (await server.run({"explain": request, "verbosity": "queryPlanner"}))["queryPlanner"]
        assert str(plan).count("IXSCAN") == 4

    on_deployment(scenario)


@pytest.mark.long
def test_logging_a_slow_query_does_not_read_its_filter() -> None:
    async def scenario(server: Deployment) -> None:
        await load(server, 1)
        request, works = REQUESTS["$all"](COUNT // 4), []
        server.cluster.shard.parameters.set("disabledOptimizations", ["preparedStatements"])
        for slow_ms in (0, 10**6, 0):  # the first run imports modules
            await server.run({"profile": 0, "slowms": slow_ms})
            works.append(await server.work_of(request))
        assert works[2].total < works[1].total + 500

    on_deployment(scenario)


@pytest.mark.long
def test_a_snapshot_catches_up_with_many_updates_in_slices() -> None:
    async def scenario(server: Deployment) -> None:
        await load(server, 0)
        await server.run({"insert": "c", "documents": [{"n": n} for n in range(1, COUNT)]})
        await server.run({**find({"_id": 0}), **IN_TRANSACTION, "startTransaction": True})
        change = {"q": {}, "u": {"$inc": {"n": COUNT}}, "multi": True}
        await server.run({"update": "c", "updates": [change]})
        work, reply = await server.measure({**find({"n": 0}), **IN_TRANSACTION})
        assert reply["cursor"]["firstBatch"] == [{"_id": 0}]
        assert work.longest < work.total / 3

    on_deployment(scenario)
