"""How `psdb undo` judges later writes, and how it lists and reverses a range of writes."""

import re
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import gridfs
import pytest
from pymongo import UpdateOne
from pymongo.errors import NotPrimaryError

from psdb.recovery.undo import procedure as command
from psdb.recovery.undo import writer
from psdb.terminal import progress
from support.backup_kit import psdb as tool
from support.slices import long
from support.undo_kit import deployed, moment, move_primary, spread, stored
from support.waiting import wait_until


@pytest.fixture(scope="module", params=["one process", long("two shards")])
def site(request, tmp_path_factory):
    flags = "--setParameter", "ttlMonitorSleepSecs=1"
    with deployed(tmp_path_factory.mktemp("undo") / "data", request.param, *flags) as deployment:
        yield deployment


@pytest.fixture
def db(site):
    return site.new_database()


@pytest.fixture
def _two_shards(site):
    if site.topology != "two shards":
        pytest.skip("it needs two shards")


def test_a_value_that_has_changed_back_is_a_conflict(site, db):
    db.o.insert_many({"_id": n, "credits": 0} for n in range(4))
    db.o.update_many({}, {"$inc": {"credits": 1}})
    name = site.last(db)
    db.o.update_one({"_id": 0}, {"$inc": {"credits": -1}})
    for step in (1, -1):
        db.o.update_one({"_id": 1}, {"$inc": {"credits": step}})
    db.o.replace_one({"_id": 2}, {"credits": 1, "paid": True})
    site.undone_but("2 documents left alone (changed since)", name)
    assert [one["credits"] for one in db.o.find()] == [0, 1, 0, 0]
    db.o.update_one({"_id": 3}, {"$inc": {"credits": 1}})
    site.undone_but("3 documents left alone (changed since)", name)
    assert db.o.find_one(3)["credits"] == 1


def test_a_write_before_the_confirmation_is_seen(site, db, monkeypatch):
    db.o.insert_many({"_id": n} for n in range(3))
    db.o.delete_many({})

    def confirm():
        db.o.insert_one({"_id": 1})
        db.o.delete_one({"_id": 1})
        return True

    def confirm_after_a_rename():
        db.o.delete_one({"_id": 2})
        db.o.rename("p")
        return True

    arguments = "undo", site.last(db), f"--dbpath={site.path}", f"--out={site.out}"
    for answer, name, expected in ((confirm, "o", [0, 2]), (confirm_after_a_rename, "p", [0])):
        monkeypatch.setattr(command, "_is_confirmed", answer)
        assert (tool(*arguments)[0], sorted(db[name].distinct("_id"))) == (1, expected)
    assert db.list_collection_names() == ["p"]


@pytest.mark.long
def test_a_result_with_later_writes_must_pass_the_validator(site, db):
    db.create_collection("o", validator={"$expr": {"$lte": ["$used", "$quota"]}})
    documents = [{"_id": n, "used": 99 * (n == 2), "quota": 10} for n in range(3)]
    db.o.insert_many(documents, bypass_document_validation=True)
    db.o.update_many({}, {"$set": {"quota": 1000}})
    name = site.last(db)
    db.o.update_one({"_id": 0}, {"$set": {"used": 500}})
    db.o.update_one({"_id": 1}, {"$set": {"used": 5}})
    site.undone_but("1 document left alone (the result would fail the validator)", name)
    assert [(one["used"], one["quota"]) for one in db.o.find()] == [(500, 1000), (5, 10), (99, 10)]


@pytest.mark.long
def test_the_preview_names_the_field_to_ignore(site, db):
    db.o.insert_many({"_id": n, "billing": {"plan": "basic"}, "updatedAt": 0} for n in range(3))
    db.o.update_many({}, {"$set": {"billing.plan": "gold", "updatedAt": 1}})
    (row,) = site.rows(db)
    assert row[-1] == "billing.plan,updatedAt"
    db.o.update_many({}, {"$set": {"billing.lastPaid": 2, "updatedAt": 2}})
    said = site.undone_but("updatedAt has changed since in 3 documents", row[0])
    site.undone(row[0], re.search(r"--ignoreField=\S+", said)[0])
    assert db.o.find_one() == {
        "_id": 0,
        "billing": {"plan": "basic", "lastPaid": 2},
        "updatedAt": 2,
    }


@pytest.mark.long
def test_the_preview_suggests_no_flag_that_would_keep_the_mistake_or_lose_a_write(site, db):
    db.o.insert_many({"_id": n, "billing": {"plan": "basic"}} for n in range(2))
    selection = f"--since={moment()}", f"--namespace={db.name}"
    db.o.update_many({}, {"$set": {"billing.plan": "gold"}})
    db.o.insert_one({"_id": 2, "v": 0})
    until = f"--until={moment()}"
    db.o.update_one({"_id": 1}, {"$set": {"billing.plan": "trial"}})
    db.o.update_one({"_id": 2}, {"$set": {"paid": True}})
    assert "--ignoreField" not in site.undone_but("2 documents left alone", *selection, until)


@pytest.mark.long
def test_an_ignored_field_stays_in_its_object_or_array(site, db):
    db.o.insert_many([{"_id": 0}, {"_id": 1, "meta": 5}, {"_id": 2, "meta": [{"at": 0}]}])
    values = {"by": 1, "at": 1}, {"at": 1}, [{"at": 1}]
    db.o.bulk_write([UpdateOne({"_id": n}, {"$set": {"meta": values[n]}}) for n in range(3)])
    site.undone_but("2 documents left alone (an ignored", site.last(db), "--ignoreField=meta.at")
    assert [one["meta"] for one in db.o.find()] == [{"at": 1}, *values[1:]]


@pytest.mark.long
def test_a_loop_has_one_row_and_one_undo(site, db):
    db.o.insert_many({"_id": n, "k": n, "v": 0} for n in range(30))
    if site.topology == "two shards":
        spread(db.o, "k", 15)
    before = sorted(stored(db.o))
    for n in range(30):
        db.o.update_one({"_id": n}, {"$inc": {"v": 1}})
    for n in range(10):
        db.o.delete_one({"k": n})
    updates, deletes = site.rows(db)
    assert (updates[5:], deletes[5:7]) == (["update", "30", db.o.full_name, "v"], ["delete", "10"])
    db.o.insert_one({"_id": "new"})
    selection = *updates[:2], f"--namespace={db.name}"
    said = site.undone(*selection)
    assert all(f"{text}\n" in said for text in ("put back", "reverted", "1 document removed"))
    assert sorted(stored(db.o)) == before
    db.o.insert_one({"_id": "later"})
    assert "Nothing to do" in site.undone(*selection, *re.search(r"--until \S+", said)[0].split())
    site.undone_but("has no such write", *updates[:2], "--namespace=misspelled")


@pytest.mark.long
def test_the_deletions_of_a_ttl_index_are_listed_and_return(site, db):
    db.o.insert_many({"_id": n, "at": datetime.now(UTC) - timedelta(days=1)} for n in range(25))
    before = stored(db.o)
    db.o.create_index("at", expireAfterSeconds=1)
    wait_until(lambda: not stored(db.o), "the documents expire")
    (row,) = site.rows(db, "--operation=delete")
    assert row[5:7] == ["ttl", "25"]
    selection = *row[:4], f"--namespace={row[7]}", "--operation=ttl"
    site.undone_but("a TTL index would delete", *selection)
    db.o.drop_index("at_1")
    site.undone(*selection)
    assert sorted(stored(db.o)) == sorted(before)


@pytest.mark.long
def test_a_range_reverses_a_transaction_only_as_a_whole(site, db):
    for name in "ab":
        db[name].insert_many({"_id": n, "v": 0} for n in range(2))
    since = f"--since={moment()}"
    for n in range(2):
        with site.client.start_session() as session, session.start_transaction():
            for name in "ab":
                db[name].update_one({"_id": n}, {"$inc": {"v": 1}}, session=session)
    until = f"--until={moment()}"
    site.undone_but("2 documents left alone (its transaction", since, f"--namespace={db.name}.a")
    db.b.update_one({"_id": 1}, {"$inc": {"v": 1}})
    site.undone_but("cannot be reversed as a whole", since, until, f"--namespace={db.name}")
    assert [one["v"] for name in "ab" for one in db[name].find()] == [0, 1, 0, 2]


@pytest.mark.long
def test_a_range_does_not_pass_over_a_drop(site, db):
    db.lost.insert_one({})
    selection = f"--since={moment()}", f"--namespace={db.name}"
    db.o.insert_one({})
    db.lost.drop()
    name, until = site.last(db), f"--until={moment()}"
    site.undone_but("undo it by its name", *selection)
    site.undone(name)
    site.undone(*selection, until)
    assert (stored(db.o), len(stored(db.lost))) == ([], 1)


@pytest.mark.long
@pytest.mark.parametrize("to_database", [False, True])
def test_a_range_does_not_pass_over_a_rename(site, db, to_database):
    def rename(old, new):
        site.client.admin.command("renameCollection", old.full_name, to=new.full_name)

    old = site.new_database().old if to_database else db.old
    db.o.insert_one({"_id": 1})
    if site.topology == "two shards":
        primary = site.client.config.databases.find_one(db.name)["primary"]
        site.client.admin.command("enableSharding", old.database.name, primaryShard=primary)
    since = moment()
    rename(db.o, old)
    db.o.insert_one({"_id": 2})
    selection = f"--since={since}", f"--until={moment()}", f"--namespace={db.name}.o"
    site.undone_but(f"{old.full_name} was {db.name}.o", *selection)
    db.o.rename("emptied")
    rename(old, db.o)
    site.undone(*selection)
    assert list(db.o.find()) == [{"_id": 1}]


@pytest.mark.long
def test_a_range_does_not_pass_over_the_result_of_out(site, db):
    db.o.insert_one({})
    since = moment()
    db.o.aggregate([{"$out": "copy"}])
    db.o.delete_one({})
    selection = f"--since={since}", f"--until={moment()}", f"--namespace={db.name}"
    site.undone_but(f"{db.name}.copy is the result of a $out", *selection)
    db["copy"].drop()
    site.undone(*selection)


@pytest.mark.long
def test_a_range_refuses_a_misspelled_namespace(site, db):
    db.unwritten.insert_one({})
    selection = f"--since={moment()}", f"--namespace={db.name}.o"
    db.o.insert_one({})
    site.undone_but(f"collection {db.name}.typo;", *selection, f"--namespace={db.name}.typo")
    assert len(stored(db.o)) == 1
    site.undone(*selection, f"--namespace={db.name}.unwritten")


@pytest.mark.long
def test_a_later_write_conflicts_under_the_collation(site, db):
    db.create_collection("o", collation={"locale": "en", "strength": 2})
    db.o.insert_many({"_id": name} for name in ("ann", "bob", "eve"))
    site.client.admin.command("fsync")
    since = moment()
    db.o.delete_many({})
    db.o.insert_one({"_id": "Eve"})
    selection = f"--since={since}", f"--until={moment()}", f"--namespace={db.name}"
    db.o.insert_one({"_id": "Ann"})
    db.o.delete_one({"_id": "ann"})
    for _ in range(2):
        site.undone_but("1 document left alone (an equal _id", *selection)
        assert sorted(one["_id"] for one in db.o.find()) == ["bob", "eve"]


@pytest.mark.long
def test_a_mistake_can_be_undone_again_after_its_undo_was_undone(site, db):
    db.o.insert_many({"_id": n, "v": 0} for n in range(3))
    for field, mistake in (("w", {"$set": {"v": 1}}), ("x", {"$unset": {"v": 1}})):
        db.o.update_many({}, mistake)
        name = site.last(db)
        site.undone(name)
        site.undone(site.last(db))
        db.o.update_one({"_id": 1}, {"$set": {field: 1}})
        site.undone(name)
        assert db.o.distinct("v") == [0]
    site.undone(site.last(db))
    for value in ({"$set": {"v": 5}}, {"$unset": {"v": 1}}):
        db.o.update_one({"_id": 1}, value)
    site.undone_but("1 document left alone (changed since)", name)
    assert list(db.o.find({"_id": 1})) == [{"_id": 1, "w": 1, "x": 1}]


@pytest.mark.long
def test_writes_that_cancel_conflict_again_after_their_undo_was_undone(site, db):
    db.o.insert_one({"_id": 0, "v": 0})
    db.o.update_many({}, {"$set": {"v": 1}})
    name, since = site.last(db), moment()
    for value in (2, 1):
        db.o.update_one({}, {"$set": {"v": value, "paid": True}})
    site.undone(f"--since={since}", f"--namespace={db.name}")
    site.undone(site.last(db))
    site.undone_but("1 document left alone (changed since)", name)
    assert db.o.find_one() == {"_id": 0, "v": 1, "paid": True}


@pytest.mark.long
def test_a_later_write_is_followed_through_a_rebuilding_and_a_rename(site, db):
    other = site.new_database()
    for one in (db, other):
        site.client.admin.command("enableSharding", one.name, primaryShard="shard0")
    db.o.insert_many({"_id": n, "v": 0} for n in range(2))
    db.o.update_many({}, {"$set": {"v": 1}})
    name = site.last(db)
    db.o.drop()
    site.undone(site.last(db))
    site.client.admin.command("renameCollection", db.o.full_name, to=other.p.full_name)
    for value in (2, 1):
        other.p.update_one({"_id": 1}, {"$set": {"v": value}})
    site.undone_but("1 document left alone (changed since)", name)
    assert [one["v"] for one in other.p.find()] == [0, 1]


@pytest.mark.usefixtures("_two_shards")
def test_a_later_write_is_followed_through_a_resharding(site, db):
    db.o.insert_many({"_id": n, "k": n, "j": n, "v": 0} for n in range(20))
    spread(db.o, "k", 10)
    db.o.update_many({}, {"$inc": {"v": 1, "j": 100}})
    name = site.last(db)
    site.client.admin.command("reshardCollection", db.o.full_name, key={"j": "hashed"})
    for value in (2, 1):
        db.o.update_one({"_id": 1}, {"$set": {"v": value}})
    site.undone_but("19 documents reverted", name)
    assert [(one["_id"], one["j"]) for one in db.o.find({"v": 1})] == [(1, 101)]
    assert "19 documents already as before" in site.undo(name)[1]


@pytest.mark.usefixtures("_two_shards")
def test_a_drop_does_not_return_the_documents_of_an_earlier_stay(site, db):
    db.o.insert_many({"_id": n} for n in range(20))
    move_primary(db)
    db.o.delete_many({"_id": {"$lt": 10}})
    move_primary(db)
    db.o.drop()
    site.undone(site.last(db))
    assert db.o.distinct("_id") == list(range(10, 20))


@pytest.mark.long
def test_a_bucket_returns_under_names_that_gridfs_can_open(site, db):
    old = gridfs.GridFS(db).put(b"old")
    site.client.drop_database(db)
    name = site.last(db)
    gridfs.GridFS(db).put(b"new")
    site.undone_but("fs_restored.files", name)
    assert gridfs.GridFS(db, "fs_restored").get(old).read() == b"old"


@pytest.mark.long
def test_repeated_single_writes_are_all_marked(site, db, monkeypatch):
    db.o.insert_many({"_id": n} for n in range(20))
    db.o.delete_many({})
    monkeypatch.setattr(writer, "batches", lambda changes: ([one] for one in changes))
    site.undone(name := site.last(db))
    assert "20 documents already as before" in site.undone(name)


def test_nothing_changes_unless_the_report_can_be_written(site, db, tmp_path):
    db.o.insert_one({})
    db.o.delete_many({})
    (tmp_path / "file").touch()
    site.undone_but("give a writable --out", site.last(db), f"--out={tmp_path / 'file' / 'out'}")
    assert stored(db.o) == []


def test_the_first_estimate_follows_from_a_whole_batch(site, db, monkeypatch):
    db.o.insert_many({"_id": n} for n in range(30))
    db.o.delete_many({})
    seconds, write, batches = [0], writer.write, writer.batches

    def write_slowly(*arguments):
        seconds[0] = 20  # only the first one, since the next overlaps with the report
        return write(*arguments)

    def in_three_batches(changes):
        return (some[n : n + 10] for some in batches(changes) for n in range(0, 30, 10))

    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: seconds[0]))
    monkeypatch.setattr(writer, "batches", in_three_batches)
    monkeypatch.setattr(writer, "write", write_slowly)
    assert re.findall(r"(\S+) left", site.undone(site.last(db))) == ["00:40"]


def test_a_stepdown_asks_for_a_repetition(site, db, monkeypatch):
    db.o.insert_one({})
    db.o.delete_many({})

    def refuse(*_):
        raise NotPrimaryError("not primary")

    monkeypatch.setattr(writer, "write", refuse)
    site.undone_but("repeat the command to finish", site.last(db))
