"""The application clock of test deployments."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest
from bson.int64 import Int64
from pymongo import MongoClient, ReadPreference
from pymongo.database import Database

from psdb.testing import DeploymentError, ReplicaSet, ShardedCluster, Standalone
from psdb.testing.deployments import Deployment
from support.errors import code_of
from support.servers import Server
from support.slices import long

FUTURE = datetime(2100, 1, 2, 3, 4, 5, 6000)
HOUR = timedelta(hours=1)


@pytest.fixture(params=["standalone", long("replica_set"), long("cluster")])
def deployment(request: pytest.FixtureRequest) -> Iterator[Deployment]:
    running: Deployment = request.getfixturevalue(request.param)
    yield running
    running.reset()


def now_of(db: Database[Any]) -> datetime:
    now: datetime = next(db.aggregate([{"$documents": [{}]}, {"$set": {"now": "$$NOW"}}]))["now"]
    return now


def is_real(time: datetime) -> bool:
    return abs(time.replace(tzinfo=UTC) - datetime.now(UTC)) < HOUR


def test_it_moves_now_and_current_date(deployment: Deployment) -> None:
    db, clock = deployment.client().shop, deployment.clock
    db.items.insert_one({"_id": 1, "due": FUTURE})
    overdue = {"$expr": {"$lt": ["$due", "$$NOW"]}}
    clock.set(FUTURE - HOUR)
    for hours in range(-1, 3):  # repeated, so that cached plans and fast paths take part
        expected = FUTURE + hours * HOUR
        assert now_of(db) == expected
        assert db.items.count_documents(overdue) == (hours > 0)
        db.items.update_one({"_id": 1}, {"$currentDate": {"at": True}})
        db.items.update_one({"_id": 1}, [{"$set": {"piped": "$$NOW"}}])
        assert db.items.find_one() == {"_id": 1, "due": FUTURE, "at": expected, "piped": expected}
        clock.advance(HOUR)
    clock.reset()
    assert is_real(now_of(db))
    assert is_real(clock.now())


def test_expired_documents_are_gone_when_the_call_returns(deployment: Deployment) -> None:
    db, clock = deployment.client().shop, deployment.clock
    clock.set(FUTURE)
    db.tokens.create_index("at", expireAfterSeconds=3600)
    db.tokens.insert_many({"at": FUTURE + number % 2 * HOUR} for number in range(600))
    db.create_collection("readings", timeseries={"timeField": "at"}, expireAfterSeconds=60)
    db.readings.insert_one({"at": FUTURE})
    clock.advance(HOUR - timedelta(seconds=1))
    assert db.tokens.count_documents({}) == 600
    clock.advance(timedelta(seconds=2))
    assert db.tokens.distinct("at") == [FUTURE + HOUR]
    clock.advance(timedelta(days=1))
    assert db.tokens.count_documents({}) == db.readings.count_documents({}) == 0


def test_cluster_time_and_sessions_keep_the_real_time(deployment: Deployment) -> None:
    client = deployment.client()
    client.shop.items.insert_many({"_id": number} for number in range(3))
    cursor = client.shop.items.find(batch_size=1)
    next(cursor)
    deployment.clock.set(FUTURE)
    client.shop.items.update_one({"_id": 0}, {"$currentDate": {"at": {"$type": "timestamp"}}})
    assert is_real(client.shop.items.find_one({"_id": 0})["at"].as_datetime())
    assert is_real(client.admin.command("hello")["localTime"])
    assert len(list(cursor)) == 2


def test_the_command_moves_the_same_clock(deployment: Deployment) -> None:
    client = deployment.client()
    client.shop.tokens.create_index("at", expireAfterSeconds=0)
    client.shop.tokens.insert_one({"at": FUTURE + HOUR / 2})
    assert client.admin.command("_psdbClock", set=FUTURE)["now"] == FUTURE
    assert client.admin.command("_psdbClock", advanceMS=3_600_000)["now"] == FUTURE + HOUR
    assert deployment.clock.now() == (FUTURE + HOUR).replace(tzinfo=UTC)
    assert client.shop.tokens.count_documents({}) == 0
    assert code_of(client.admin.command, "_psdbClock", set="tomorrow") == 14
    assert code_of(client.admin.command, "_psdbClock", set=FUTURE, reset=True) == 2
    assert code_of(client.admin.command, "_psdbClock", advanceMS=Int64(2**62)) == 2
    assert is_real(client.admin.command("_psdbClock", reset=True)["now"])


def test_time_zones_and_invalid_arguments(standalone: Standalone) -> None:
    clock = standalone.clock
    for time in (datetime(1970, 1, 1, tzinfo=UTC), datetime(1960, 1, 1, tzinfo=timezone(HOUR))):
        clock.set(time)
        assert clock.now() == time
    with pytest.raises(TypeError, match="expected a timedelta, not int"):
        clock.advance(5)  # type: ignore[arg-type]
    with pytest.raises(DeploymentError, match="years 1 to 9999"):
        clock.advance(timedelta.max)
    standalone.reset()
    assert is_real(clock.now())


@pytest.mark.long
def test_servers_ignore_a_frozen_test_process(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as frozen:  # as freezegun does
        for name in ("time", "monotonic"):
            frozen.setattr(f"time.{name}", lambda: 86_400.0)
        with Standalone() as server:
            db = server.client().shop
            before = now_of(db)
            server.clock.advance(HOUR / 2)
            after = now_of(db)
    assert is_real(before)
    assert HOUR / 2 <= after - before < HOUR


@pytest.mark.long
def test_other_servers_refuse_the_command(server: Server) -> None:
    with MongoClient[Any](server.uri) as client:
        assert code_of(client.admin.command, "_psdbClock", set=FUTURE) in (20, 59)


@pytest.mark.long
def test_it_survives_failovers_and_restarts(replica_set: ReplicaSet) -> None:
    db = replica_set.client().shop
    replica_set.clock.set(FUTURE)
    with replica_set.kill_primary() as fault:
        replica_set.clock.advance(HOUR)
        assert now_of(db) == FUTURE + HOUR
    with MongoClient[Any](fault.member, directConnection=True) as restarted:
        local = restarted.get_database("shop", read_preference=ReadPreference.NEAREST)
        assert now_of(local) == FUTURE + HOUR
    replica_set.reset()


@pytest.mark.long
def test_every_router_and_shard_follows_it(cluster: ShardedCluster) -> None:
    client = cluster.client()
    client.admin.command("shardCollection", "shop.tokens", key={"_id": "hashed"})
    client.shop.tokens.create_index("at", expireAfterSeconds=0)
    client.shop.tokens.insert_many({"_id": number, "at": FUTURE} for number in range(50))
    cluster.clock.set(FUTURE + HOUR)
    assert client.shop.tokens.count_documents({}) == 0
    for address in cluster.routers:
        with MongoClient[Any](address) as router:
            assert now_of(router.shop) == FUTURE + HOUR
    cluster.reset()
