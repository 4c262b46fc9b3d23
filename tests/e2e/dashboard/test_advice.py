"""Plans, query shapes and index advice on two shards. Advice is tested by following it."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pytest
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from psdb.client import topology
from psdb.testing import ShardedCluster
from support.browser import Browser
from support.waiting import wait_until

pytestmark = pytest.mark.long
ROWS = 1200
JOIN = {"from": "split", "localField": "k", "foreignField": "a", "as": "m"}


@pytest.fixture(scope="module")
def deployment() -> Iterator[tuple[Any, Dashboard]]:
    with ShardedCluster(durability="none") as cluster, MongoClient[Any](cluster.uri) as client:
        client.admin.command("balancerStop")
        client.admin.command("enableSharding", "work", primaryShard="shard0")
        client.admin.command("shardCollection", "work.split", key={"_id": 1})
        rng = random.Random(1)
        rows = [
            {"_id": n, "x": [n % 9], "y": [n % 7]} | {name: rng.randrange(20) for name in "abc"}
            for n in range(ROWS)
        ]
        client.work.split.insert_many(rows)
        client.work.whole.insert_many(rows)
        client.work.few.insert_many([{"k": 1}, {"k": 2}])
        client.admin.command("split", "work.split", middle={"_id": 400})
        client.admin.command("moveChunk", "work.split", find={"_id": 400}, to="shard1")
        with Dashboard(cluster.uri) as dashboard:
            yield client.work, dashboard


@pytest.fixture
def db(deployment: tuple[Any, Dashboard]) -> Any:
    for name in ("split", "whole"):
        deployment[0][name].drop_indexes()
    return deployment[0]


@pytest.fixture
def dashboard(deployment: tuple[Any, Dashboard]) -> Dashboard:
    return deployment[1]


def explain(dashboard: Dashboard, collection: str, **query: Any) -> Any:
    texts = {name: json.dumps(value) for name, value in query.items()}
    return dashboard.ask("explain", db="work", collection=collection, **texts)


def generate(kind: str, name: str, rng: random.Random) -> tuple[str, str | None, dict[str, Any]]:
    """Return the expected reason, the field of an inadequate index, and a query."""
    first, second, third = rng.sample("abc", 3)
    value = rng.randrange(19)
    equal = rng.choice([value, {"$eq": value}, {"$in": [value, value + 1]}])
    variable = rng.choice(["$$k", {"$toInt": "$$k"}])
    correlated = [{"$match": {"$expr": {"$eq": rng.sample([f"${first}", variable], 2)}}}]
    source, lookup = {"from": name, "as": "m"}, JOIN | {"from": name, "foreignField": first}
    graph = {"startWith": "$k", "connectFromField": "none", "connectToField": first}
    joins = {
        "lookup": {"$lookup": lookup},
        "correlated": {"$lookup": source | {"let": {"k": "$k"}, "pipeline": correlated}},
        "graph": {"$graphLookup": source | graph},
        "union": {"$unionWith": {"coll": name, "pipeline": [{"$match": {first: equal}}]}},
        "facet": {"$facet": {"all": [{"$lookup": lookup}]}},
    }
    if kind in joins:
        return "join", None, {"collection": "few", "pipeline": [joins[kind]]}
    if kind == "sort":
        order = {second: rng.choice([1, -1]), third: rng.choice([1, -1])}
        stages = [{"$match": {first: equal}}, {"$sort": order}, {"$limit": 3}]
        return "sort", first, {"collection": name, "pipeline": stages}
    if kind == "late":
        before = rng.choice([{"$set": {"z": 1}}, {"$unwind": "$x"}, {"$project": {first: 1}}])
        return "scan", None, {"collection": name, "pipeline": [before, {"$match": {first: equal}}]}
    compared = [{"$eq": [f"${path}", {"$literal": value}]} for path in (first, second)]
    reason, index, condition = {
        "expr": ("scan", None, {"$expr": {"$and": [compared[0], {"$gte": ["$x", 0]}]}}),
        "expr-in": ("scan", None, {"$expr": {"$in": [f"${first}", [value, value + 1]]}}),
        "expr-or": ("scan", None, {"$expr": {"$or": compared}}),
        "all": ("scan", None, {"x": {"$all": [{"$elemMatch": {"k": value}}]}}),
        "scan": ("scan", None, {second: {"$lt": rng.randrange(5, 20)}, first: equal}),
        "or": ("scan", None, {"$or": [{first: equal}, {second: value}]}),
        "arrays": ("scan", None, {"x": value % 9, "y": value % 7, first: equal}),
        "waste": ("waste", second, {second: {"$gte": 0}, first: equal}),
    }[kind]
    grouped = [{"$match": condition}, {"$group": {"_id": f"${third}"}}]
    query = rng.choice([{"filter": condition}, {"pipeline": grouped}])
    return reason, index, {"collection": name, **query}


@pytest.mark.parametrize("name", ["whole", "split"])
@pytest.mark.parametrize(
    "kind",
    [
        *("scan", "or", "arrays", "all", "waste", "sort", "late", "expr", "expr-in", "expr-or"),
        *("lookup", "correlated", "graph", "union", "facet"),
    ],
)
@pytest.mark.parametrize("seed", range(2))
def test_advice_reduces_the_work(
    db: Any, dashboard: Dashboard, name: str, kind: str, seed: int
) -> None:
    reason, index, query = generate(kind, name, random.Random(f"{name} {kind} {seed}"))
    if index:
        db[name].create_index(index)
    before = explain(dashboard, **query)
    assert {(one["collection"], one["reason"]) for one in before["advice"]} == {(name, reason)}
    built = [dashboard.edit("createIndex", db="work", **one)["name"] for one in before["advice"]]
    after = explain(dashboard, **query)
    assert all(index_name in after["plan"] for index_name in built)
    assert after["total"]["docs"] < before["total"]["docs"] / 2
    assert (after["total"]["returned"], after["advice"]) == (before["total"]["returned"], [])


@pytest.mark.usefixtures("db")
@pytest.mark.parametrize("stage", [
    {"$match": {"a": {"$gte": 1}}},
    {"$match": {"$expr": {"$eq": ["$a", "$$ROOT.b"]}}},
    {"$match": {"$expr": {"$eq": ["$x", 1]}}},
    {"$unionWith": {"coll": "whole", "pipeline": [{"$match": {"_id": 1, "a": 1}}]}},
])  # fmt: skip
def test_no_index_is_advised_that_would_not_help(dashboard: Dashboard, stage: Any) -> None:
    assert explain(dashboard, "whole", pipeline=[stage])["advice"] == []


@pytest.mark.usefixtures("db")
def test_the_total_includes_the_stages_of_the_router(dashboard: Dashboard) -> None:
    plan = explain(dashboard, "few", pipeline=[{"$lookup": JOIN}])
    router, shard = plan["parts"]
    assert (router["tree"]["stage"], router["tree"]["problem"]) == ("$lookup", "join")
    assert plan["total"]["docs"] == router["docs"] + shard["docs"] >= ROWS + 2


def test_the_count_excludes_orphans(dashboard: Dashboard) -> None:
    assert dashboard.ask("collection", db="work", collection="split")["count"] == ROWS


def test_chunks_are_as_wide_as_their_data(dashboard: Dashboard, browser: Browser) -> None:
    browser.does("await page.goto(value)", dashboard.url)
    chunks = "page.locator('.sharded:has-text(\"work.split\") .strip i')"

    def has_one_and_two_thirds() -> bool:
        widths = browser.does(
            f"return {chunks}.evaluateAll((all) => all.map((i) => i.offsetWidth))"
        )
        return len(widths) == 2 and widths[1] == pytest.approx(2 * widths[0], rel=0.05)

    try:
        wait_until(has_one_and_two_thirds, "the sizes are drawn", seconds=60)
    finally:
        browser.does("await page.goto('about:blank')")


def test_runs_on_all_shards_form_one_shape(db: Any, dashboard: Dashboard) -> None:
    for value in range(3):
        slow = "if (this._id % 600 == 0) sleep(150); return false"
        list(db.split.find({"c": {"$gte": -value}, "$where": slow}, batch_size=2 * ROWS))

    def shapes() -> list[Any]:
        dashboard.ask("news")
        rows = dashboard.ask("slowShapes")["shapes"]
        return [
            (row["count"], len(row["servers"]), [one["keys"] for one in row["advice"]])
            for row in rows
            if "$where" in row["filter"]
        ]

    wait_until(lambda: shapes() == [(3, 2, ["{ c: 1 }"])], "the runs are grouped", seconds=30)
    db.split.create_index("c")
    assert shapes() == [(3, 2, [])]


def test_a_run_counts_once_whichever_batches_were_slow(db: Any, dashboard: Dashboard) -> None:
    for first in (0, 500, 500):
        slow = f"function (n) {{ if (n == {first} || n == 1100) sleep(150); return true }}"
        call = {"$function": {"body": slow, "args": ["$_id"], "lang": "js"}}
        list(db.whole.find({"$expr": call}, batch_size=200))

    def counts() -> list[int]:
        dashboard.ask("news")
        rows = dashboard.ask("slowShapes")["shapes"]
        return [
            row["count"] for row in rows if "$function" in row["filter"] and row["totalMs"] >= 850
        ]

    wait_until(lambda: counts() == [3], "each cursor is one run", seconds=30)


def test_a_router_lists_the_filters_of_slow_writes(db: Any) -> None:
    was = db.command("profile", 0, slowms=0)["slowms"]
    try:
        db.split.update_many({"absent": 1}, {"$set": {"a": 1}})
        db.split.delete_many({"absent": 2})
    finally:
        db.command("profile", 0, slowms=was)
    log = [
        json.loads(line)["attr"] for line in db.client.admin.command("getLog", "slowQueries")["log"]
    ]
    queries = {one["command"]: one["query"] for one in log if "planSummary" not in one}
    assert (queries["update"], queries["delete"]) == ({"q": {"absent": 1}}, {"q": {"absent": 2}})


@pytest.mark.parametrize("prefix", ["", "rows."])
def test_advice_has_one_of_two_arrays(db: Any, dashboard: Dashboard, prefix: str) -> None:
    arrays = {"x": [1, 2], "y": [1, 2]}
    db.late.drop()
    db.late.insert_many([*({"x": 0} for _ in range(300)), {"rows": [arrays]} if prefix else arrays])
    reply = explain(dashboard, "late", filter={f"{prefix}x": 1, f"{prefix}y": 2})
    expected = ['{ "rows.x": 1 }' if prefix else "{ x: 1 }"]
    assert [row["keys"] for row in reply["advice"]] == reply["suggestedIndexes"] == expected


@pytest.mark.parametrize("options", [{}, {"timeseries": {"timeField": "t", "metaField": "m"}}])
def test_advice_reads_only_a_sample(db: Any, dashboard: Dashboard, options: Any) -> None:
    db.long.drop()
    db.create_collection("long", **options).create_index(["a", "b"])
    db.long.insert_many({"t": datetime(2020, 1, 1), "a": n, "b": n} for n in range(ROWS))
    with MongoClient[Any](topology.shards(db.client)[0].addresses) as shard:

        def examined() -> int:
            return shard.admin.command("serverStatus")["metrics"]["queryExecutor"]["scannedObjects"]

        before = examined()
        reply = explain(dashboard, "long", filter={"a": 1, "b": 1})
        assert examined() - before < ROWS / 2
    assert reply["suggestedIndexes"] == ["{ a: 1, b: 1 }"]


def test_a_plan_is_shown_if_the_sample_fails(dashboard: Dashboard) -> None:
    assert explain(dashboard, "whole", filter={"": 1, "a": 1})["suggestedIndexes"] == []


def test_a_router_whose_clock_is_ahead_hides_no_other(db: Any) -> None:
    registry = db.client.config.mongos
    present = wait_until(lambda: registry.distinct("_id"))
    registry.insert_one({"_id": "localhost:0", "ping": datetime(2200, 1, 1)})
    try:
        assert set(present) < {row["_id"] for row in topology.routers(db.client)}
    finally:
        registry.delete_one({"_id": "localhost:0"})
