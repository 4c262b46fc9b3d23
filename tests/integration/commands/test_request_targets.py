"""Collection names and statistics follow the targets of a request, on every kind of server."""

from __future__ import annotations

from datetime import datetime

import pytest
from pymongo.errors import OperationFailure
from pymongo.read_preferences import Secondary

from e2e.cluster.up import Cluster


@pytest.fixture(params=["db", "member_db"])
def database(request):
    return request.getfixturevalue(request.param)


def test_bulk_write_is_recorded_in_each_profiled_target(database):
    a, b, other = database.a, database.b, database.client[f"{database.name}_2"].c
    for collection in (a, b, other):
        collection.insert_one({"_id": 0})
    change = {"update": 1, "filter": {"_id": 0}, "updateMods": {"$inc": {"n": 1}}}
    inserts = [{"insert": at, "document": {}} for at in (0, 0, 2)]
    database.command("profile", 2)
    database.client.admin.command(
        "bulkWrite",
        ops=[*inserts, change, change | {"filter": {"_id": 1}}, {"delete": 0, "filter": {}}],
        nsInfo=[{"ns": collection.full_name} for collection in (a, b, other)],
    )
    database.command("profile", 0)
    fields = {"_id": 0, "ns": 1, "ninserted": 1, "nMatched": 1, "ndeleted": 1}
    assert list(database.system.profile.find({}, fields)) == [
        {"ns": a.full_name, "ninserted": 2},
        {"ns": b.full_name, "nMatched": 1},
        {"ns": b.full_name, "nMatched": 0},
        {"ns": a.full_name, "ndeleted": 1},
    ]
    assert other.database.list_collection_names() == ["c"]
    database.client.drop_database(other.database)
    stats = next(a.aggregate([{"$collStats": {"latencyStats": {}}}]))
    assert stats["latencyStats"]["writes"]["ops"] == 3


@pytest.mark.parametrize("first", [0, 7])
@pytest.mark.parametrize("command", ["find", "aggregate"])
def test_metrics_include_every_batch(database, command, first):
    def metrics():
        found = database.command("serverStatus")["metrics"]
        return found["document"] | {"scanned": found["queryExecutor"]["scannedObjects"]}

    before = metrics()
    database.c.insert_many([{"_id": n} for n in range(594)])
    options = {"batchSize": first}
    if command == "aggregate":
        options = {"pipeline": [{"$set": {"a": 1}}], "cursor": options}
    with database.client.start_session() as session:
        reply = database.command(command, "c", session=session, **options)
        while cursor := reply["cursor"]["id"]:
            reply = database.command(
                "getMore", cursor, collection="c", batchSize=100, session=session
            )
    after = metrics()
    for name in ("inserted", "returned", "scanned"):
        assert 594 <= after[name] - before[name] < 650, name  # the server also has work of its own


def test_every_listed_collection_has_statistics(database):
    database.create_collection("ts", timeseries={"timeField": "t"})
    database.ts.insert_one({"t": datetime(2020, 1, 1)})
    for name in database.list_collection_names():
        assert database.command("collStats", name)["ns"] == f"{database.name}.{name}"
    assert database.command("collStats", "system.buckets.ts")["timeseries"]["bucketCount"] == 1
    assert next(database.system.buckets.ts.aggregate([{"$collStats": {"count": {}}}]))["count"] == 1


@pytest.mark.parametrize("ns", ["{}.system.js", "{}.system.profile", "config.c", "local.c"])
def test_a_routed_bulk_write_obeys_the_rules_of_transactions(db, ns):
    client, namespaces = db.client, [db.c.full_name, ns.format(db.name)]
    db.create_collection("c")

    def write(session):
        ops = [{"insert": at, "document": {"_id": "f"}} for at in (0, 1)]
        info = [{"ns": each} for each in namespaces]
        client.admin.command("bulkWrite", ops=ops, nsInfo=info, session=session)
        session.commit_transaction()

    with client.start_session() as session:
        session.start_transaction()
        with pytest.raises(OperationFailure):
            write(session)
    for each in namespaces:
        name, _, collection = each.partition(".")
        assert client[name][collection].find_one("f") is None


@pytest.mark.long
def test_map_reduce_follows_the_read_preference_unless_it_writes(tmp_path):
    def scanned_by_primary(out):
        def scanned():
            return primary.shop.c.aggregate(stats).next()["queryExecStats"]["collectionScans"][
                "total"
            ]

        stats = [{"$collStats": {"queryExecStats": {}}}]
        before = scanned()
        reply = db.command("mapReduce", "c", out=out, read_preference=Secondary(), **functions)
        assert "results" in reply or db[out].find_one() == {"_id": 1, "value": 1}
        return scanned() > before

    functions = {"map": "function () { emit(1, 1) }", "reduce": "function () { return 1 }"}
    with Cluster(tmp_path / "data", "--shards", "1", "--replicas", "3") as cluster:
        db = cluster.client(w=3).shop
        db.c.insert_one({})
        primary = cluster.direct(cluster.wait_for_primary(cluster.addresses("shard0")))
        assert not scanned_by_primary({"inline": 1})
        assert scanned_by_primary("d")
        db.client.admin.command("shardCollection", "shop.c", key={"_id": 1})
        assert not scanned_by_primary({"inline": 1})
