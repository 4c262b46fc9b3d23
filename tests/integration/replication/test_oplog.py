"""`local.oplog.rs` as tailing clients and `mongorestore` use it: reading, tailing and applying."""

from __future__ import annotations

import random
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson import SON, Timestamp, encode
from pymongo import CursorType, ReplaceOne
from pymongo.database import Database
from pymongo.errors import OperationFailure

from support.oplog_kit import Client, deployment, newest, oplog, tool, uri
from support.waiting import wait_until

Db = Database[dict[str, Any]]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    yield from deployment(tmp_path_factory.mktemp("source"))


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    yield from deployment(tmp_path_factory.mktemp("target"))


def test_an_entry_for_each_operation_or_batch(source: Client) -> None:
    things, start = source.each.things, newest(source)
    things.insert_many([{"_id": number} for number in range(3)])
    things.update_many({}, {"$set": {"a": 1}})
    things.delete_many({"_id": {"$gt": 0}})
    things.insert_one({"_id": 9})
    query = {"ts": {"$gt": start}, "$or": [{"ns": "each.things"}, {"o.applyOps.ns": "each.things"}]}
    found = list(oplog(source).find(query))
    assert "".join(entry["op"] for entry in found) == "cuuuci"
    assert ["".join(one["op"] for one in found[at]["o"]["applyOps"]) for at in (0, 4)] == [
        "iii",
        "dd",
    ]
    times = [entry["ts"] for entry in found]
    assert times == sorted(set(times))
    for time in times:  # resuming after any entry misses nothing
        behind = oplog(source).find({**query, "ts": {"$gt": time}})
        assert [entry["ts"] for entry in behind] == [one for one in times if one > time]
    backwards = oplog(source).find({**query, "ts": {"$gt": start, "$lte": times[2]}})
    assert [entry["ts"] for entry in backwards.sort("$natural", -1)] == times[2::-1]
    assert oplog(source).count_documents(query) == 6
    assert oplog(source).distinct("op", query) == ["c", "i", "u"]
    by_operation = oplog(source).find(query, {"op": 1, "_id": 0}).sort("op", 1).limit(3)
    assert [entry["op"] for entry in by_operation] == ["c", "c", "i"]


def test_a_large_insert_is_split_into_batches(source: Client) -> None:
    start = newest(source)
    source.batches.things.insert_many([{"_id": number} for number in range(1200)])
    entries = list(oplog(source).find({"ts": {"$gt": start}, "o.applyOps.ns": "batches.things"}))
    assert max(len(entry["o"]["applyOps"]) for entry in entries) <= 500
    inserted = [one["o"]["_id"] for entry in entries for one in entry["o"]["applyOps"]]
    assert inserted == list(range(1200))


def test_the_entries_of_a_view_can_be_applied(source: Client, target: Client) -> None:
    start = newest(source)
    for name in ("kept", "gone"):
        source.views.create_collection(name, viewOn="a", pipeline=[])
    source.views.command("collMod", "kept", viewOn="b", pipeline=[{"$limit": 1}])
    source.views.gone.drop()
    entries = list(oplog(source).find({"ts": {"$gt": start}, "ns": "views.system.views"}))
    assert oplog(source).count_documents({"ns": "views.$cmd", "o.create": "system.views"}) == 1
    target.views.command("create", "system.views")  # as Percona Backup does
    assert target.admin.command("applyOps", entries)["applied"] == 4
    views = target.views.list_collections(filter={"type": "view"})
    assert [(row["name"], row["options"]["viewOn"]) for row in views] == [("kept", "b")]


def test_a_transaction_is_one_entry(source: Client) -> None:
    things = source.whole.create_collection("things")
    start = newest(source)
    with source.start_session() as session, session.start_transaction():
        things.insert_one({"_id": 1}, session=session)
        things.update_one({"_id": 1}, {"$set": {"a": 1}}, session=session)
    (entry,) = oplog(source).find({"ts": {"$gt": start}, "o.applyOps": {"$exists": True}})
    assert (entry["op"], entry["ns"]) == ("c", "admin.$cmd")
    assert [one["op"] for one in entry["o"]["applyOps"]] == ["i", "u"]


@pytest.mark.long
def test_the_log_is_read_as_far_back_as_it_reaches(source: Client) -> None:
    things = source.far.things
    things.insert_one({"_id": "first"})
    for number in range(40):
        things.insert_one({"_id": number, "pad": "x" * 1_000_000})
    first = next(oplog(source).find({"ns": "far.things"}, {"o._id": 1}))
    assert first["o"] == {"_id": "first"}
    things.drop()


@pytest.mark.long
@pytest.mark.parametrize("direction", [1, -1])
def test_a_cursor_reads_past_the_end_of_a_slice(source: Client, direction: int) -> None:
    things, start = source.sliced[f"things{direction}"], newest(source)
    for number in range(600):
        things.insert_one({"_id": number})
    query = {"ts": {"$gt": start}, "ns": things.full_name}
    for batch_size in (0, 1, 1000):
        cursor = oplog(source).find(query, batch_size=batch_size).sort("$natural", direction)
        assert [entry["o"]["_id"] for entry in cursor] == list(range(600))[::direction]


@pytest.mark.long
def test_tailing_returns_each_entry_once(source: Client) -> None:
    things = source.tailed.things
    tail = (
        oplog(source)
        .find(
            {"ts": {"$gt": newest(source)}, "ns": "tailed.things"},
            cursor_type=CursorType.TAILABLE_AWAIT,
        )
        .max_await_time_ms(200)
    )
    seen: list[Any] = []
    for start in range(0, 50, 10):
        things.bulk_write([ReplaceOne({"_id": start + n}, {}, upsert=True) for n in range(10)])
        wait_until(lambda: seen.extend(tail) or len(seen) >= start + 10, "the entries")  # noqa: B023
    assert [entry["o"]["_id"] for entry in seen] == list(range(50))
    assert tail.alive


@pytest.mark.long
def test_an_idle_set_writes_no_op_entries(source: Client) -> None:
    start = newest(source)
    query = {"ts": {"$gt": start}, "op": "n", "o.msg": "periodic noop"}
    wait_until(lambda: oplog(source).find_one(query), "an entry")


# -- applying --------------------------------------------------------------------------------------


def change(db: Db, seed: int, count: int, *, renames: bool = False) -> None:
    """Run every kind of change that has an oplog entry."""
    chosen = random.Random(seed)
    things = db.things
    for number in range(count):
        key = chosen.randrange(40)
        match chosen.randrange(8):
            case 0:
                things.replace_one({"_id": key}, {"r": number}, upsert=True)
            case 1:
                things.delete_one({"_id": key})
            case 2:
                things.update_many({"_id": {"$gte": key, "$lt": 40}}, {"$inc": {"all": 1}})
            case 3:
                things.insert_many([{"_id": f"{seed}-{number}-{at}"} for at in range(3)])
            case 4:
                with db.client.start_session() as session:
                    session.with_transaction(
                        lambda one, number=number: (  # type: ignore[misc]
                            db.others.insert_one({"_id": f"{seed}-{number}"}, session=one),
                            things.update_one(
                                {"_id": "sum"}, {"$inc": {"n": 1}}, True, session=one
                            ),
                        )
                    )
            case 5 if number % 5 == 0:
                db[f"new-{seed}-{number}"].insert_one({"_id": 1})
                if renames:
                    db[f"new-{seed}-{number}"].rename(f"named-{seed}-{number}")
            case _:
                things.update_one({"_id": key}, {
                    "$set": {"in.n": number}, "$unset": {"r": 1},
                    "$push": {"list": {"$each": [number, {"x": number}], "$slice": -4}},
                }, upsert=True)  # fmt: skip


def contents(db: Db) -> dict[str, Any]:
    """Return all documents of a database, by collection."""
    return {
        name: list(db[name].find().sort("_id", 1)) for name in sorted(db.list_collection_names())
    }


def apply(entry: dict[str, Any], client: Client) -> None:
    """Apply an entry of the oplog as `mongorestore` does."""
    if entry["op"] == "n" or entry["ns"].startswith(("config.", "local.")):
        return
    names = ("op", "ns", "o", "o2")
    plain = {name: entry[name] for name in names if name in entry}
    if entry["ns"] == "admin.$cmd" and "applyOps" in entry["o"]:
        for one in entry["o"]["applyOps"]:
            apply(one, client)
    else:
        client.admin.command(SON(applyOps=[plain]))


@pytest.mark.long
def test_an_oplog_applied_elsewhere_makes_the_same_database(source: Client, target: Client) -> None:
    start = newest(source)
    db = source.replayed
    db.create_collection("things")
    db.create_collection("others")
    change(db, 1, 150, renames=True)
    db.command("collMod", "things", validationLevel="moderate")
    for entry in oplog(source).find({"ts": {"$gt": start}}):
        apply(entry, target)
    assert contents(target.replayed) == contents(db)


@pytest.mark.external
def test_a_dump_with_oplog_is_restored_as_of_its_end(
    source: Client, target: Client, tmp_path: Path
) -> None:
    dump, restore = tool("mongodump"), tool("mongorestore")
    db = source.dumped
    db.things.insert_many([{"_id": number, "pad": "x" * 2000} for number in range(2000)])
    db.others.insert_one({"_id": 0})
    writers = [threading.Thread(target=change, args=(db, seed, 150)) for seed in (1, 2)]
    for writer in writers:
        writer.start()
    directory = str(tmp_path / "dump")
    subprocess.run([dump, "--uri", uri(source), "--oplog", "--out", directory], check=True)
    for writer in writers:
        writer.join()
    end = newest_in(Path(directory) / "oplog.bson")
    subprocess.run(
        [restore, "--uri", uri(target), "--oplogReplay", "--drop", directory], check=True
    )
    for entry in oplog(source).find({"ts": {"$gt": end}}):  # written after the dump
        apply(entry, target)
    assert contents(target.dumped) == contents(db)


def large_transaction(db: Db) -> list[dict[str, Any]]:
    """Insert 20 MB in one transaction, and return the oplog's entries since the collection's."""
    start = newest(db.client)
    db.create_collection("c")
    with db.client.start_session() as session, session.start_transaction():
        db.c.insert_many([{"_id": n, "pad": "x" * 2_000_000} for n in range(10)], session=session)
    return list(oplog(db.client).find({"ts": {"$gt": start}, "op": "c"}))


@pytest.mark.long
def test_a_large_transaction_has_linked_entries(source: Client) -> None:
    *_, first, last = large_transaction(source.linked)
    assert [len(entry["o"].pop("applyOps")) for entry in (first, last)] == [8, 2]
    assert (first["o"], last["o"]) == ({"partialTxn": True}, {"count": 10})
    assert first["prevOpTime"] == {"ts": Timestamp(0, 0), "t": -1}
    assert last["prevOpTime"] == {"ts": first["ts"], "t": first["t"]}


@pytest.mark.external
def test_a_large_transaction_is_restored(source: Client, target: Client, tmp_path: Path) -> None:
    restore = [tool("mongorestore"), "--uri", uri(target), "--oplogReplay", str(tmp_path)]
    (tmp_path / "oplog.bson").write_bytes(b"".join(map(encode, large_transaction(source.large))))
    subprocess.run(restore, check=True)
    assert target.large.c.distinct("_id") == list(range(10))


def newest_in(path: Path) -> Timestamp:
    from bson import decode_all

    found: Timestamp = decode_all(path.read_bytes())[-1]["ts"]
    return found


REFUSED: list[tuple[Any, int]] = [
    ([{"op": "i", "ns": "no.such", "o": {"_id": 1}}], 26),
    ([{"op": "x", "ns": "a.b", "o": {"_id": 1}}], 2),
    ([{"op": "i", "o": {"_id": 1}}], 20),
    ([{"op": "i", "ns": "a.b"}], 40414),
    ([{"op": "i", "ns": "a.b", "o": {}, "nonsense": 1}], 40415),
    ([{"op": "c", "ns": "a.$cmd", "o": {"nonsense": 1}}], 2),
    ([{"op": "c", "ns": "a.$cmd", "o": {"createIndexes": "b"}}], 115),
    (["nonsense"], 14),
    (5, 14),
]


@pytest.mark.parametrize(("operations", "code"), REFUSED)
def test_operations_that_are_refused(target: Client, operations: Any, code: int) -> None:
    with pytest.raises(OperationFailure) as caught:
        target.admin.command(SON(applyOps=operations))
    assert caught.value.code == code
