"""The documents examined and the bytes sent for queries whose spelling hides their best plan."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest
from bson import Decimal128, MaxKey

from parity.reads import scripts
from parity.simulated import simulated
from psdb_query.columnar.decimals import Scaled
from psdb_router.writes.sharded_writes import WriteBatch
from psdb_server import query_contexts

pytestmark = pytest.mark.long
COUNT = 1200
MOVE = {"moveRange": "d.c", "min": {"_id": 600}, "max": {"_id": MaxKey()}, "waitForDelete": True}
ONE = {"$match": {"_id": 7}}
placements = pytest.mark.parametrize("cluster", [False, True], indirect=True)


class Cluster:
    def __init__(self, deployment):
        self.deployment, self.send = deployment, scripts.sender(deployment)

    def run(self, database="d", **command):
        assert not list(scripts.run(self.send, [(database, command)]))

    def index(self, name, field, **options):
        self.run(createIndexes=name, indexes=[{"key": {field: 1}, "name": field, **options}])

    def aggregate(self, *stages, on="c", **most):
        """Return the results, after checking upper bounds on `documents` and `bytes`."""
        script = [("d", {"aggregate": on, "pipeline": list(stages), "cursor": {}})]
        ((found, cost),) = scripts.run_measured(self.send, script, self.work)
        assert all(cost[name] <= limit for name, limit in most.items()), cost
        return found

    def work(self):
        return scripts.work_of(self.deployment)


@pytest.fixture
def cluster(request):
    sharded = getattr(request, "param", True)
    with simulated(sharded=sharded, delay_seconds=0.001) as (deployment, _):
        made = Cluster(deployment)
        if sharded:
            made.run("admin", enableSharding="d", primaryShard="shard0")
            made.run("admin", shardCollection="d.c", key={"_id": 1})
            made.run("admin", **MOVE, toShard="shard1")
        made.run(
            insert="c",
            documents=[
                {"_id": n, "a": n, "b": n + 1, "g": n % 5, "text": "x" * 400} for n in range(COUNT)
            ],
        )
        made.index("c", "a")
        made.index("c", "b")
        yield made


def ids(documents):
    return [each["_id"] for each in documents]


def join(name, local, foreign):
    return {"$lookup": {"from": name, "localField": local, "foreignField": foreign, "as": "j"}}


def either(value):
    return {"$expr": {"$or": [{"$eq": ["$a", value]}, {"$eq": [value, "$b"]}]}}


@placements
def test_branches_use_their_own_indexes(cluster):
    for value in (7, 8, 9):  # planned, and then as lookups
        found = cluster.aggregate({"$match": either({"$toInt": str(value)})}, documents=4)
        assert sorted(ids(found)) == [value - 1, value]
    inner = [{"$match": either("$$x")}, {"$count": "n"}]
    related = {"$lookup": {"from": "c", "let": {"x": "$a"}, "pipeline": inner, "as": "j"}}
    assert cluster.aggregate(ONE, related, documents=6)[0]["j"] == [{"n": 2}]
    before = cluster.work()
    assert cluster.send("d", {"delete": "c", "deletes": [{"q": either(7), "limit": 0}]})["n"] == 2
    assert (cluster.work() - before)["documents"] <= 4


@placements
def test_filters_and_pages_pass_a_rename(cluster):
    swap = {"$project": {"a": "$b", "b": "$a"}}
    match = {"$match": {"$expr": {"$gt": [3, "$a"]}}}
    assert ids(cluster.aggregate(swap, match, documents=4)) == [0, 1]
    page = cluster.aggregate(swap, {"$sort": {"b": -1}}, {"$limit": 1}, documents=4)
    assert page == [{"_id": COUNT - 1, "a": COUNT, "b": COUNT - 1}]


@placements
def test_filters_pass_a_new_root_of_renamed_fields(cluster):
    root = {"$replaceWith": {"a": "$b", "b": "$a", "g": 9}}
    found = cluster.aggregate(root, {"$match": {"a": 8, "g": 9, "_id": None}}, documents=2)
    assert found == [{"a": 8, "b": 7, "g": 9}]


@placements
@pytest.mark.parametrize(("op", "counts"), [("$eq", [240] * 5), ("$lt", [240, 480, 720, 960])])
def test_a_correlated_scan_reads_only_the_needed_fields_once(cluster, op, counts):
    inner = [{"$match": {"$expr": {op: ["$g", "$$x"]}}}, {"$count": "n"}]
    related = {"$lookup": {"from": "c", "let": {"x": "$a"}, "pipeline": inner, "as": "j"}}
    few = {"$match": {"_id": {"$lt": 5}}}
    found = cluster.aggregate(few, related, {"$unwind": "$j"}, documents=COUNT + 5, bytes=60_000)
    assert [each["j"]["n"] for each in found] == counts


@placements
def test_a_joined_view_uses_indexes_and_keeps_its_order(cluster):
    stages = [{"$sort": {"b": -1}}, {"$project": {"key": "$a", "w": [1, 2]}}, {"$unwind": "$w"}]
    cluster.run(create="v", viewOn="c", pipeline=stages)
    several = {"$set": {"a": [3, 900]}}
    (found,) = cluster.aggregate(ONE, several, join("v", "a", "key"), documents=10)
    assert ids(found["j"]) == [900, 900, 3, 3]
    graph = {"from": "v", "startWith": "$a", "connectFromField": "no", "connectToField": "key"}
    (found,) = cluster.aggregate(ONE, {"$graphLookup": graph | {"as": "j"}}, documents=10)
    assert ids(found["j"]) == [7]
    assert cluster.aggregate(ONE, join("v", "b", "b"))[0]["j"] == []  # the view hides it


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_an_index_plan_compares_decoded_decimals_as_columns(cluster, monkeypatch):
    cluster.run(insert="f", documents=[{"a": n, "p": Decimal128(f"{n}.5")} for n in range(3000)])
    cluster.index("f", "a")
    cluster.aggregate({"$redact": "$$KEEP"}, {"$count": "n"}, on="f")  # decodes every record
    compared, compare = [], Scaled.compare
    monkeypatch.setattr(
        Scaled, "compare", lambda each, to: compared.extend(each.magnitudes) or compare(each, to)
    )
    match = {"$match": {"a": {"$gte": 10}, "p": {"$lt": 110}}}
    assert cluster.aggregate(match, {"$count": "n"}, on="f") == [{"n": 100}]
    assert len(compared) > 2000


def test_shards_send_one_page_of_a_sorted_view(cluster):
    stages = [{"$sort": {"a": -1}}, {"$set": {"h": {"$add": ["$g", 1]}}}]
    cluster.run(create="v", viewOn="c", pipeline=stages)
    page = cluster.aggregate({"$sort": {"h": 1}}, {"$limit": 2}, on="v", bytes=20_000)
    assert ids(page) == [1195, 1190]


def test_partial_groups_do_not_repeat_a_joined_document(cluster):
    cluster.run(insert="f", documents=[{"_id": n, "text": "y" * 2000} for n in range(5)])
    group = {"$group": {"_id": "$_id", "j": {"$first": "$j"}}}
    last = {"$sort": {"_id": -1}}, {"$limit": 1}
    (found,) = cluster.aggregate(join("f", "g", "_id"), group, *last, bytes=100_000)
    assert ids(found["j"]) == [4]


def test_many_matches_are_fetched_once(cluster):
    cluster.run(insert="f", documents=[{"g": n % 5} for n in range(500)])
    cluster.index("f", "g")
    group = {"$group": {"_id": 0, "n": {"$sum": {"$size": "$j"}}, "last": {"$max": "$text"}}}
    (found,) = cluster.aggregate(join("f", "g", "g"), group, documents=COUNT + 600)
    assert found["n"] == 100 * COUNT


def test_a_wildcard_index_serves_only_its_projection(cluster):
    cluster.run(insert="f", documents=[{"_id": n, "to": n} for n in range(100)])
    cluster.index("f", "$**", wildcardProjection={"to": 0})
    graph = {"from": "f", "startWith": "$a", "connectFromField": "no", "connectToField": "to"}
    few = {"$match": {"a": {"$lt": 20}}}
    found = cluster.aggregate(few, {"$graphLookup": graph | {"as": "j"}}, documents=120)
    assert [ids(each["j"]) for each in found] == [[n] for n in range(20)]


def increments(field, values, *, ordered):
    updates = [{"q": {field: each}, "u": {"$inc": {"n": 1}}, "multi": True} for each in values]
    return {"update": "c", "updates": updates, "ordered": ordered}


@pytest.mark.parametrize(
    ("field", "ordered", "modified", "requests"),
    [("a", False, 9, 2), ("_id", True, 4, 1), ("a", True, 4, 10)],
)
def test_multi_updates_share_requests(cluster, monkeypatch, field, ordered, modified, requests):
    cluster.run(update="c", updates=[{"q": {"_id": 4}, "u": {"$set": {"n": "text"}}}])
    sent, send = [], WriteBatch._send
    monkeypatch.setattr(WriteBatch, "_send", lambda *a: sent.append(a) or send(*a))
    reply = cluster.send("d", increments(field, range(10), ordered=ordered))
    assert [(each["index"], each["code"]) for each in reply["writeErrors"]] == [(4, 14)]
    assert (reply["nModified"], len(sent)) == (modified, requests)


@pytest.mark.parametrize(("field", "ordered"), [("a", False), ("_id", True)])
def test_batched_multi_updates_apply_once_during_migrations(cluster, field, ordered):
    values = [
        {"$in": [n, n + (1 if ordered else 600)]} for n in range(0, COUNT if ordered else 600, 20)
    ]

    async def move():
        for shard in ("shard0", "shard1") * 2:
            half = MOVE | {"min": {"_id": 900}, "toShard": shard}
            await cluster.deployment.client("mover").command("admin", half)

    async def race():
        moving, client, rounds = asyncio.ensure_future(move()), cluster.deployment.client("w"), 0
        while not moving.done():
            reply = await client.command("d", increments(field, values, ordered=ordered))
            assert (reply["nModified"], reply.get("writeErrors")) == (2 * len(values), None)
            rounds += 1
        await moving
        return rounds

    rounds = cluster.deployment.loop.run_until_complete(race())
    counts = cluster.aggregate({"$match": {"n": {"$gt": 0}}}, {"$sortByCount": "$n"})
    assert counts == [{"_id": rounds, "count": 2 * len(values)}]


def uses_of(cluster, name):
    return sum(node.optimizations.uses()[name] for node in cluster.deployment.primaries)


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_a_cached_plan_that_wins_again_returns_each_row_once(cluster):
    for end in (40, 400):
        match = {"$match": {"a": {"$lt": end}, "b": {"$gte": 0}, "g": 0}}
        assert ids(cluster.aggregate(match)) == list(range(0, end, 5))


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_an_unknown_optimization_is_refused_with_the_valid_names(cluster):
    reply = cluster.send("admin", {"setParameter": 1, "disabledOptimizations": ["keptColumns"]})
    assert "bsonBlocks, bulkInsert" in reply["errmsg"]


@placements
def test_a_few_documents_fetch_only_their_matches_without_an_index(cluster):
    cluster.run(dropIndexes="c", index="b")
    cluster.run(insert="c", documents=[{"_id": -1}, {"_id": -2, "b": [3, 900.0]}])
    cluster.run(insert="few", documents=[*({"v": n} for n in range(6)), {"v": [2, 900]}, {}])
    expected = [[], [0], [1], [-2, 2], [3], [4], [-2, 1, 899], [-1]]
    found = cluster.aggregate(join("c", "v", "b"), on="few", documents=COUNT + 10, bytes=30_000)
    assert [sorted(ids(each["j"])) for each in found] == expected

    later = {"$unionWith": {"coll": "c", "pipeline": [ONE, {"$set": {"v": 50}}]}}
    found = cluster.aggregate(later, join("c", "v", "b"), on="few", documents=COUNT + 11)
    assert [sorted(ids(each["j"])) for each in found] == [*expected, [49]]

    failing = {"$set": {"e": {"$divide": [1, {"$subtract": ["$v", 3]}]}}}
    stages = [{"$limit": 6}, failing, join("c", "v", "b"), {"$match": {"j.b": 1}}]
    assert (
        cluster.aggregate(*stages, on="few")["code"]
        == cluster.aggregate(*stages[:2], on="few")["code"]
    )


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_a_join_does_not_read_ahead_of_a_limit(cluster):
    cluster.run(insert="few", documents=[{"_id": n, "v": n} for n in range(9)])
    costly = {"$unionWith": {"coll": "c", "pipeline": [{"$group": {"_id": "$g"}}]}}
    for between in ({"$unwind": "$j"}, {"$match": {"j.v": 7}}):
        stages = [ONE, costly, join("few", "a", "v"), between, {"$limit": 1}]
        assert ids(cluster.aggregate(*stages, documents=10)) == [7]
    assert not uses_of(cluster, "filteredHashJoin")
    counted = cluster.aggregate(*stages[:-1], {"$count": "n"}, {"$limit": 1})
    assert (counted, uses_of(cluster, "filteredHashJoin")) == ([{"n": 1}], 1)


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_an_unindexed_join_by_a_variable_filters_its_scan(cluster):
    cluster.run(insert="few", documents=[{"_id": n, "v": [7, None, 8][n % 3]} for n in range(9)])
    equal = {"$match": {"$expr": {"$eq": ["$v", "$$own"]}}}
    for path, expected in (("$_id", [0, 3, 6]), ("$absent", [])):
        joined = {"from": "few", "let": {"own": path}, "pipeline": [equal], "as": "j"}
        before = uses_of(cluster, "filteredHashJoin")
        (found,) = cluster.aggregate(ONE, {"$lookup": joined})
        assert ids(found["j"]) == expected
        assert uses_of(cluster, "filteredHashJoin") == before + 1


@pytest.mark.parametrize("cluster", [False], indirect=True)
def test_a_random_let_is_evaluated_once_for_each_write(cluster):
    updates = [{"q": {"_id": n}, "u": [{"$set": {"drawn": "$$r"}}]} for n in (1, 2)]
    with patch.object(query_contexts, "evaluate_let", wraps=query_contexts.evaluate_let) as let:
        cluster.run(update="c", updates=updates, let={"r": {"$rand": {}}})
    assert let.call_count == 2
    assert len(cluster.aggregate({"$group": {"_id": "$drawn"}})) == 3
