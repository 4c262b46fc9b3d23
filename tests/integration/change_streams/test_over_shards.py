"""Change streams over two shards: one order, no gap and no repetition while chunks move."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from integration.change_streams.batches import last_batches
from psdb.testing import ShardedCluster
from support.errors import code_of
from support.servers import Server

Db = Database[dict[str, Any]]
KEYS = 60


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MongoClient[dict[str, Any]]]:
    """Give a client of a cluster with two shards."""
    directory: Path = tmp_path_factory.mktemp("shards")
    with Cluster(directory / "data", "--shards", "2") as cluster, MongoClient(cluster.uri) as made:
        made.admin.command("balancerStop")
        yield made


def spread(db: Db) -> list[str]:
    """Shard a collection by `_id`, with half of its keys on each shard."""
    admin = db.client.admin
    shards = [row["_id"] for row in admin.command("listShards")["shards"]]
    ns = f"{db.name}.things"
    admin.command("enableSharding", db.name, primaryShard=shards[0])
    admin.command("shardCollection", ns, key={"_id": 1})
    admin.command("split", ns, middle={"_id": KEYS // 2})
    admin.command("moveChunk", ns, find={"_id": KEYS}, to=shards[1], _waitForDelete=True)
    return shards


def apply(event: dict[str, Any], state: dict[Any, dict[str, Any]]) -> None:
    """Apply an event to a copy of the collection."""
    key, kind = event["documentKey"]["_id"], event["operationType"]
    if kind == "insert":
        assert key not in state
        state[key] = event["fullDocument"]
    elif kind == "replace":
        state[key] = event["fullDocument"]
    elif kind == "delete":
        del state[key]
    else:
        assert kind == "update"
        said = event["updateDescription"]
        assert said["truncatedArrays"] == []
        state[key] |= said["updatedFields"]
        for name in said["removedFields"]:
            del state[key][name]


def write(db: Db, seed: int, stop: threading.Event) -> None:
    """Run random writes until stopped."""
    chosen = random.Random(seed)
    while not stop.is_set():
        key, value = chosen.randrange(KEYS), chosen.randrange(1000)
        match chosen.randrange(5):
            case 0 | 1:
                db.things.update_one({"_id": key}, {"$set": {"n": value}}, upsert=True)
            case 2:
                db.things.replace_one({"_id": key}, {"m": value})
            case 3:
                db.things.update_many({"_id": {"$gte": key}}, {"$inc": {"all": 1}})
            case _:
                db.things.delete_one({"_id": key})


@pytest.mark.long
def test_events_reproduce_the_collection_while_chunks_move(
    client: MongoClient[dict[str, Any]],
) -> None:
    db = client["moving"]
    shards = spread(db)
    token = {"resume_after": None}
    with db.things.watch() as stream:
        token["resume_after"] = stream.resume_token
    stop = threading.Event()
    writers = [threading.Thread(target=write, args=(db, seed, stop)) for seed in (1, 2)]
    for writer in writers:
        writer.start()
    state: dict[Any, dict[str, Any]] = {}
    chosen = random.Random(3)
    order: list[Any] = []
    moves = 0
    last = None
    while True:
        with db.things.watch(max_await_time_ms=200, **token) as stream:  # type: ignore[arg-type]
            for _ in range(chosen.randrange(5, 200)):
                event = stream.try_next()
                if event is None:
                    break
                apply(event, state)
                order.append(event["_id"]["_data"])
            token["resume_after"] = stream.resume_token
        if moves < 4:
            to = shards[moves % 2]
            client.admin.command("moveChunk", "moving.things", find={"_id": KEYS}, to=to)
            moves += 1
        elif not stop.is_set():
            stop.set()
            for writer in writers:
                writer.join()
            db.things.insert_one({"_id": "last"})
            last = "last"
        elif last in state:
            break
    assert order == sorted(set(order))
    assert len(order) > 100
    assert state == {document["_id"]: document for document in db.things.find()}


@pytest.mark.long
def test_an_idle_shard_does_not_delay_events(client: MongoClient[dict[str, Any]]) -> None:
    db = client["quiet"]
    spread(db)
    with db.things.watch(max_await_time_ms=5000) as stream:
        delays = []
        for number in range(15):
            db.things.insert_one({"_id": number})
            start = time.monotonic()
            assert stream.next()["documentKey"] == {"_id": number}
            delays.append(time.monotonic() - start)
    assert sorted(delays)[7] < 0.2, delays


def test_a_collection_drop_is_reported_once(client: MongoClient[dict[str, Any]]) -> None:
    db = client["told_once"]
    spread(db)
    with client.watch([{"$match": {"ns.db": db.name}}]) as of_all, db.things.watch() as stream:
        db.things.insert_many([{"_id": 1}, {"_id": KEYS}])
        db.things.update_one({"_id": KEYS}, {"$set": {"a": 1}})
        db.things.drop()
        db.others.insert_one({"_id": 1})
        kinds = [of_all.next()["operationType"] for _ in range(5)]
        assert kinds == ["insert", "insert", "update", "drop", "insert"]
        assert [event["operationType"] for event in stream] == [*kinds[:4], "invalidate"]


def test_transaction_events_keep_their_order(client: MongoClient[dict[str, Any]]) -> None:
    db = client["in_order"]
    shards = [row["_id"] for row in client.admin.command("listShards")["shards"]]
    client.admin.command("enableSharding", db.name, primaryShard=shards[0])
    client.admin.command("shardCollection", "in_order.things", key={"k": 1})
    client.admin.command("split", "in_order.things", middle={"k": 0})
    client.admin.command("moveChunk", "in_order.things", find={"k": 0}, to=shards[1])
    db.things.insert_one({"_id": 1, "k": 1})
    with db.things.watch() as stream, client.start_session() as session:
        for number in range(12):
            here, there = (1, -1) if number % 2 == 0 else (-1, 1)
            if number % 4 < 2:  # the shards write it within one update, or by two statements
                db.things.update_one({"_id": 1, "k": here}, {"$set": {"k": there}})
                continue
            with session.start_transaction():
                db.things.delete_one({"_id": 1, "k": here}, session=session)
                db.things.insert_one({"_id": 1, "k": there}, session=session)
        events = [stream.next() for _ in range(24)]
    assert [event["operationType"] for event in events] == ["delete", "insert"] * 12
    times = [event["clusterTime"] for event in events]
    assert times[::2] == times[1::2]
    assert times[::2] == sorted(set(times))


def test_events_include_the_shard_key(client: MongoClient[dict[str, Any]]) -> None:
    db, admin = client["keys"], client.admin
    db.create_collection("things")
    with db.watch(show_expanded_events=True) as stream:
        admin.command("shardCollection", "keys.things", key={"a": 1})
        db.things.create_index({"a": 1, "b": 1})
        admin.command("refineCollectionShardKey", "keys.things", key={"a": 1, "b": 1})
        events = [stream.next() for _ in range(4)]
    descriptions = {event["operationType"]: event["operationDescription"] for event in events}
    assert descriptions["shardCollection"] == {
        "shardKey": {"a": 1},
        "unique": False,
        "presplitHashedZones": False,
        "capped": False,
    }
    assert descriptions["refineCollectionShardKey"] == {
        "shardKey": {"a": 1, "b": 1},
        "oldShardKey": {"a": 1},
    }
    assert all(event["ns"] == {"db": "keys", "coll": "things"} for event in events)


def test_documents_are_looked_up_on_their_current_shard(
    client: MongoClient[dict[str, Any]],
) -> None:
    db = client["looked_up"]
    shards = spread(db)
    db.things.insert_one({"_id": KEYS})
    with db.things.watch() as stream:
        start = stream.resume_token
    db.things.update_one({"_id": KEYS}, {"$set": {"a": 1}})
    client.admin.command(
        "moveChunk", "looked_up.things", find={"_id": KEYS}, to=shards[0], _waitForDelete=True
    )
    with db.things.watch(full_document="updateLookup", resume_after=start) as stream:
        assert stream.next()["fullDocument"] == {"_id": KEYS, "a": 1}


def test_a_stream_survives_the_addition_of_a_shard(tmp_path: Path) -> None:
    config, first, second = (
        Server([role, "--dbpath", str(tmp_path / name)], tmp_path / name)
        for role, name in (("configsvr", "c"), ("shardsvr", "a"), ("shardsvr", "b"))
    )
    with config, first, second:
        address = f"127.0.0.1:{config.port}"
        router = Server(["router", "--configdb", address], tmp_path / "router")
        with router, MongoClient(router.uri) as client:
            client.admin.command("addShard", f"127.0.0.1:{first.port}")
            with client.watch(max_await_time_ms=500) as stream:
                client.before.things.insert_one({"_id": 1})
                assert stream.next()["documentKey"] == {"_id": 1}
                name = client.admin.command("addShard", f"127.0.0.1:{second.port}")["shardAdded"]
                client.admin.command("enableSharding", "later", primaryShard=name)
                client.later.things.insert_one({"_id": 2})
                client.before.things.insert_one({"_id": 3})
                assert [stream.next()["documentKey"]["_id"] for _ in range(2)] == [2, 3]


@pytest.mark.long
def test_a_start_before_the_last_event_of_a_removed_shard(tmp_path: Path) -> None:
    with Cluster(tmp_path / "data", "--shards", "3") as cluster, MongoClient(cluster.uri) as client:
        admin, things = client.admin, client.left.things
        admin.command("balancerStop")
        shards = [row["_id"] for row in admin.command("listShards")["shards"]]
        admin.command("enableSharding", "left", primaryShard=shards[2])
        with things.watch(max_await_time_ms=200) as stream:
            things.insert_one({"_id": 1})
            event = stream.next()
            before = stream.resume_token
            things.insert_one({"_id": 2})
            last = stream.next()["_id"]
            admin.command("movePrimary", "left", to=shards[0])
            while admin.command("removeShard", shards[2])["state"] != "completed":
                time.sleep(0.05)
            things.insert_one({"_id": 3})
            # across the driver's automatic resume
            assert stream.next()["documentKey"] == {"_id": 3}
        with things.watch(resume_after=last) as resumed:
            assert resumed.next()["documentKey"] == {"_id": 3}
        starts: list[dict[str, Any]] = [
            {"resume_after": before},
            {"start_at_operation_time": event["clusterTime"]},
        ]
        for start in starts:
            with pytest.raises(OperationFailure) as caught, things.watch(**start):
                pass
            assert caught.value.code == 286


@pytest.mark.long
def test_a_large_event_is_split_by_the_router_and_resumed_within(client):
    things = client.large.create_collection("c", changeStreamPreAndPostImages={"enabled": True})
    things.insert_one({"_id": 1, "a": "x" * 9_000_000})
    split = [{"$changeStreamSplitLargeEvent": {}}]
    wanted = {"full_document": "required", "full_document_before_change": "required"}
    with things.watch(split, **wanted) as stream, things.watch(**wanted) as whole:
        things.update_one({"_id": 1}, {"$set": {"b": 1}})
        first, between, second = next(stream), stream.resume_token, next(stream)
        assert code_of(next, whole) == 10334
    assert [part["splitEvent"]["fragment"] for part in (first, second)] == [1, 2]
    things.insert_one({"_id": 2})
    with things.watch(split, resume_after=between, **wanted) as again:
        assert next(again)["_id"] == second["_id"]
    with things.watch(split, resume_after=stream.resume_token, **wanted) as again:
        assert next(again)["documentKey"] == {"_id": 2}
    client.drop_database("large")


@pytest.mark.long
def test_a_new_stream_starts_after_writes_of_other_routers():
    with (
        ShardedCluster(routers=2) as cluster,
        MongoClient(cluster.routers[0]) as one,
        MongoClient(cluster.routers[1]) as other,
    ):
        for number in range(5):
            other.late.c.insert_one({"before": number})
            with one.watch() as stream:
                other.late.c.insert_one({"_id": number})
                assert next(stream)["documentKey"] == {"_id": number}


@pytest.mark.long
def test_append_oplog_note_reaches_every_shard():
    with ShardedCluster() as cluster:
        admin = cluster.client().admin
        times = [admin.command("appendOplogNote", data={"a": 1})["operationTime"] for _ in "12"]
        assert code_of(admin.command, "appendOplogNote", data={}, maxClusterTime=times[0]) == 209
        for (address,) in cluster.shards.values():
            with MongoClient(address) as shard:
                assert len(list(shard.local["oplog.rs"].find({"op": "n", "o": {"a": 1}}))) == 2


def test_shards_omit_the_events_that_the_stages_reject(db: Db) -> None:
    spread(db)
    named = [
        {"$replaceWith": {"name": {"$concat": ["$ns.db", ".", "$ns.coll"]}, "event": "$$ROOT"}},
        {"$match": {"name": f"{db.name}.THINGS", "event.operationType": "insert"}},
        {"$replaceWith": "$event"},
    ]
    options = {"collation": {"locale": "en", "strength": 2}}  # PyMongo's `watch` omits it
    with db.aggregate([{"$changeStream": {}}, *named], **options) as stream, db.watch() as whole:
        for key in (1, KEYS):
            db.others.insert_one({"_id": key})
            db.things.insert_one({"_id": key})
        events = [stream.next(), stream.next()]
        rejected = whole.next()
    assert [(event["ns"]["coll"], event["documentKey"]["_id"]) for event in events] == [
        ("things", 1),
        ("things", KEYS),
    ]
    only_things = [{"$match": {"ns.coll": "things"}}]
    with (
        pytest.raises(OperationFailure) as caught,
        db.watch(only_things, resume_after=rejected["_id"]) as stream,
    ):
        stream.next()
    assert caught.value.code == 280


def test_a_full_batch_leaves_a_merged_stream_open_after_its_invalidation(db: Db) -> None:
    spread(db)
    assert last_batches(db.things)[-2:] == [(["invalidate"], True), ([], False)]
