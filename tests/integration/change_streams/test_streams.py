"""`watch()` of collections, databases and clients, through a router with one shard."""

from __future__ import annotations

import threading
import time
from typing import Any

import pytest
from bson import Timestamp
from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import OperationFailure

from integration.change_streams.batches import last_batches, take
from support.errors import code_of

Db = Database[dict[str, Any]]


def in_short(event: dict[str, Any]) -> tuple[Any, ...]:
    return event["operationType"], event.get("ns", {}).get("coll"), event.get("documentKey")


def test_events_of_a_collection(db: Db) -> None:
    with db.things.watch() as stream:
        db.things.insert_one({"_id": 1, "a": 1})
        db.other.insert_one({"_id": 1})
        db.things.insert_many([{"_id": 2}, {"_id": 3}])
        db.things.update_one({"_id": 1}, {"$set": {"a": 2}, "$unset": {"b": 1}})
        db.things.replace_one({"_id": 1}, {"b": 1})
        db.things.update_one({"_id": 9}, {"$set": {"a": 1}}, upsert=True)
        db.things.delete_one({"_id": 1})
        db.things.drop()
        events = take(stream, 20)
        assert not stream.alive
    assert [in_short(event) for event in events] == [
        ("insert", "things", {"_id": 1}),
        ("insert", "things", {"_id": 2}),
        ("insert", "things", {"_id": 3}),
        ("update", "things", {"_id": 1}),
        ("replace", "things", {"_id": 1}),
        ("insert", "things", {"_id": 9}),
        ("delete", "things", {"_id": 1}),
        ("drop", "things", None),
        ("invalidate", None, None),
    ]
    assert list(events[0]) == [
        "_id",
        "operationType",
        "clusterTime",
        "wallTime",
        "fullDocument",
        "ns",
        "documentKey",
    ]
    assert events[3]["updateDescription"] == {
        "updatedFields": {"a": 2},
        "removedFields": [],
        "truncatedArrays": [],
    }
    assert events[4]["fullDocument"] == {"_id": 1, "b": 1}
    times = [event["clusterTime"] for event in events]
    assert times == sorted(times)
    tokens = [event["_id"]["_data"] for event in events]
    assert tokens == sorted(set(tokens))


def test_renames_end_both_collections_streams(db: Db) -> None:
    db.a.insert_one({})
    db.b.insert_one({})
    with db.a.watch() as of_a, db.b.watch() as of_b, db.watch() as of_db:
        db.a.rename("b", dropTarget=True)
        for stream in (of_a, of_b):
            assert [event["operationType"] for event in take(stream, 3)] == ["rename", "invalidate"]
        (event,) = take(of_db, 1)
        assert (event["ns"]["coll"], event["to"]) == ("a", {"db": db.name, "coll": "b"})
        db.b.insert_one({"_id": 5})
        assert in_short(take(of_db, 1)[0]) == ("insert", "b", {"_id": 5})


def test_database_and_cluster(client: MongoClient[dict[str, Any]], db: Db) -> None:
    with client.watch([{"$match": {"ns.db": db.name}}]) as of_all, db.watch() as of_db:
        db.a.insert_one({"_id": 1})
        client.drop_database(db.name)
        assert [in_short(event) for event in take(of_db, 9)] == [
            ("insert", "a", {"_id": 1}),
            ("drop", "a", None),
            ("dropDatabase", None, None),
            ("invalidate", None, None),
        ]
        assert [event["operationType"] for event in take(of_all, 3)] == [
            "insert",
            "drop",
            "dropDatabase",
        ]
        db.b.insert_one({"_id": 2})
        assert in_short(take(of_all, 1)[0]) == ("insert", "b", {"_id": 2})


def test_a_resumed_stream_misses_and_repeats_nothing(db: Db) -> None:
    with db.things.watch() as stream:
        before = stream.resume_token
        db.things.insert_many([{"_id": number} for number in range(20)])
        events = take(stream, 20)
    for at in (0, 7, 18, 19):
        with db.things.watch(resume_after=events[at]["_id"]) as stream:
            db.things.insert_one({"_id": 100 + at})
            found = [event["documentKey"]["_id"] for event in take(stream, 20 - at)]
        earlier = [100 + one for one in (0, 7, 18, 19) if one <= at]
        assert found == [*range(at + 1, 20), *earlier][: 20 - at]
    with db.things.watch(start_at_operation_time=events[0]["clusterTime"]) as stream:
        assert take(stream, 1) == events[:1]
    with db.things.watch(resume_after=before) as stream:
        assert take(stream, 20) == events


def test_start_after_an_invalidation(db: Db) -> None:
    db.things.insert_one({"_id": 1})
    with db.things.watch() as stream:
        db.things.drop()
        _, end = take(stream, 3)
    with pytest.raises(OperationFailure) as caught, db.things.watch(resume_after=end["_id"]):
        pass
    assert caught.value.code == 260
    with db.things.watch(start_after=end["_id"]) as stream:
        db.things.insert_one({"_id": 2})
        assert in_short(take(stream, 1)[0]) == ("insert", "things", {"_id": 2})


def test_a_waiting_stream_wakes_immediately(db: Db) -> None:
    heard: list[float] = []

    def follow() -> None:
        with db.things.watch(max_await_time_ms=5000) as stream:
            ready.set()
            for _ in range(20):
                stream.next()
                heard.append(time.monotonic())

    ready = threading.Event()
    thread = threading.Thread(target=follow)
    thread.start()
    assert ready.wait(10)
    written = []
    for number in range(20):
        db.things.insert_one({"_id": number})
        written.append(time.monotonic())
        while len(heard) <= number and thread.is_alive():
            time.sleep(0.001)
    thread.join(10)
    delays = sorted(late - early for early, late in zip(written, heard, strict=True))
    assert delays[10] < 0.05, delays  # polling would be slower by far


def test_looked_up_documents(db: Db) -> None:
    db.things.insert_many([{"_id": 1}, {"_id": 2}])
    with db.things.watch(full_document="updateLookup") as stream:
        db.things.update_one({"_id": 1}, {"$set": {"a": 1}})
        db.things.update_one({"_id": 1}, {"$set": {"b": 1}})
        db.things.update_one({"_id": 2}, {"$set": {"b": 1}})
        db.things.delete_one({"_id": 2})
        events = take(stream, 4)
    assert [event.get("fullDocument") for event in events] == [
        {"_id": 1, "a": 1, "b": 1},
        {"_id": 1, "a": 1, "b": 1},
        None,
        None,
    ]
    assert "fullDocument" in events[2]
    assert "fullDocument" not in events[3]


def test_stages_after_the_change_stream_stage(db: Db) -> None:
    pipeline = [
        {"$match": {"operationType": "insert", "fullDocument.n": {"$gt": 2}}},
        {"$project": {"n": "$fullDocument.n"}},
        {"$addFields": {"twice": {"$multiply": ["$n", 2]}}},
    ]
    with db.things.watch(pipeline) as stream:
        db.things.insert_many([{"_id": n, "n": n} for n in range(5)])
        assert [(event["n"], event["twice"]) for event in take(stream, 2)] == [(3, 6), (4, 8)]
    with db.things.watch([{"$project": {"_id": 0}}]) as stream:
        db.things.insert_one({})
        with pytest.raises(OperationFailure) as caught:
            take(stream, 1)
    assert caught.value.code == 280
    assert caught.value.has_error_label("NonResumableChangeStreamError")


@pytest.mark.long
def test_transaction_events_share_one_cluster_time(
    client: MongoClient[dict[str, Any]], db: Db
) -> None:
    db.a.insert_one({"_id": 0})
    with db.watch() as stream, client.start_session() as session:
        with session.start_transaction():
            db.a.insert_one({"_id": 1}, session=session)
            db.a.update_one({"_id": 1}, {"$set": {"x": 1}}, session=session)
            db.a.delete_one({"_id": 0}, session=session)
            assert stream.try_next() is None
        events = take(stream, 3)
        assert [event["operationType"] for event in events] == ["insert", "update", "delete"]
        assert len({event["clusterTime"] for event in events}) == 1
        for event in events:
            assert event["lsid"]["id"] == session.session_id["id"]
            assert event["txnNumber"] == events[0]["txnNumber"]
    with db.watch(resume_after=events[0]["_id"]) as stream:
        assert take(stream, 2) == events[1:]


@pytest.mark.parametrize(
    ("stage", "behind", "code"),
    [
        ({"foo": 1}, [], 40415),
        ({"fullDocument": "x"}, [], 2),
        ({"fullDocument": 1}, [], 14),
        ({"resumeAfter": {"_data": "zz"}}, [], 9),
        ({"startAtOperationTime": 5}, [], 14),
        ({"allChangesForCluster": True}, [], 72),
        ({}, [{"$group": {"_id": 1}}], 20),
        ({}, [{"$out": "x"}], 20),
        ({}, [{"$changeStream": {}}], 40602),
        ({}, [{"$changeStreamSplitLargeEvent": {}}, {"$match": {}}], 7182802),
    ],
)
def test_invalid_options(
    client: MongoClient[dict[str, Any]], stage: dict[str, Any], behind: list[Any], code: int
) -> None:
    with pytest.raises(OperationFailure) as caught:
        client.refusals.command(
            {"aggregate": "c", "pipeline": [{"$changeStream": stage}, *behind], "cursor": {}}
        )
    assert caught.value.code == code


def test_unsupported_namespaces_are_rejected(client: MongoClient[dict[str, Any]], db: Db) -> None:
    db.create_collection("view", viewOn="things", pipeline=[])
    for target, code in ((db.view, 166), (client.config, 73), (client.local.a, 73)):
        with pytest.raises(OperationFailure) as caught, target.watch():
            pass
        assert caught.value.code == code
    with pytest.raises(OperationFailure) as caught:
        db.command(
            {
                "aggregate": "a",
                "pipeline": [{"$changeStream": {}}],
                "cursor": {},
                "readConcern": {"level": "local"},
            }
        )
    assert caught.value.code == 72


def test_replies_carry_a_resume_token(db: Db) -> None:
    start = {"$changeStream": {"startAtOperationTime": Timestamp(2**31, 1)}}
    cursor = db.command({"aggregate": "a", "pipeline": [start], "cursor": {}})["cursor"]
    assert cursor["firstBatch"] == []
    assert cursor["postBatchResumeToken"]["_data"].startswith("828000000000000001")
    plain = db.command({"aggregate": "a", "pipeline": [{"$changeStream": {}}], "cursor": {}})
    early = plain["cursor"]["postBatchResumeToken"]["_data"]
    db.b.insert_one({})
    more = {"getMore": plain["cursor"]["id"], "collection": "a", "maxTimeMS": 50}
    reply = db.command(more)["cursor"]
    assert reply["nextBatch"] == []
    assert reply["postBatchResumeToken"]["_data"] > early


def test_pre_and_post_images(db: Db) -> None:
    db.create_collection("things", changeStreamPreAndPostImages={"enabled": True})
    options = {"full_document": "required", "full_document_before_change": "required"}
    with db.things.watch(**options) as stream:  # type: ignore[arg-type]
        db.things.insert_one({"_id": 1, "a": 1})
        db.things.update_one({"_id": 1}, {"$set": {"a": 2}})
        db.things.update_one({"_id": 1}, {"$set": {"b": 3}})
        db.things.replace_one({"_id": 1}, {"c": 1})
        db.things.delete_one({"_id": 1})
        images = [
            (event.get("fullDocumentBeforeChange"), event.get("fullDocument"))
            for event in take(stream, 5)
        ]
    assert images == [
        (None, {"_id": 1, "a": 1}),
        ({"_id": 1, "a": 1}, {"_id": 1, "a": 2}),
        ({"_id": 1, "a": 2}, {"_id": 1, "a": 2, "b": 3}),
        ({"_id": 1, "a": 2, "b": 3}, {"_id": 1, "c": 1}),
        ({"_id": 1, "c": 1}, None),
    ]


def test_each_version_within_a_transaction(client: MongoClient[dict[str, Any]], db: Db) -> None:
    db.create_collection("things", changeStreamPreAndPostImages={"enabled": True})
    db.things.insert_one({"_id": 1, "n": 0})
    options = {"full_document": "required", "full_document_before_change": "required"}
    with db.things.watch(**options) as stream:  # type: ignore[arg-type]
        with client.start_session() as session, session.start_transaction():
            for _ in range(2):
                db.things.update_one({"_id": 1}, {"$inc": {"n": 1}}, session=session)
        db.things.update_one({"_id": 1}, {"$inc": {"n": 1}})
        found = [
            (event["fullDocumentBeforeChange"]["n"], event["fullDocument"]["n"])
            for event in take(stream, 3)
        ]
    assert found == [(0, 1), (1, 2), (2, 3)]


def test_missing_pre_and_post_images(db: Db) -> None:
    db.things.insert_one({"_id": 1})
    with db.things.watch(full_document="whenAvailable") as stream:
        db.things.update_one({"_id": 1}, {"$set": {"a": 1}})
        assert take(stream, 1)[0]["fullDocument"] is None
    with db.things.watch(full_document_before_change="required") as stream:
        db.things.delete_one({"_id": 1})
        with pytest.raises(OperationFailure) as caught:
            take(stream, 1)
    assert caught.value.code == 47


def test_changes_of_the_catalog(db: Db) -> None:
    with db.watch(show_expanded_events=True) as stream:
        db.create_collection("things")
        db.things.create_index("a")
        db.command({"collMod": "things", "index": {"name": "a_1", "hidden": True}})
        db.command({"collMod": "things", "validator": {"a": 1}})
        db.things.drop_index("a_1")
        db.create_collection("view", viewOn="things", pipeline=[])
        db.drop_collection("view")
        events = take(stream, 7)
    assert [event["operationType"] for event in events] == [
        "create",
        "createIndexes",
        "modify",
        "modify",
        "dropIndexes",
        "create",
        "drop",
    ]
    assert [event.get("nsType") for event in events if event["operationType"] == "create"] == [
        "collection",
        "view",
    ]
    hidden, validated = events[2:4]
    assert hidden["operationDescription"] == {"index": {"name": "a_1", "hidden": True}}
    assert hidden["stateBeforeChange"]["indexOptions"] == {"hidden": False}
    assert validated["operationDescription"] == {"validator": {"a": 1}}
    index = {"v": 2, "key": {"a": 1}, "name": "a_1"}
    assert events[1]["operationDescription"] == {"indexes": [index]}
    assert events[4]["operationDescription"] == {"indexes": [{**index, "hidden": True}]}


ASKED: list[tuple[dict[str, Any], dict[str, Any]]] = [
    ({}, {}),
    ({"validator": {}}, {"validator": {}}),
    ({"validationLevel": "strict"}, {"validationLevel": "strict"}),
    ({"index": {"name": "x", "hidden": False}}, {}),
    (
        {"index": {"keyPattern": {"x": 1}, "expireAfterSeconds": 9}},
        {"index": {"name": "x", "expireAfterSeconds": 9}},
    ),
]


@pytest.mark.parametrize(("change", "description"), ASKED)
def test_an_update_event_reflects_the_request(
    db: Db, change: dict[str, Any], description: dict[str, Any]
) -> None:
    db.things.create_index("x", name="x", expireAfterSeconds=9)
    with db.things.watch(show_expanded_events=True) as stream:
        db.command({"collMod": "things", **change})
        (event,) = take(stream, 1)
    assert event["operationType"] == "modify"
    assert event["operationDescription"] == description
    before = event["stateBeforeChange"].get("indexOptions")
    assert before == ({"expireAfterSeconds": 9} if "index" in description else None)


def test_the_position_after_a_filtered_event_is_no_fragment(db: Db) -> None:
    with db.things.watch([{"$match": {"operationType": "delete"}}], max_await_time_ms=10) as stream:
        db.things.insert_one({"_id": 1})
        assert stream.try_next() is None
    db.things.insert_one({"_id": 2})
    split = [{"$changeStreamSplitLargeEvent": {}}]
    with db.things.watch(split, resume_after=stream.resume_token) as resumed:
        assert take(resumed, 1)[0]["documentKey"] == {"_id": 2}


@pytest.mark.long
def test_a_large_event_is_split_and_resumed_within(db: Db) -> None:
    db.create_collection("things", changeStreamPreAndPostImages={"enabled": True})
    db.things.insert_one({"_id": 1, "a": "x" * 9_000_000})
    split = [{"$changeStreamSplitLargeEvent": {}}]
    wanted = {"full_document": "required", "full_document_before_change": "required"}
    with db.things.watch(split, **wanted) as stream:  # type: ignore[arg-type]
        db.things.update_one({"_id": 1}, {"$set": {"b": 1}})
        first, second = take(stream, 2)
    assert [part["splitEvent"] for part in (first, second)] == [
        {"fragment": 1, "of": 2},
        {"fragment": 2, "of": 2},
    ]
    assert {"fullDocument", "fullDocumentBeforeChange"} < {*first, *second}
    with db.things.watch(
        split,
        resume_after=first["_id"],
        **wanted,  # type: ignore[arg-type]
    ) as stream:
        assert take(stream, 1) == [second]


@pytest.mark.long
def test_tokens_are_checked_at_every_compatibility_version(fresh_server: Any) -> None:
    with MongoClient(fresh_server.uri) as own:
        with own.db.c.watch() as stream:
            own.db.c.insert_one({"_id": 1})
            token = stream.next()["_id"]
        own.db.c.delete_one({})
        deletes = [{"$match": {"operationType": "delete"}}]
        assert code_of(lambda: own.db.c.watch(deletes, resume_after=token).next()) == 280
        own.admin.command("setFeatureCompatibilityVersion", "8.2", confirm=True)
        assert code_of(lambda: own.db.c.watch(deletes, resume_after=token).next()) == 280


def test_a_full_batch_leaves_an_invalidated_stream_open(db: Db) -> None:
    db.things.insert_one({})
    assert last_batches(db.things) == [(["drop"], True), (["invalidate"], True), ([], False)]


def test_a_rename_to_another_database_shows_its_documents_there(db: Db) -> None:
    client, other = db.client, db.client[f"{db.name}_2"]
    documents = [{"_id": 2}, {"_id": 1}]
    db.things.insert_many(documents)
    other.kept.insert_one({})
    own = [{"$match": {"ns.db": {"$in": [db.name, other.name]}}}]
    with other.watch() as target, client.watch(own) as cluster:
        client.admin.command("renameCollection", db.things.full_name, to=other.moved.full_name)
        *inserts, rename, drop = take(cluster, 4)
        assert take(target, 3) == [*inserts, rename]
    assert [event["fullDocument"] for event in inserts] == documents
    assert [event["ns"] for event in inserts] == [rename["ns"]] * 2
    assert rename["to"] == {"db": other.name, "coll": "moved"}
    assert in_short(drop) == ("drop", "things", None)
    with client.watch(own, resume_after=rename["_id"]) as resumed:
        assert take(resumed, 1) == [drop]
    client.drop_database(other)
