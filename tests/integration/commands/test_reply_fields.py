"""Fields of administrative replies that monitoring tools read, with MongoDB's types."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest
from bson.int64 import Int64

from support.servers import RawClient, Server
from support.waiting import wait_until


def _counters(client: Any) -> tuple[int, int]:
    metrics = client.admin.command("serverStatus")["metrics"]
    return metrics["operation"]["scanAndOrder"], metrics["queryExecutor"]["collectionScans"][
        "total"
    ]


def test_sorts_and_collection_scans_are_counted_and_profiled(member_client: Any) -> None:
    member = member_client
    db = member.reply_fields
    db.c.insert_many([{"a": n, "b": -n} for n in range(3)])
    db.c.create_index("a")
    sorts, scans = _counters(member)
    db.command("profile", 2)
    list(db.c.find({"b": {"$lt": 0}}))
    list(db.c.find({"a": {"$gt": 0}}).sort("b"))
    db.command("profile", 0)
    assert _counters(member) == (sorts + 1, scans + 1)
    scan, sort = db.system.profile.find({"op": "query"})
    assert ("hasSortStage" in scan, sort["hasSortStage"]) == (False, True)
    planner = db.c.find({"a": {"$gt": 5}}).sort("b").explain()["queryPlanner"]
    for name in ("queryHash", "planCacheShapeHash", "planCacheKey"):
        assert sort[name] == planner[name] != scan[name]
    assert type(member.admin.command("top")["totals"]["reply_fields.c"]["total"]["count"]) is int
    member.drop_database(db.name)


def test_replies_of_a_router(client: Any, db: Any) -> None:
    db.c.insert_one({})
    statistics = db.command("dbStats")
    assert (type(statistics["objects"]), type(statistics["scaleFactor"])) == (int, int)
    assert [part["ok"] for part in statistics["raw"].values()] == [1.0]
    assert [part["count"] for part in db.command("collStats", "c")["shards"].values()] == [1]
    explained = db.command("explain", {"find": "c"})
    assert explained["serverInfo"]["port"] == client.address[1]
    assert [row["allPlans"] for row in explained["executionStats"]["allPlansExecution"]] == [[]]
    assert type(client.server_info()["maxBsonObjectSize"]) is Int64
    own = [{"$currentOp": {"localOps": True}}, {"$match": {"command.comment": "own"}}]
    (operation,) = client.admin.aggregate(own, comment="own")
    assert list(operation["lsid"]) == ["id", "uid"]


@pytest.mark.long
def test_connections_beyond_the_rate_limit_are_closed_and_counted(fresh_server: Server) -> None:
    address, prefix = ("127.0.0.1", fresh_server.port), "ingressConnectionEstablishment"
    with closing(RawClient(address)) as admin:
        for name, value in (("RatePerSec", 1), ("BurstCapacitySecs", 1), ("RateLimiterEnabled", 1)):
            assert admin.command({"setParameter": 1, prefix + name: value, "$db": "admin"})["ok"]

        def rejected() -> int:
            RawClient(address).close()
            counts = admin.command({"serverStatus": 1, "$db": "admin"})["connections"]
            return counts["establishmentRateLimit"]["rejected"]

        wait_until(rejected)
