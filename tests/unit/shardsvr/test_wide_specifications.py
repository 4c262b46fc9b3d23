"""Requests whose specifications have many parts take linear work, and yield to other clients."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from psdb_base.scheduling import pausing
from support.stall_kit import Deployment, Doc, on_deployment
from support.work import LoopWork

pytestmark = pytest.mark.long


def fields(count: int, value: Any = 1, form: str = "f{}") -> Doc:
    return {form.format(number): value for number in range(count)}


def renames(count: int) -> Doc:
    return {f"r{number}": f"$f{number}" for number in range(count)}


def aggregate(*stages: Doc, **options: Any) -> Doc:
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}, **options}


def wildcard_index(count: int) -> Doc:
    spec = {"key": {"$**": 1, "n": 1}, "wildcardProjection": fields(count, form="f{}.p")}
    return {"createIndexes": "c", "indexes": [{"name": f"wide{count}", **spec}]}


REQUESTS: dict[str, Callable[[int], Doc]] = {
    "$addFields": lambda n: aggregate({"$addFields": fields(n, form="p.f{}")}),
    "$match after renames": lambda n: aggregate(
        {"$set": renames(n)}, {"$match": fields(n, None, "r{}")}
    ),
    "$match after $project": lambda n: aggregate(
        {"$project": fields(n)}, {"$match": fields(n, None)}
    ),
    "$set after $unwind": lambda n: aggregate(
        {"$set": renames(n)}, {"$unwind": "$a"}, {"$set": fields(n, 1, "r{}")}
    ),
    "$setWindowFields": lambda n: aggregate(
        {"$setWindowFields": {"output": fields(n, {"$sum": "$n"})}}
    ),
    "$facet": lambda n: aggregate({"$facet": fields(n // 2, [{"$count": "n"}])}),
    "$group": lambda n: aggregate({"$group": {"_id": renames(n)}}),
    "$jsonSchema": lambda n: aggregate(
        {"$match": {"$jsonSchema": {"properties": fields(n, {"type": "string"})}}}
    ),
    "let": lambda n: aggregate({"$limit": 1}, let=fields(n)),
}


def work_by_size(request: Callable[[int], Doc], *sizes: int) -> list[LoopWork]:
    async def scenario(server: Deployment) -> list[LoopWork]:
        documents = [{"_id": n, "n": n, "a": [n]} for n in range(3)]
        await server.run({"insert": "c", "documents": documents})
        await server.run(request(2))  # imports the modules
        return [await server.work_of(request(size)) for size in sizes]

    return on_deployment(scenario)


@pytest.mark.parametrize("name", REQUESTS)
def test_work_is_linear_and_sliced(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 500)
    monkeypatch.setattr(pausing, "CHUNK", 128)
    small, large = work_by_size(REQUESTS[name], 100, 1000)
    assert large.total < 15 * small.total
    assert large.longest < large.total / 4


def test_a_wildcard_projection_takes_linear_work() -> None:
    small, large = work_by_size(wildcard_index, 50, 500)
    assert large.total < 15 * small.total


def test_facets_take_turns() -> None:
    def facets(count: int) -> Doc:
        numbers = {"$map": {"input": {"$range": [0, {"$add": ["$n", 200]}]}, "in": {"$abs": "$n"}}}
        return aggregate({"$facet": fields(count, [{"$project": {"r": {"$size": numbers}}}])})

    (work,) = work_by_size(facets, 20)
    assert work.longest < work.total / 3
