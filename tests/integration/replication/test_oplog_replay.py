"""`mongorestore --oplogReplay` applies every kind of entry that PSDB logs."""

import json
import subprocess
from datetime import datetime

import bson
import pytest

from support.oplog_kit import deployment, newest, oplog, tool, uri
from support.waiting import wait_until

SERIES = {"timeField": "t", "metaField": "m"}


@pytest.fixture
def source(tmp_path):
    yield from deployment(tmp_path / "source")


@pytest.fixture
def target(tmp_path):
    yield from deployment(tmp_path / "target")


def measurement(n):
    return {"t": datetime(2026, 1, 1, 0, n), "m": {"place": n % 2}, "n": n}


def write_documents(db):
    db.c.insert_one({"_id": 0, "list": [1, 2, 3], "inner": {"a": 1}})
    db.c.insert_many({"_id": n, "n": n} for n in range(1, 20))
    db.c.update_one({"_id": 0}, {"$set": {"inner.b": 2}, "$pop": {"list": 1}, "$unset": {"x": 1}})
    db.c.update_many({"n": {"$gt": 10}}, [{"$set": {"big": True}}])
    db.c.replace_one({"_id": 1}, {"replaced": True})
    db.c.find_one_and_update({"_id": 30}, {"$inc": {"n": 30}}, upsert=True)
    db.c.delete_one({"_id": 2})
    db.c.delete_many({"n": {"$in": [3, 4, 5]}})
    with db.client.start_session() as session, session.start_transaction():
        db.c.insert_one({"_id": 40}, session=session)
        db.c.update_one({"_id": 6}, {"$inc": {"n": 100}}, session=session)
        db.c.delete_one({"_id": 7}, session=session)
        db.in_transaction.create_index("a", session=session)
        db.in_transaction.insert_one({"a": 1}, session=session)
    db.series.insert_one(measurement(3))
    db.series.insert_many(map(measurement, range(4, 9)))
    db.series.update_many({"m.place": 1}, {"$set": {"m.kind": "odd"}})
    db.series.delete_many({"n": {"$in": [0, 6]}})


def change_catalog(db):
    db.create_collection("ring", capped=True, size=4096, max=3).insert_many({} for _ in range(5))
    db.command("collMod", "ring", cappedMax=4)
    clustered = {"key": {"_id": 1}, "unique": True}
    db.create_collection("clustered", clusteredIndex=clustered).insert_one({"_id": 1})
    db.create_collection("french", collation={"locale": "fr"}).insert_one({"_id": "é"})
    db.create_collection("checked", validator={"a": 1}).insert_one({}, True)
    db.command("collMod", "checked", validator={"a": 2}, validationAction="warn")
    db.command("collMod", "checked", changeStreamPreAndPostImages={"enabled": True})
    db.checked.update_one({}, {"$set": {"a": 2}})
    db.create_collection("later", timeseries=SERIES).insert_one(measurement(1))
    db.command("collMod", "later", timeseries={"granularity": "hours"})
    db.command("collMod", "later", expireAfterSeconds=10**9)
    db.later.create_index("n")
    db.create_collection("gone_series", timeseries=SERIES).drop()
    db.c.create_index("n", expireAfterSeconds=100)
    db.c.create_index("big")
    db.c.drop_index("big_1")
    db.command("collMod", "c", index={"name": "n_1", "expireAfterSeconds": 200})
    db.command("collMod", "c", index={"name": "n_1", "hidden": True})
    db.empty.create_index("u", unique=True)
    for view in ("view", "gone_view"):
        db.create_collection(view, viewOn="c", pipeline=[])
    db.command("collMod", "view", viewOn="c", pipeline=[{"$limit": 2}])
    db.gone_view.drop()
    for name in ("out", "out", "to_cap", "moved", "replaced", "gone"):
        db.c.aggregate([{"$out": name}])
    db.c.aggregate([{"$set": {"merged": True}}, {"$merge": "out"}])
    db.command("convertToCapped", "to_cap", size=10_000)
    db.gone.drop()
    db.french.rename("replaced", dropTarget=True)
    db.client.admin.command("renameCollection", f"{db.name}.moved", to="other.moved")
    db.client.doomed.c.insert_one({})
    db.client.drop_database("doomed")
    db.command("createRole", "clerk", privileges=[], roles=["read"])
    db.command("createUser", "ada", pwd="p", roles=["clerk"])
    db.command("grantRolesToUser", "ada", roles=["readWrite"])
    db.client.admin.command("appendOplogNote", data={"note": 1})


def state(client):
    found = {"users": client.admin.command("usersInfo", {"forAllDBs": True})["users"]}
    for db in (client.shop, client.other, client.doomed):
        for row in db.list_collections(filter={"name": {"$not": {"$regex": "^system"}}}):
            collection = db[row["name"]]
            indexes = None if row["type"] == "view" else collection.index_information()
            found[collection.full_name] = (
                row["options"],
                indexes,
                list(collection.find().sort("_id")),
            )
    return found


@pytest.mark.external
def test_every_kind_of_entry_is_replayed(source, target, tmp_path):
    db, dump = source.shop, tmp_path / "dump"
    db.create_collection("series", timeseries=SERIES)
    start = newest(source)  # the replay overlaps the dump, as it does under concurrent writes
    db.series.insert_many(map(measurement, range(3)))
    subprocess.run([tool("mongodump"), "--uri", uri(source), "--oplog", "--out", dump], check=True)
    write_documents(db)
    change_catalog(db)
    entries = oplog(source).find({"ts": {"$gt": start}})
    (dump / "oplog.bson").write_bytes(b"".join(map(bson.encode, entries)))
    subprocess.run([tool("mongorestore"), "--uri", uri(target), "--oplogReplay", dump], check=True)
    restored, expected = state(target), state(source)
    assert sorted(restored) == sorted(expected)
    for name, value in expected.items():
        assert restored[name] == value, name


def test_measurements_that_share_an_id_are_replayed_onto_any_later_state(source, target):
    def content(series):
        return sorted(json.dumps(one, sort_keys=True, default=str) for one in series.find())

    series = source.shop.create_collection("series", timeseries=SERIES)
    start, dumps = newest(source), [[]]
    same = {"_id": "probe", "t": datetime(2026, 1, 1)}
    for write in (
        lambda: series.insert_many(same | {"m": {"at": n % 3}, "n": n // 3} for n in range(6)),
        lambda: series.update_many({}, {"$set": {"m.added": 1}}),  # out of alphabetical order
        lambda: series.update_many({"m.at": 1}, {"$set": {"m.at": 4}}),
        lambda: series.update_many({"m.at": 4}, {"$set": {"m.at": 5}}),
        lambda: series.delete_many({"m.at": 2, "n": 1}),
        lambda: series.update_many({"m.at": 0}, {"$set": {"m.at": 0.0}}),
    ):
        write()
        dumps.append(list(series.find()))
    entries = list(oplog(source).find({"ts": {"$gt": start}}))
    for dump in dumps:
        target.shop.series.drop()
        copy = target.shop.create_collection("series", timeseries=SERIES)
        for one in dump:
            copy.insert_one(one)
        target.admin.command("applyOps", entries)
        assert content(copy) == content(series)


@pytest.mark.long
def test_the_update_of_a_large_measurement_fits_in_an_entry(source, target):
    series, copy = (one.shop.create_collection("s", timeseries=SERIES) for one in (source, target))
    for one in (series, copy):
        one.insert_one({"_id": 1, "t": datetime(2026, 1, 1), "m": "a" * 9_000_000})
    start = newest(source)
    series.update_many({}, {"$set": {"m": "b" * 9_000_000}})
    target.admin.command("applyOps", list(oplog(source).find({"ts": {"$gt": start}})))
    assert [one["m"][0] for one in copy.find()] == ["b"]


def test_an_expiry_is_replayed_without_the_values_of_its_measurements(source, target):
    series, copy = (one.shop.create_collection("s", timeseries=SERIES) for one in (source, target))
    old, new = datetime(2000, 1, 1), datetime(2200, 1, 1)
    rows = [(new, "brief"), (old, "lasting"), (old, "brief"), (old, "brief")]
    for one in (series, copy):
        one.insert_many({"_id": 1, "t": t, "m": m, "n": n} for n, (t, m) in enumerate(rows))
    series.create_index("t", expireAfterSeconds=1, partialFilterExpression={"m": "brief"})
    source.admin.command("setParameter", ttlMonitorSleepSecs=1)
    wait_until(lambda: oplog(source).count_documents({"op": "d", "ns": "shop.s"}) == 2)
    entries = list(oplog(source).find({"op": "d", "ns": "shop.s"}))
    assert entries[0]["o"] == {"_id": 1, "t": old, "m": "brief"}
    target.admin.command("applyOps", entries * 2)
    assert sorted(copy.distinct("n")) == [0, 1]
