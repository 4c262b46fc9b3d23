"""Index scans that seek between bounds, and merges of scans, compared with a plain filter."""

from __future__ import annotations

import random

import pytest

from psdb_store.indexes.index import Index
from support.planner_kit import Kit, stages_of
from support.thresholds import shrunk

VALUES = [*range(8), 2.5, "", "a", "ab", "b"]
SMALL = {
    "psdb_query.bounds.ranges.RANGES_MAX": 2,
    "psdb_shardsvr.planning.stages.scanning._CHUNK_MIN": 2,
}


def _kit(rng):
    key = {name: rng.choice((1, -1)) for name in "abc"}
    documents = [{name: rng.choice(VALUES) for name in "abc"} for _ in range(rng.randrange(300))]
    return Kit(documents, [{"key": key, "name": "abc"}]), key


def _condition(rng):
    return rng.choice(
        [
            {"$in": rng.sample(VALUES, rng.randint(1, 9))},
            {"$in": rng.sample(VALUES, rng.randint(1, 9))},
            {"$nin": rng.sample(VALUES, 3)},
            {"$gt": rng.randrange(4), "$lte": rng.randrange(3, 8)},
            {"$exists": True},
        ]
    )


@pytest.mark.long
@pytest.mark.parametrize("thresholds", [{}, SMALL], ids=["default", "small"])
def test_a_scan_returns_the_keys_in_bounds_in_order(thresholds):
    rng = random.Random(1)
    with shrunk(thresholds):
        for _ in range(15):
            kit, key = _kit(rng)
            for _ in range(8):
                query = {name: _condition(rng) for name in "abc"}
                sign = rng.choice((1, -1))
                sort = {name: sign * direction for name, direction in key.items()}
                found = kit.find(query, sort=sort, hint="abc", batch=rng.choice((1, 7, 500)))
                plain = kit.find(query, sort=sort, hint={"$natural": sign})
                assert found == plain, (query, sort)


@pytest.mark.long
def test_a_merge_returns_the_order_of_a_sort():
    rng = random.Random(2)
    for _ in range(40):
        kit, key = _kit(rng)
        query = {"a": {"$in": rng.sample(VALUES, rng.randint(2, 9))}}
        sign = rng.choice((1, -1))
        sort = {name: sign * key[name] for name in rng.choice(("b", "bc"))}
        assert "SORT_MERGE" in stages_of(kit.winning(query, sort=sort))
        found = kit.find(query, sort=sort, batch=rng.choice((1, 7, 500)))
        plain = kit.find(query, sort=sort, hint={"$natural": 1})
        assert sorted(row["_id"] for row in found) == sorted(row["_id"] for row in plain)
        assert [[row[name] for name in sort] for row in found] == [
            [row[name] for name in sort] for row in plain
        ]


@pytest.mark.long
def test_a_merge_of_several_indexes_returns_the_order_of_a_sort():
    rng = random.Random(3)
    for _ in range(40):
        documents = [{name: rng.choice(VALUES) for name in "abcd"} for _ in range(80)]
        documents[0]["a"] = rng.choice([1, [1, 2]])
        signs = [rng.choice((1, -1)) for _ in range(4)]
        keys = {"a": 1, "c": signs[0], "d": signs[0]}, {"b": signs[1], "c": signs[2], "d": signs[2]}
        kit = Kit(documents, [{"key": key} for key in keys])
        first = {"a": {"$in": rng.sample(VALUES, rng.randint(1, 3))}}
        second = {"b": rng.choice(VALUES), rng.choice("cd"): _condition(rng)}
        query, sort = {"$or": [first, second]}, dict.fromkeys(rng.choice(("c", "cd")), signs[3])
        assert "SORT_MERGE" in stages_of(kit.winning(query, sort=sort))
        found = kit.find(query, sort=sort, batch=rng.choice((1, 7, 500)))
        plain = kit.find(query, sort=sort, hint={"$natural": 1})
        assert sorted(row["_id"] for row in found) == sorted(row["_id"] for row in plain)
        assert [[row[name] for name in sort] for row in found] == [
            [row[name] for name in sort] for row in plain
        ]


def test_a_long_fetch_applies_the_conditions_that_the_bounds_leave():
    kit = Kit([{"a": n, "b": n % 3} for n in range(600)], [{"key": {"a": 1}}])
    found = kit.find({"a": {"$gte": 30}, "b": 1}, batch=50)
    assert [row["a"] for row in found] == list(range(31, 600, 3))


def test_a_merge_drops_buffered_entries_that_a_write_removed():
    kit = Kit([{"a": n % 2, "b": n} for n in range(40)], [{"key": {"a": 1, "b": 1}}])
    execution = kit.plan({"a": {"$in": [0, 1]}}, sort={"b": 1}).open()
    found = execution.next_batch(9)
    for record in kit.collection.scan(None, 40, False):
        if record.document()["b"] in range(9, 20):
            kit.update(record, {"a": 2, "b": 0})
    while not execution.done:
        found += execution.next_batch(5)
    assert [record.document()["b"] for record in found] == [*range(9), *range(20, 40)]


def test_two_lists_cost_the_keys_that_exist_not_their_combinations(monkeypatch):
    kit = Kit([{"a": n // 50, "b": n} for n in range(1000)], [{"key": {"a": 1, "b": 1}}])
    reads, scan = [], Index.scan
    monkeypatch.setattr(
        Index, "scan", lambda *args, **options: reads.append(1) or scan(*args, **options)
    )
    query = {"a": {"$in": list(range(300))}, "b": {"$in": list(range(990, 1400))}}
    assert len(kit.find(query)) == 10
    assert len(reads) < 50


@pytest.mark.parametrize("direction", [1, -1])
def test_short_gaps_are_read_through_after_a_long_one(monkeypatch, direction):
    values = [0] * 50 + list(range(1, 900)) + [900] * 50
    kit = Kit([{"a": n, "b": int(n == 450)} for n in values], [{"key": {"a": 1, "b": 1}}])
    reads, scan = [], Index.scan
    monkeypatch.setattr(
        Index, "scan", lambda *args, **options: reads.append(1) or scan(*args, **options)
    )
    found = kit.find({"a": {"$gte": 0}, "b": 1}, sort={"a": direction}, batch=200)
    assert [row["a"] for row in found] == [450]
    assert len(reads) < 50


@pytest.mark.long
def test_a_merge_checks_its_buffers_only_after_a_removal(monkeypatch):
    kit = Kit([{"a": n % 20, "b": n} for n in range(2000)], [{"key": {"a": 1, "b": 1}}])
    reads, scan = [], Index.scan
    monkeypatch.setattr(
        Index, "scan", lambda *args, **options: reads.append(1) or scan(*args, **options)
    )
    found = kit.find({"a": {"$in": list(range(20))}}, sort={"b": 1}, limit=50, batch=5)
    assert [row["b"] for row in found] == list(range(50))
    assert len(reads) < 2 * 20


@pytest.mark.long
@pytest.mark.parametrize("path", ["a", "a.b", "a.0"])
def test_an_equality_in_expr_has_the_matches_of_a_scan(path):
    rng, scalars = random.Random(path), [1, 1.0, 2, "1", True, None]
    nested = [{name: value} for name in "b0" for value in scalars]
    for arrays in ([], [[1]], [[]], [[{"b": 1}]], [{"b": [1]}]):
        documents = [{"a": rng.choice(scalars + nested), "c": n % 2} for n in range(40)]
        kit = Kit([*documents, {}, *({"a": a} for a in arrays)], [{"key": {path: 1}}])
        for value in scalars:
            equal = {"$eq": [f"${path}", value]}
            for query in (
                {"$expr": equal},
                {"$expr": equal, "c": 1},
                {"$expr": {"$and": [equal, "$c"]}},
            ):
                assert sorted(kit.ids(query)) == kit.ids(query, hint={"$natural": 1}), (
                    query,
                    arrays,
                )


def test_an_equality_in_expr_is_not_evaluated_again():
    kit = Kit([{"a": n % 3} for n in range(30)], [{"key": {"a": 1}}])
    plan = kit.plan({"$expr": {"$eq": ["$a", 1]}})
    assert "$expr" in plan.explain("queryPlanner")["queryPlanner"]["winningPlan"]["filter"]
    records = plan.open().next_batch(99)
    assert [record.is_decoded for record in records] == [False] * 10


@pytest.mark.parametrize("run", [1, 5, 40])
def test_a_distinct_scan_examines_one_key_for_each_value(run):
    kit = Kit([{"a": n // run, "b": n} for n in range(600)], [{"key": {"a": 1, "b": 1}}])
    wanted = [n for n in range(600 // run) if n % 7]
    for query, values in (({}, list(range(600 // run))), ({"a": {"$in": wanted}}, wanted)):
        assert [row["a"] for row in kit.find(query, distinct="a", batch=50)] == values
    statistics = kit.explain({}, distinct="a")["executionStats"]
    assert statistics["totalKeysExamined"] == 600 // run


def test_a_wildcard_index_ignores_changes_outside_its_subtree():
    kit = Kit([{"a": {"x": 1}, "b": 1}], [{"key": {"a.$**": 1}, "name": "w"}])
    index, record = kit.collection.indexes["w"], kit.collection.get(1)
    assert not index.depends_on(frozenset("b"))
    kit.update(kit.update(record, {"a": {"x": 1}, "b": 2}), {"a": {"x": 3}, "b": 2})
    assert [kit.ids({"a.x": x}, hint="w") for x in (1, 3)] == [[], [1]]


@pytest.mark.long
def test_a_long_or_has_the_matches_of_its_branches_with_any_index():
    rng = random.Random(5)
    for _ in range(25):
        kit, _ = _kit(rng)
        branches = [{name: rng.choice(VALUES) for name in "bc"} for _ in range(20)]
        branches += rng.choice(
            [[], [{"b": 1}], [{"b": 2, "c": _condition(rng)}], [{"b": 3, "d": None}]]
        )
        first = {"a": {"$in": rng.sample(VALUES, 6)}}
        expected = {n for each in branches for n in kit.ids(first | each, hint={"$natural": 1})}
        assert sorted(kit.ids({**first, "$or": branches}, hint="abc")) == sorted(expected)
