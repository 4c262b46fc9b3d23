"""Plan selection, `explain` output, hints, and the number of keys and documents examined."""

from __future__ import annotations

import random
from typing import Any

import pytest

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.bounds.index import Predicates
from psdb_query.collation.spec import Collation
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.filters import compile_filter
from psdb_shardsvr.planning import plan_query
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.multi_planner import FIRST_ROUND
from psdb_shardsvr.planning.planner import _candidates, _finish
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.statement_cache import SLACK, cache_of
from support.planner_kit import ENV, Kit, run, stages_of
from support.slices import sample

IXSCAN = ["FETCH", "IXSCAN"]
COLLSCAN = ["COLLSCAN"]


@pytest.fixture(scope="module")
def kit() -> Kit:
    """A thousand documents with indexes of several kinds."""
    documents = [
        {"a": i % 10, "b": i, "c": [i, i + 1], "d": {"e": i % 7}, "s": f"k{i % 100:03}",
         "h": i % 50, "u": i, **({"p": i} if i % 2 else {})}
        for i in range(1000)
    ]  # fmt: skip
    return Kit(documents, [
        {"key": {"a": 1, "b": 1}}, {"key": {"b": -1}}, {"key": {"c": 1}}, {"key": {"d.e": 1}},
        {"key": {"s": 1}}, {"key": {"h": "hashed"}}, {"key": {"u": 1}, "unique": True},
        {"key": {"p": 1}, "sparse": True},
        {"key": {"q": 1}, "partialFilterExpression": {"a": {"$gte": 8}}},
        {"key": {"z": 1}, "hidden": True},
        {"key": {"w.$**": 1}},
    ])  # fmt: skip


# query, options, stages from the top
STAGES: list[tuple[Document, dict[str, Any], list[str]]] = [
    ({}, {}, COLLSCAN),
    ({"x": 1}, {}, COLLSCAN),
    ({"_id": 5}, {}, ["EXPRESS_IXSCAN"]),
    ({"_id": {"$eq": 5}}, {}, ["EXPRESS_IXSCAN"]),
    ({"_id": {"$in": [5, 6]}}, {}, IXSCAN),
    ({"_id": 5, "a": 1}, {}, IXSCAN),
    ({"a": 5}, {}, IXSCAN),
    ({"a": 5, "b": 5}, {}, IXSCAN),
    ({"b": {"$gt": 5}}, {}, IXSCAN),
    ({"c": 5}, {}, IXSCAN),
    ({"d.e": 5}, {}, IXSCAN),
    ({"d": {"e": 5}}, {}, COLLSCAN),
    ({"s": {"$regex": "^k00"}}, {}, IXSCAN),
    ({"h": 5}, {}, IXSCAN),
    ({"h": {"$gt": 5}}, {}, COLLSCAN),
    ({"h": {"$in": [1, 2]}}, {}, IXSCAN),
    ({"p": 5}, {}, IXSCAN),
    ({"p": {"$exists": True}}, {}, IXSCAN),
    ({"p": None}, {}, COLLSCAN),
    ({"p": {"$exists": False}}, {}, COLLSCAN),
    ({"p": {"$ne": 5}}, {}, COLLSCAN),
    ({"q": 5}, {}, COLLSCAN),
    ({"q": 5, "a": 9}, {}, IXSCAN),
    ({"q": 5, "a": 7}, {}, IXSCAN),
    ({"z": 5}, {}, COLLSCAN),
    ({"w.x": 5}, {}, IXSCAN),
    ({"w": {"$exists": False}}, {}, COLLSCAN),
    ({"w.x": {"y": 1}}, {}, COLLSCAN),
    ({"w.x": None}, {}, COLLSCAN),
    ({"$or": [{"a": 1}, {"u": 5}]}, {}, ["SUBPLAN", "FETCH", "OR", "IXSCAN", "IXSCAN"]),
    ({"$or": [{"a": 1}, {"x": 5}]}, {}, COLLSCAN),
    ({"$or": [{"u": 1}, {"u": 5}], "x": None}, {}, IXSCAN),
    ({"$alwaysFalse": 1}, {}, ["EOF"]),
    ({"$expr": {"$eq": ["$u", 5]}}, {}, IXSCAN),
    ({"$expr": {"$eq": ["$c", 5]}}, {}, COLLSCAN),
    ({}, {"sort": {"b": 1}}, IXSCAN),
    ({}, {"sort": {"b": -1}, "limit": 3}, ["LIMIT", *IXSCAN]),
    ({}, {"sort": {"x": 1}}, ["SORT", "COLLSCAN"]),
    ({}, {"sort": {"x": 1}, "skip": 2, "limit": 3}, ["SKIP", "SORT", "COLLSCAN"]),
    ({}, {"sort": {"a": 1, "b": 1}}, IXSCAN),
    ({}, {"sort": {"a": -1, "b": -1}}, IXSCAN),
    ({}, {"sort": {"a": 1, "b": -1}}, ["SORT", "COLLSCAN"]),
    ({"a": 5}, {"sort": {"b": 1}}, IXSCAN),
    ({"a": 5}, {"sort": {"a": 1, "b": -1}}, IXSCAN),
    ({"a": {"$in": [5, 6]}}, {"sort": {"b": 1}}, ["FETCH", "SORT_MERGE", "IXSCAN", "IXSCAN"]),
    ({"c": {"$gt": 990}}, {"sort": {"c": 1}}, ["SORT", *IXSCAN]),
    ({}, {"sort": {"c": 1}, "limit": 1}, ["LIMIT", *IXSCAN]),
    ({}, {"sort": {"p": 1}}, ["SORT", "COLLSCAN"]),
    ({"_id": 5}, {"sort": {"b": 1}, "limit": 1}, ["LIMIT", "IDHACK"]),
    ({"a": 5}, {"projection": {"x": 1}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"a": 5}, {"projection": {"x": 0}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"a": 5}, {"projection": {"x.y": 1}}, ["PROJECTION_DEFAULT", *IXSCAN]),
    ({"a": 5}, {"projection": {"y": {"$add": ["$a", 1]}}}, ["PROJECTION_DEFAULT", *IXSCAN]),
    ({"a": 5}, {"projection": {"a": 1, "b": 1, "_id": 0}}, ["PROJECTION_COVERED", "IXSCAN"]),
    ({"a": 5}, {"projection": {"a": 1, "b": 1}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"a": 5, "x": None}, {"projection": {"b": 1, "_id": 0}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"c": 5}, {"projection": {"c": 1, "_id": 0}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"h": 5}, {"projection": {"h": 1, "_id": 0}}, ["PROJECTION_SIMPLE", *IXSCAN]),
    ({"a": 5}, {"count": True}, ["COUNT", "COUNT_SCAN"]),
    ({"a": 5, "x": None}, {"count": True}, ["COUNT", *IXSCAN]),
    ({"x": 1}, {"count": True}, ["COUNT", "COLLSCAN"]),
    ({}, {"distinct": "a"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({"a": 5}, {"distinct": "b"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({"a": {"$gt": 5}}, {"distinct": "a"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({"a": {"$gt": 5}}, {"distinct": "b"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({}, {"distinct": "c"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({}, {"distinct": "p"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({"x": 1}, {"hint": {"b": -1}}, IXSCAN),
    ({"x": 1}, {"hint": "b_-1"}, IXSCAN),
    ({"a": 1}, {"hint": {"$natural": 1}}, COLLSCAN),
    ({"_id": 5}, {"hint": {"$natural": -1}}, COLLSCAN),
    ({"_id": 5}, {"hint": "_id_"}, IXSCAN),
    ({"a": 5}, {"hint": {"a": 1, "b": 1}, "count": True}, ["COUNT", "COUNT_SCAN"]),
    ({}, {"hint": {"p": 1}, "count": True}, ["COUNT", "COUNT_SCAN"]),
    ({"x": 1}, {"hint": {"a": 1, "b": 1}, "count": True}, ["COUNT", *IXSCAN]),
    ({}, {"hint": {"a": 1, "b": 1}, "distinct": "a"}, ["PROJECTION_COVERED", "DISTINCT_SCAN"]),
    ({"p": None}, {"hint": {"p": 1}}, IXSCAN),
    ({}, {"hint": {"a": 1, "b": 1}, "sort": {"b": 1}}, ["SORT", *IXSCAN]),
    ({}, {"hint": {"b": -1}, "min": {"b": 10}, "max": {"b": 5}}, IXSCAN),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(("query", "options", "stages"), STAGES, ids=lambda v: str(v)[:60])
def test_the_plan_chosen(
    kit: Kit, query: Document, options: dict[str, Any], stages: list[str]
) -> None:
    assert stages_of(kit.winning(query, **options)) == stages


def test_an_unconstrained_leading_field_uses_a_skip_scan() -> None:
    kit = Kit([{"a": i % 3, "b": i} for i in range(600)], [{"key": {"a": 1, "b": 1}}])
    statistics = kit.explain({"b": 77})["executionStats"]
    assert stages_of(kit.winning({"b": 77})) == IXSCAN
    assert statistics["nReturned"] == 1
    assert statistics["totalDocsExamined"] == 1
    assert statistics["totalKeysExamined"] < 20


def test_keys_and_documents_examined(kit: Kit) -> None:
    def examined(query: Document, **options: Any) -> tuple[int, int, int]:
        found = kit.explain(query, **options)["executionStats"]
        return found["nReturned"], found["totalKeysExamined"], found["totalDocsExamined"]

    assert examined({"_id": 5}) == (1, 1, 1)
    assert examined({"a": 5}) == (100, 100, 100)
    assert examined({"a": 5, "b": {"$lt": 100}}) == (10, 10, 10)
    assert examined({"a": 5, "x": 1}) == (0, 100, 100)
    assert examined({"x": 1}) == (0, 0, 1000)
    assert examined({"c": {"$in": [5, 6]}}) == (3, 5, 3)
    assert examined({"a": {"$in": [1, 5, 9]}}) == (300, 302, 300)  # no key follows the last range
    assert examined({"a": {"$in": [1.2, 1.5, 7]}}) == (100, 102, 100)
    assert examined({}, sort={"b": 1}, skip=20, limit=10) == (10, 30, 10)
    assert examined({"a": 5}, projection={"a": 1, "b": 1, "_id": 0}) == (100, 100, 0)
    assert examined({"a": 5}, count=True) == (100, 101, 0)
    assert examined({}, distinct="a") == (10, 10, 0)
    assert examined({"a": 5}, limit=3) == (3, 3, 3)
    assert examined({"a": 5}, limit=3, skip=20) == (3, 23, 3)
    assert examined({}, sort={"b": -1}, limit=1) == (1, 1, 1)
    assert examined({"a": 5, "x": None}, limit=1) == (1, 1, 1)
    assert examined({}, limit=7) == (7, 0, 7)
    assert examined({"a": {"$in": [1, 2]}}, sort={"b": 1}, limit=5)[2] <= 8


EXPLAIN_IXSCAN = {
    "stage": "IXSCAN",
    "keyPattern": {"a": 1, "b": 1},
    "indexName": "a_1_b_1",
    "isMultiKey": False,
    "multiKeyPaths": {"a": [], "b": []},
    "isUnique": False,
    "isSparse": False,
    "isPartial": False,
    "indexVersion": 2,
    "direction": "forward",
    "indexBounds": {"a": ["[5, 5]"], "b": ["(10, inf.0]"]},
}


def test_explain_shows_what_mongodb_shows(kit: Kit) -> None:
    document = kit.explain({"a": 5, "b": {"$gt": 10}, "x": {"$ne": 1}}, "queryPlanner")
    planner = document["queryPlanner"]
    assert planner["namespace"] == "test.c"
    assert planner["parsedQuery"] == {
        "$and": [{"a": {"$eq": 5}}, {"b": {"$gt": 10}}, {"x": {"$not": {"$eq": 1}}}]
    }
    assert planner["indexFilterSet"] is False
    winning = planner["winningPlan"]
    assert winning["stage"] == "FETCH"
    assert winning["filter"] == {"x": {"$not": {"$eq": 1}}}
    assert winning["inputStage"] == EXPLAIN_IXSCAN
    assert [stages_of(plan) for plan in planner["rejectedPlans"]] == [IXSCAN]
    assert "executionStats" not in document


def test_explain_shows_a_filter_in_the_order_of_kinds_and_paths(kit: Kit) -> None:
    filter_ = {"z": {"$gt": 1}, "y": {"$in": [1, 2]}, "x": 1, "$or": [{"w": 2}, {"v": 3}]}
    planner = kit.explain(filter_, "queryPlanner")["queryPlanner"]
    assert planner["parsedQuery"] == {
        "$and": [
            {"$or": [{"v": {"$eq": 3}}, {"w": {"$eq": 2}}]},
            {"x": {"$eq": 1}},
            {"z": {"$gt": 1}},
            {"y": {"$in": [1, 2]}},
        ]
    }


def test_explain_counts_what_ran(kit: Kit) -> None:
    statistics = kit.explain({"a": 5, "x": None}, "executionStats")["executionStats"]
    assert statistics["executionSuccess"] is True
    assert statistics["nReturned"] == 100
    fetch = statistics["executionStages"]
    assert (fetch["stage"], fetch["docsExamined"], fetch["isEOF"]) == ("FETCH", 100, 1)
    scan = fetch["inputStage"]
    assert (scan["stage"], scan["keysExamined"], scan["seeks"]) == ("IXSCAN", 100, 1)
    assert scan["indexBounds"] == {"a": ["[5, 5]"], "b": ["[MinKey, MaxKey]"]}
    for stage in (fetch, scan):
        assert stage["works"] == stage["advanced"] + stage["needTime"] + stage["isEOF"]
        assert stage["nReturned"] == stage["advanced"] == 100


@pytest.mark.long
def test_explain_of_all_plans() -> None:
    kit = Kit([{"a": i % 10, "b": i % 100} for i in range(1000)],
              [{"key": {"a": 1}}, {"key": {"b": 1}}])  # fmt: skip
    document = kit.explain({"a": 5, "b": 55}, "allPlansExecution")
    assert document["queryPlanner"]["winningPlan"]["inputStage"]["indexName"] == "b_1"
    rejected = document["queryPlanner"]["rejectedPlans"]
    assert [plan["inputStage"]["indexName"] for plan in rejected] == ["a_1"]
    assert len(document["executionStats"]["allPlansExecution"]) == 2


def test_explain_of_other_stages(kit: Kit) -> None:
    sort = kit.winning({"x": 1}, sort={"y": -1}, skip=1, limit=2, projection={"y": 1})
    assert stages_of(sort) == ["PROJECTION_SIMPLE", "SKIP", "SORT", "COLLSCAN"]
    assert sort["transformBy"] == {"y": 1}
    assert sort["inputStage"]["skipAmount"] == 1
    below = sort["inputStage"]["inputStage"]
    assert below["sortPattern"] == {"y": -1}
    assert below["limitAmount"] == 3
    assert below["inputStage"]["filter"] == {"x": {"$eq": 1}}
    assert below["inputStage"]["direction"] == "forward"
    merge = kit.winning({"a": {"$in": [1, 2]}}, sort={"b": -1})["inputStage"]
    assert [scan["indexBounds"]["a"] for scan in merge["inputStages"]] == [["[1, 1]"], ["[2, 2]"]]
    assert {scan["direction"] for scan in merge["inputStages"]} == {"backward"}
    wild = kit.winning({"w.x": {"$gt": 5}})["inputStage"]
    assert wild["keyPattern"] == {"$_path": 1, "w.x": 1}
    assert wild["indexBounds"] == {"$_path": ['["w.x", "w.x"]'], "w.x": ["(5, inf.0]"]}


HINT = "hint provided does not correspond to an existing index"


@pytest.mark.parametrize("hint", ["nope", {"nope": 1}, {"b": 1}, {"b": 1, "a": 1}, "z_1", {"z": 1}])
def test_a_hint_for_a_missing_index(kit: Kit, hint: Any) -> None:
    with pytest.raises(MongoError) as caught:
        kit.plan({"a": 1}, hint=hint)
    assert caught.value.code == 2
    assert HINT in caught.value.message


def test_min_and_max(kit: Kit) -> None:
    def ids(**options: Any) -> list[Any]:
        return [document["b"] for document in kit.find({}, **options)]

    assert ids(hint={"b": -1}, min={"b": 10}, max={"b": 7}) == [10, 9, 8]
    assert ids(hint="b_-1", max={"b": 997}) == [999, 998]
    assert ids(hint={"a": 1, "b": 1}, min={"a": 9, "b": 970}) == [979, 989, 999]
    assert ids(hint={"a": 1, "b": 1}, min={"a": 9, "b": 970}, max={"a": 9, "b": 989}) == [979]
    for wrong in ({"min": {"a": 1}}, {"max": {"b": 1, "a": 1}}):
        with pytest.raises(MongoError) as caught:
            kit.plan({}, hint={"a": 1, "b": 1}, **wrong)
        assert caught.value.code == 51174
    with pytest.raises(MongoError) as caught:
        kit.plan({}, hint={"b": -1}, min={"b": 5}, max={"b": 10})
    assert caught.value.code == 51175


def test_a_hint_of_a_sparse_index_may_miss_documents(kit: Kit) -> None:
    assert len(kit.find({})) == 1000
    assert len(kit.find({}, hint={"p": 1})) == 500


def test_natural_order_backwards(kit: Kit) -> None:
    assert kit.ids({"a": 1}, hint={"$natural": -1})[:2] == [992, 982]


def test_uses_are_counted() -> None:
    kit = Kit([{"a": 1}], [{"key": {"a": 1}}, {"key": {"b": 1}}])
    kit.find({"a": 1})
    kit.find({"a": 2})
    kit.plan({"a": 1})
    assert [index.accesses for index in kit.collection.indexes.values()] == [0, 2, 0]


# The cache.


@pytest.mark.long
def test_the_winning_plan_is_cached_by_shape() -> None:
    kit = Kit([{"a": i % 10, "b": i % 100} for i in range(1000)],
              [{"key": {"a": 1}}, {"key": {"b": 1}}])  # fmt: skip
    cache = cache_of(kit.collection)
    assert kit.winning({"a": 5, "b": 55})["isCached"] is False
    assert len(cache) == 1
    again = kit.winning({"a": 7, "b": 17})
    assert again["isCached"] is True
    assert again["inputStage"]["indexName"] == "b_1"
    assert kit.winning({"a": 7, "b": {"$gt": 17}})["isCached"] is False
    kit.add_index({"key": {"c": 1}})
    assert kit.winning({"a": 7, "b": 17})["isCached"] is False


def test_an_inefficient_cached_plan_is_replanned() -> None:
    documents = [{"a": 0, "b": i} for i in range(500)] + [{"a": i, "b": 0} for i in range(500)]
    kit = Kit(documents, [{"key": {"a": 1}}, {"key": {"b": 1}}])
    assert kit.winning({"a": 7, "b": 0})["inputStage"]["indexName"] == "a_1"
    assert kit.winning({"a": 8, "b": 0}) == {**kit.winning({"a": 9, "b": 0})} | {
        "inputStage": kit.winning({"a": 8, "b": 0})["inputStage"]
    }
    other = kit.winning({"a": 0, "b": 7})
    assert other["isCached"] is False
    assert other["inputStage"]["indexName"] == "b_1"


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(25), 6))
def test_at_most_three_times_the_best_plan_is_examined(seed: int) -> None:
    """The chosen plan examines at most three times as much as the best candidate."""
    rng = random.Random(seed)
    kit = Kit(
        [{"a": int(rng.expovariate(0.3)), "b": rng.randint(0, 50), "c": rng.randint(0, 500)}
         for _ in range(800)],
        [{"key": {"a": 1}}, {"key": {"b": 1, "c": 1}}, {"key": {"c": 1}},
         {"key": {"a": 1, "c": -1}}],
    )  # fmt: skip
    for _ in range(20):
        query = {
            name: rng.choice([rng.randint(0, top), {"$gt": rng.randint(0, top)},
                              {"$lt": rng.randint(0, top)}])
            for name, top in rng.sample([("a", 8), ("b", 50), ("c", 500)], rng.randint(1, 3))
        }  # fmt: skip
        filter_ = compile_filter(query, DEFAULT_CONTEXT)
        parsed_query = Query(kit.collection, filter_, ENV)
        costs = [
            _cost(Execution(parsed_query, _finish(parsed_query, candidate)))
            for candidate in _candidates(parsed_query, Predicates(filter_.tree, ENV))[0]
        ]
        remembered = _cost(plan_query(Query(kit.collection, filter_, ENV)).open())
        assert remembered <= 3 * min(costs) + SLACK, query
        cache_of(kit.collection).clear()
        tried = _cost(plan_query(Query(kit.collection, filter_, ENV)).open())
        assert tried <= 3 * min(costs) + FIRST_ROUND, query


def _cost(execution: Execution) -> int:
    while not execution.done:
        execution.next_batch(100)
    return int(execution.root.total("docs_examined"))


@pytest.mark.long
def test_a_plan_examines_a_bounded_amount_per_step(kit: Kit) -> None:
    execution = kit.plan({"x": 1}).open()
    calls = 0
    while not execution.done:
        assert execution.next_batch(100) == []
        calls += 1
    assert calls >= 1
    big = Kit([{"x": i} for i in range(5000)])
    execution = big.plan({"x": 4999}).open()
    assert execution.next_batch(1) == []
    assert not execution.done
    assert [record.document()["x"] for record in [execution.first()] if record] == [4999]


@pytest.mark.long
def test_sorting_a_large_input() -> None:
    rng = random.Random(1)
    kit = Kit([{"x": rng.random(), "y": i % 7} for i in range(25_000)])
    found = run(kit.plan({}, sort={"y": 1, "x": -1}), 1000)
    keys = [(document["y"], -document["x"]) for document in found]
    assert keys == sorted(keys)
    assert len(found) == 25_000
    top = run(kit.plan({}, sort={"x": 1}, limit=5))
    assert top == sorted(found, key=lambda document: document["x"])[:5]


# Collations, distances, text.

CASELESS = CompileContext(collation=Collation.parse({"locale": "en", "strength": 2}))
OTHER = CompileContext(collation=Collation.parse({"locale": "fr", "strength": 1}))


def test_an_index_orders_strings_by_its_own_collation() -> None:
    documents = [{"s": text, "n": n} for n, text in enumerate(["a", "B", "A", "b", "c"])]
    spec = {"key": {"s": 1}, "collation": {"locale": "en", "strength": 2}}
    kit = Kit(documents, [spec])
    assert stages_of(kit.winning({"s": "a"})) == COLLSCAN
    assert stages_of(kit.winning({"s": "a"}, context=CASELESS)) == IXSCAN
    assert stages_of(kit.winning({"s": "a"}, context=OTHER)) == COLLSCAN
    assert stages_of(kit.winning({"s": 5})) == IXSCAN
    assert stages_of(kit.winning({"s": {"$gt": 5}}, context=OTHER)) == IXSCAN
    assert stages_of(kit.winning({"s": {"$in": [5, "a"]}}, context=OTHER)) == COLLSCAN
    assert stages_of(kit.winning({}, sort={"s": 1})) == ["SORT", "COLLSCAN"]
    assert stages_of(kit.winning({}, sort={"s": 1}, context=CASELESS)) == IXSCAN
    assert sorted(kit.ids({"s": "a"}, context=CASELESS)) == [1, 3]
    assert sorted(kit.ids({"s": {"$gte": "b"}}, context=CASELESS)) == [2, 4, 5]
    assert kit.ids({"s": "a"}) == [1]
    names = [document["s"] for document in kit.find({}, sort={"s": 1}, context=CASELESS)]
    assert [name.lower() for name in names] == ["a", "a", "b", "b", "c"]
    covered = kit.winning({"s": "a"}, context=CASELESS, projection={"s": 1, "_id": 0})
    assert stages_of(covered) == ["PROJECTION_SIMPLE", *IXSCAN]


def test_near_needs_an_index_and_sorts_by_distance() -> None:
    kit = Kit([{"p": [n, 0], "n": n} for n in (5, 1, 3)] + [{"n": 9}])
    query = {"p": {"$near": [0, 0], "$maxDistance": 4}}
    with pytest.raises(MongoError) as caught:
        kit.plan(query)
    assert caught.value.code == 291
    kit.add_index({"key": {"p": "2d"}})
    assert [document["n"] for document in kit.find(query)] == [1, 3]
    assert [document["n"] for document in kit.find({**query, "n": {"$gt": 1}})] == [3]
    assert [document["n"] for document in kit.find(query, sort={"n": -1})] == [3, 1]
    assert [document["n"] for document in kit.find(query, limit=1)] == [1]
    assert stages_of(kit.winning(query)) == ["GEO_NEAR_2D"]
    assert kit.explain(query)["executionStats"]["nReturned"] == 2


def test_text_needs_an_index() -> None:
    with pytest.raises(MongoError) as caught:
        Kit([{"a": "x"}]).plan({"$text": {"$search": "x"}})
    assert caught.value.code == 27


def test_whether_an_index_sorts(kit: Kit) -> None:
    assert kit.plan({}, sort={"b": 1}).sorted_by_index
    assert not kit.plan({}, sort={"x": 1}).sorted_by_index
    assert not kit.plan({}).sorted_by_index


@pytest.mark.parametrize("options", [{}, {"count": True}, {"distinct": "a"}])
def test_a_dropped_index_ends_the_plan(options: dict[str, Any]) -> None:
    kit = Kit([{"a": i} for i in range(100)], [{"key": {"a": 1}}])
    execution = kit.plan({"a": {"$gte": 0}}, **options).open()
    assert len(execution.next_batch(5)) == 5
    del kit.collection.indexes["a_1"]
    with pytest.raises(MongoError) as caught:
        execution.next_batch(5)
    assert caught.value.code == 175


def test_a_dropped_collection_ends_the_plan() -> None:
    kit = Kit([{"a": i} for i in range(100)])
    execution = kit.plan({}).open()
    execution.next_batch(5)
    kit.collection.dropped = True
    with pytest.raises(MongoError) as caught:
        execution.next_batch(5)
    assert caught.value.code == 175


@pytest.mark.long
def test_a_cached_plan_that_does_not_fit_the_constants_is_not_used() -> None:
    """A partial index offers its skip scan to some queries of a shape only."""
    kit = Kit(
        [{"a": n % 3, "b": 10 if n % 100 == 0 else n % 6, "c": 1} for n in range(3000)],
        [{"key": {"c": 1}},
         {"key": {"a": 1, "b": 1}, "partialFilterExpression": {"b": {"$gt": 5}}}],
    )  # fmt: skip
    for _ in range(3):
        assert len(kit.find({"c": 1, "b": 10})) == 30
    assert kit.winning({"c": 1, "b": 10})["inputStage"]["indexName"] == "a_1_b_1"
    assert len(kit.find({"c": 1, "b": 1})) == 500
    assert kit.winning({"c": 1, "b": 1})["inputStage"]["indexName"] == "c_1"


def test_an_empty_array_at_a_position_is_indexed_below_null() -> None:
    kit = Kit([{"_id": 1, "v": [[], 2]}, {"_id": 2, "v": [[1]]}], [{"key": {"v.0": 1}}])
    assert kit.ids({}, hint={"v.0": 1}, min={"v.0": None}) == [2]
    assert kit.ids({"v.0": []}, hint={"v.0": 1}) == [1]
    assert stages_of(kit.winning({}, distinct="v.0")) == COLLSCAN


@pytest.mark.parametrize("keys", [[{"$**": 1}], [{"r.x": 1}, {"r.y": 1}]])
def test_an_or_inside_elem_match_is_a_union_of_index_scans(keys: list[Document]) -> None:
    elements = [[{"x": 1, "z": 1}, {"y": 2}], [{"x": 3}], [{"y": 2, "z": 1}], {"x": 1}]
    kit = Kit([{"_id": n, "r": r} for n, r in enumerate(elements)])
    for number, key in enumerate(keys):
        kit.add_index({"v": 2, "key": key, "name": f"i{number}"})
    query = {"r": {"$elemMatch": {"z": {"$ne": 1}, "$or": [{"x": 1}, {"y": 2}]}}}
    assert stages_of(kit.winning(query)) == ["FETCH", "OR", "IXSCAN", "IXSCAN"]
    assert kit.ids(query) == [0]
