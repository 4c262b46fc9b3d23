"""A query's skip, limit and collation, and what the dashboard shows of sharding."""

from __future__ import annotations

import json

import pytest

from psdb.dashboard.data.plans import summarize
from psdb.dashboard.monitoring.operation_rows import is_monitoring_query

pytestmark = pytest.mark.long
TARGET = {"db": "work", "collection": "c"}
CASELESS = {**TARGET, "filter": "{s: 'a'}", "collation": "{locale: 'en', strength: 2}"}


@pytest.fixture
def c(db):
    db.c.insert_many({"_id": str(n), "s": s} for n, s in enumerate("aAbAaA"))
    return db.c


def test_pages_stay_within_the_skip_and_the_limit(dashboard, c):
    query = CASELESS | {"sort": "{_id: -1}", "querySkip": "1", "queryLimit": "3"}
    pages = [dashboard.ask("documents", **query, skip=at, limit=2)["documents"] for at in (0, 2, 3)]
    assert [[json.loads(one)["_id"] for one in page] for page in pages] == [["4", "3"], ["1"], []]
    assert dashboard.ask("count", **query) == {"count": 3}
    assert dashboard.ask("explain", **query)["total"]["returned"] == 3
    assert dashboard.ask("count", **CASELESS, pipeline="[{$match: {s: 'A'}}]") == {"count": 5}
    assert "limit: expected" in dashboard.ask("count", **TARGET, queryLimit="-1")
    assert "cannot apply" in dashboard.edit("deleteMany", **query)
    assert dashboard.edit("updateMany", **CASELESS, update="{$set: {n: 1}}")["modified"] == 5
    assert dashboard.edit("deleteMany", **CASELESS) == {"deleted": 5}


def test_the_page_offers_no_bulk_change_of_limited_results(page, c):
    page.open("c", query="{s: 'a'}", collation=CASELESS["collation"], queryLimit="4")
    assert page.text(".pager .count") == "4"
    assert "Delete all" not in page.texts(".toolbar button")
    assert "Stages" in page.texts(".tabs a")


def test_the_last_index_of_a_shard_key_is_required(dashboard, c):
    def flags():
        rows = dashboard.ask("indexes", **TARGET)["indexes"]
        return [(row["shardKey"], row["required"]) for row in rows]

    c.create_index("s")
    c.database.client.admin.command("shardCollection", c.full_name, key={"s": 1})
    assert flags() == [(False, True), (True, True)]
    c.create_index(["s", "t"])
    assert flags() == [(False, True), (True, False), (True, False)]


def test_a_plan_counts_orphans():
    stage = {"stage": "SHARDING_FILTER", "chunkSkips": 7}
    reply = {"queryPlanner": {"winningPlan": stage}, "executionStats": {"executionStages": stage}}
    assert summarize(reply, 0)["orphans"] == 7


def test_a_poll_of_operations_is_recognized():
    assert is_monitoring_query({"pipeline": [{"$currentOp": {}}, {"$match": {}}]})
    assert not is_monitoring_query({"pipeline": [{"$match": {}}]})


def test_a_chart_and_a_schema_respect_the_limit(page, c):
    page.open("c", "chart", sort="{_id: -1}", queryLimit="3", by="s")
    assert page.text(".bars").split() == ["A", "2", "a", "1"]
    page.open("c", "schema", queryLimit="3")
    assert "3 documents" in page.text(".result .empty")


@pytest.mark.parametrize(("key", "labels"), [
    ("{$concat: ['2025-0', {$toString: '$m'}]}", ["2025-01", "2025-02", "2025-03"]),
    ("'$m'", ["1", "2", "3"]),
    ("'$name'", ["Feb", "Jan", "Mar"]),
])  # fmt: skip
def test_a_chart_of_groups_shows_their_sums_in_order(page, db, key, labels):
    sales = {1: ("Jan", 5), 2: ("Feb", 9), 3: ("Mar", 7)}
    db.c.insert_many({"m": m, "name": name, "n": n} for m, (name, n) in sales.items())
    pipeline = f"[{{$group: {{_id: {key}, total: {{$sum: '$n'}}}}}}, {{$sort: {{_id: 1}}}}]"
    page.open("c", "chart", query=pipeline)
    sums = ["9", "5", "7"] if "Jan" in labels else ["5", "9", "7"]
    assert page.rows(".chart-values") == [list(pair) for pair in zip(labels, sums, strict=True)]


def test_creating_a_suggested_index_keeps_the_query(page, c):
    page.open("c", "plan", query="{s: 'b'}")
    page.click(".suggestion a")
    page.confirm()
    page.click(".tabs >> text=Plan")
    page.wait(".steps .plan:text-is('IXSCAN')")
