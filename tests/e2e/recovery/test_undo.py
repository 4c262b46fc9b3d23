"""`psdb undo` on running deployments: what returns, what is reported, and what is refused."""

import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from bson import Decimal128, Int64, Timestamp, json_util
from pymongo import InsertOne, MongoClient, UpdateOne
from pymongo.errors import OperationFailure

from psdb.recovery.undo import definitions, rebuilding, writer
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.encoding.bson_codec import encode
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.slices import long
from support.undo_kit import deployed, insert_exactly, interrupt, moment, move, spread, stored
from support.waiting import wait_until

ODD = (
    {"_id": 1, "empty": Timestamp(0, 0), "long": Int64(1), "nan": float("nan"), "zero": -0.0},
    {"_id": 2, "a.b": 1, "$c": {"$oid": "no"}, "price": Decimal128("1.50")},
    {"_id": {"x": 1.0}, "n": 1, RepeatedName("n"): 2},
)


@pytest.fixture(
    scope="module",
    params=["one process", *map(long, ("psdb.open", "standalone", "replica set", "two shards"))],
)
def site(request, tmp_path_factory):
    with deployed(tmp_path_factory.mktemp("undo") / "data", request.param) as deployment:
        yield deployment


@pytest.fixture
def db(site):
    return site.new_database()


@pytest.fixture
def transactions(site):
    if site.topology == "standalone":
        pytest.skip("a standalone server has no transactions")

    def run(work):
        with site.client.start_session() as session:
            session.with_transaction(work)

    return run


def run_printed(client, said):
    """Run the commands that the result of an undo recommends."""
    result = said.partition("Result:")[2]
    for name, command in re.findall(r'SiblingDB\("(.+?)"\).*deserialize\((.*)\)\)', result):
        client[name].command(json_util.loads(command))


def test_deleted_documents_return_bit_for_bit_despite_a_validator(site, db):
    insert_exactly(db.o, *ODD)
    db.o.update_one({"_id": 1}, {"$set": {"late": [1, {"x": 2}]}})
    before = stored(db.o)
    db.o.delete_many({})
    db.command("collMod", "o", validator={"never": {"$exists": True}})
    name = site.last(db)
    assert "3 documents put back" in site.undone(name)
    assert stored(db.o) == before
    assert "Nothing to do" in site.undone(name)


def test_replaced_documents_return_bit_for_bit(site, db):
    insert_exactly(db.o, *ODD)
    before = stored(db.o)
    db.o.update_many({}, [{"$replaceWith": {"_id": "$_id", "wiped": True}}])
    site.undone(site.last(db))
    assert stored(db.o) == before


def test_later_writes_stay_and_conflicts_can_be_imported(site, db):
    db.o.insert_many({"_id": n, "a": n, "gone": 1, "b": n} for n in range(5))
    db.o.update_many({}, {"$set": {"a": -1, "new": 1}, "$unset": {"gone": 1}})
    name = site.last(db)
    db.o.update_one({"_id": 1}, {"$set": {"b": "later"}})
    db.o.update_one({"_id": 2}, {"$set": {"a": -1.0}})
    db.o.update_one({"_id": 3}, {"$set": {"a": 3}})
    db.o.delete_one({"_id": 4})
    code, said = site.undo(name)
    assert [list(one.items())[1:] for one in db.o.find()] == [
        [("a", 0), ("gone", 1), ("b", 0)],
        [("a", 1), ("gone", 1), ("b", "later")],
        [("a", -1.0), ("b", 2), ("new", 1)],
        [("a", 3), ("b", 3), ("new", 1)],
    ]
    assert code == 1
    assert "2 documents left alone (changed since)" in said
    good(*shlex.split(said.splitlines()[-1])[1:])
    assert list(db.o_earlier.find().sort("_id")) == [
        {"_id": n, "a": n, "gone": 1, "b": n} for n in (2, 3, 4)
    ]


def test_the_write_checks_the_conditions_itself(site, db, monkeypatch):
    db.create_collection("o", collation={"locale": "en", "strength": 1})
    db.o.insert_many({"_id": n, "a": "old", "b": 0} for n in range(5))
    db.o.update_many({}, {"$set": {"a": "new"}})
    name, write = site.rows(db)[0][0], writer.write

    def write_after_another_client(*arguments):
        db.o.update_one({"_id": 1}, {"$inc": {"b": 1}})
        db.o.update_one({"_id": 2}, {"$set": {"a": "NEW"}})
        db.o.delete_one({"_id": 3})
        return write(*arguments)

    monkeypatch.setattr(writer, "write", write_after_another_client)
    assert site.undo(name)[0] == 1
    assert [one["a"] for one in db.o.find()] == ["old", "old", "NEW", "old"]
    assert db.o.find_one(1)["b"] == 2
    assert sorted(one["_id"] for one in site.reported(name)) == [2, 3]


@pytest.mark.parametrize(
    ("mistaken", "later"),
    [(1.0, Int64(1)), long([0.0], [-0.0]), long({"x": Decimal128("1.0")}, {"x": Decimal128("1")})],
)
def test_the_write_distinguishes_equal_numbers(site, db, monkeypatch, mistaken, later):
    db.o.insert_many({"_id": name, "a": "old", "b": mistaken} for name in "ab")
    db.o.update_many({}, {"$set": {"a": mistaken}})
    name, write = site.last(db), writer.write

    def write_after_another_client(*arguments):
        monkeypatch.undo()
        for field in "ab":
            db.o.update_one({"_id": field}, {"$set": {field: later}})
        return write(*arguments)

    monkeypatch.setattr(writer, "write", write_after_another_client)
    assert site.undo(name)[0] == 1
    expected = {"_id": "a", "a": later, "b": mistaken}, {"_id": "b", "a": "old", "b": later}
    assert stored(db.o) == list(map(encode, expected))


@pytest.mark.long
def test_a_command_that_is_still_running_is_not_reported_as_undone(site, db, monkeypatch):
    if site.topology in ("psdb.open", "standalone"):
        pytest.skip("it needs a client with unused sessions, and retryable writes")
    db.o.insert_many({"_id": n, "v": 0} for n in range(4))
    before, write = stored(db.o), writer.write
    statements = [{"q": {"_id": n}, "u": {"$inc": {"v": 1}}} for n in range(4)]
    with MongoClient(site.uri) as client, client.start_session() as session:
        # The entries of a retryable write belong together, also if they come from two attempts.
        def attempt(count):
            options = {"txnNumber": Int64(1), "session": session}
            client[db.name].command("update", "o", updates=statements[:count], **options)

        def write_after_its_end(*arguments):
            monkeypatch.undo()
            attempt(4)
            return write(*arguments)

        attempt(2)
        monkeypatch.setattr(writer, "write", write_after_its_end)
        code, said = site.undo(name := site.last(db))
    assert (code, "still running" in said) == (1, True), said
    site.undone(name)
    assert stored(db.o) == before


def test_inserted_documents_are_removed_if_unchanged(site, db):
    db.o.insert_one({"_id": 0, "v": 0})
    db.source.insert_many({"_id": n, "v": 1} for n in range(3))
    db.source.aggregate([{"$merge": "o"}])
    name = site.last(db)
    db.o.update_one({"_id": 2}, {"$set": {"v": 2}})
    assert site.undo(name)[0] == 1
    assert list(db.o.find()) == [{"_id": 0, "v": 0}, {"_id": 2, "v": 2}]


def test_unique_keys_are_released_newest_first(site, db):
    db.o.create_index("u", unique=True)
    db.o.insert_many({"_id": n, "u": n} for n in range(30))
    before = stored(db.o)
    db.o.update_many({}, {"$inc": {"u": -1}})
    site.undone(site.last(db))
    assert stored(db.o) == before
    db.o.delete_many({"u": {"$lt": 2}})
    db.o.insert_one({"_id": "new", "u": 0})
    code, said = site.undo(name := site.last(db))
    assert (code, site.reported(name)) == (1, [{"_id": 0, "u": 0}])
    assert "a unique key is in use" in said
    assert db.o.count_documents({}) == 30


@pytest.mark.parametrize("in_transaction", [False, True])
def test_swapped_unique_keys(site, db, transactions, in_transaction):
    db.o.create_index("u", unique=True)
    db.o.insert_many({"_id": n, "u": n} for n in (1, 2))
    before = stored(db.o)
    swap = [UpdateOne({"_id": n}, {"$set": {"u": u}}) for n, u in ((1, 0), (2, 1), (1, 2))]
    if in_transaction:
        transactions(lambda session: db.o.bulk_write(swap, session=session))
    else:
        db.o.bulk_write(swap)
    assert "2 documents reverted" in site.undone(name := site.last(db))
    assert stored(db.o) == before
    assert "Nothing to do" in site.undone(name)


def test_a_transaction_is_reversed_wholly_or_not_at_all(site, db, transactions):
    db.a.insert_many({"_id": n, "v": 0} for n in range(2))
    db.b.create_index("u", unique=True)
    db.b.insert_one({"_id": 0, "u": 0})

    def mistake(session):
        db.b.delete_one({}, session=session)
        db.a.update_many({}, {"$inc": {"v": 1}}, session=session)
        db.c.insert_one({"_id": 0}, session=session)

    def state():
        return [stored(db[one]) for one in "abc"]

    before = state()
    transactions(mistake)
    name = site.last(db)
    for obstruct, collection in (
        (UpdateOne({"_id": 1}, {"$inc": {"v": 1}}), db.a),
        (InsertOne({"_id": 1, "u": 0}), db.b),
    ):
        since = moment()
        collection.bulk_write([obstruct])
        obstructed = state()
        assert (site.undo(name)[0], state(), len(site.reported(name))) == (1, obstructed, 3)
        site.undone(f"--since={since}", f"--namespace={db.name}")
    site.undone(name)
    assert state() == before


@pytest.mark.long
@pytest.mark.parametrize("topology", ["one process", "replica set", "two shards"])
def test_documents_near_the_size_limit(tmp_path, topology):
    # In the shared deployment, every later test would read these entries several times.
    with deployed(tmp_path / "data", topology) as site:
        db = site.client.shop
        db.o.insert_one({"_id": 1, "large": "a" * 9_000_000, "v": 0})
        before = stored(db.o)
        for change in ({"v": 1}, {"large": "b" * 9_000_000}):
            db.o.update_one({}, {"$set": change})
            site.undone(site.last(db))
            assert stored(db.o) == before


def test_a_dropped_collection_returns_with_its_definition(site, db):
    db.create_collection("o", collation={"locale": "de"}, validator={"v": {"$gt": 0}})
    db.o.insert_many(
        ({"_id": n, "v": n, "u": n} for n in range(5)), bypass_document_validation=True
    )
    db.o.create_index("u", unique=True, collation={"locale": "simple"})
    db.o.create_index("obsolete")
    db.o.drop_index("obsolete_1")
    db.command("collMod", "o", index={"name": "u_1", "hidden": True})
    db.o.create_search_index({"name": "text", "definition": {"mappings": {"dynamic": True}}})
    db.o.delete_one({"_id": 3})
    db.o.create_index("at", expireAfterSeconds=60)
    before = stored(db.o), db.o.options(), db.o.index_information()
    db.o.drop()
    run_printed(site.client, site.undone_but("expiry stays off", name := site.last(db)))
    assert (stored(db.o), db.o.options(), db.o.index_information()) == before
    assert [row["name"] for row in db.o.list_search_indexes()] == ["text"]
    assert "Nothing to do" in site.undone(name)
    db.o.delete_one({"_id": 0})
    site.undone_but("1 document left alone (deleted since)", name)
    assert (db.list_collection_names(), len(stored(db.o))) == (["o"], 3)
    db.o.drop()
    site.undone_but("dropped again", name)
    assert db.list_collection_names() == []


def test_a_dropped_database_returns_beside_a_new_collection(site, db):
    now = datetime.now(UTC)
    db.plain.insert_one({"_id": 1})
    db.create_collection("empty")
    db.create_collection("view", viewOn="plain", pipeline=[{"$match": {}}])
    db.create_collection("capped", capped=True, size=100_000, max=5)
    db.capped.insert_many({"_id": -n} for n in range(8))
    db.command("collMod", "capped", cappedMax=2)
    db.create_collection("series", timeseries={"timeField": "t"}, expireAfterSeconds=10_000)
    db.series.insert_many({"_id": 1, "t": now, "v": n} for n in range(3))
    db["system.js"].insert_one({"_id": "f", "value": 1})
    names = ("empty", "view", "capped", "series", "system.js")
    before, limits = [stored(db[one]) for one in names], db.capped.options()
    site.client.drop_database(db)
    db.plain.insert_one({"_id": 2})
    site.undone_but(f"has returned as {db.name}.plain_restored", name := site.last(db))
    assert (list(db.plain.find()), list(db.plain_restored.find())) == ([{"_id": 2}], [{"_id": 1}])
    assert [stored(db[one]) for one in names if one != "view"] == before[:1] + before[2:]
    assert (db.capped.options(), db.view.options()["viewOn"]) == (limits, "plain")
    assert "expireAfterSeconds" not in db.series.options()
    listed = sorted(db.list_collection_names())
    db["system.js"].delete_one({})
    db.view.drop()
    listed.remove("view")
    site.undone_but("deleted since", name)
    assert (sorted(db.list_collection_names()), stored(db["system.js"])) == (listed, [])


@pytest.mark.parametrize("is_repeated", [False, True])
def test_what_has_failed_is_printed_and_returns_later(site, db, monkeypatch, is_repeated):
    db.o.insert_one({"k": 1})
    db.o.create_index("k")
    if is_sharded := site.topology == "two shards":
        site.client.admin.command("shardCollection", db.o.full_name, key={"k": 1})
    db.o.drop()
    db.o.insert_one({})  # as a running application does
    run = definitions.run_command

    def refuse_some(client, name, command):
        if next(iter(command)) in ("createIndexes", "shardCollection"):
            raise OperationFailure("refused")
        run(client, name, command)

    for module in (definitions, rebuilding):
        monkeypatch.setattr(module, "run_command", refuse_some)
    code, said = site.undo(name := site.last(db))
    monkeypatch.undo()
    site.undo(name) if is_repeated else run_printed(site.client, said)
    assert (code, list(db.o.index_information())) == (1, ["_id_"])
    assert "k_1" in db.o_restored.index_information()
    if is_sharded:
        assert site.client.config.collections.find_one(db.o_restored.full_name)["key"] == {"k": 1}


@pytest.mark.parametrize("how", ["$out", "rename", "rename from another database"])
def test_a_replaced_collection_returns_under_another_name(site, db, how):
    db.o.insert_many({"_id": n} for n in range(3))
    other = site.new_database() if "another" in how else db
    if other is not db and site.topology == "two shards":
        primary = site.client.config.databases.find_one(db.name)["primary"]
        site.client.admin.command("enableSharding", other.name, primaryShard=primary)
    other.new.insert_one({"_id": "new"})
    if how == "$out":
        db.new.aggregate([{"$out": "o"}])
    else:
        rename = {"to": f"{db.name}.o", "dropTarget": True}
        site.client.admin.command("renameCollection", f"{other.name}.new", **rename)
    assert len(site.rows(db)) == 1
    site.undone_but("not under its own name", name := site.last(db))
    assert (len(stored(db.o)), len(stored(db.o_restored))) == (1, 3)
    assert ("new" in other.list_collection_names()) == (how == "$out")
    db.o_restored.rename("o", dropTarget=True)
    site.undone(name)


def test_dropped_indexes_return_without_expiry_and_only_once(site, db):
    db.o.create_index("a", unique=True, sparse=True)
    db.o.create_index([("b", "text")])
    db.o.create_index("at", expireAfterSeconds=1, unique=True, sparse=True)
    before = db.o.index_information()
    db.o.drop_indexes()
    name = site.last(db)
    db.o.insert_many({"a": 1} for _ in range(2))
    said = site.undone_but("the index a_1 of", name)
    expiring = db.o.index_information()["at_1"]
    assert (expiring["unique"], "expireAfterSeconds" in expiring) == (True, False)
    db.o.delete_one({})
    run_printed(site.client, said)
    site.undone(name)
    assert db.o.index_information() == before
    db.o.drop_index("a_1")
    site.undone_but("dropped again since", name)
    assert "a_1" not in db.o.index_information()


def test_writes_follow_a_rename_and_an_undone_drop(site, db):
    db.o.insert_many({"_id": n} for n in range(3))
    db.o.delete_many({"_id": {"$gt": 0}})
    delete = site.last(db)
    db.o.rename("p")
    db.o.insert_one({"_id": "other"})
    db.p.drop()
    drop = site.last(db)
    code, said = site.undo(delete)
    assert (code, "undo that first" in said, db.list_collection_names()) == (1, True, ["o"])
    site.undone(drop)
    site.undone(delete)
    assert (len(stored(db.o)), len(stored(db.p))) == (1, 3)


def test_an_update_is_not_reversed_into_expiry(site, db):
    now = datetime.now(UTC)
    db.o.insert_many({"_id": n, "at": now + timedelta(days=n)} for n in (-1, 1))
    db.o.update_many({}, {"$set": {"at": now + timedelta(days=9)}})
    name = site.last(db)
    db.o.create_index("at", expireAfterSeconds=0)
    assert site.undo(name)[0] == 1
    assert [one["_id"] for one in db.o.find({"at": {"$gt": now + timedelta(days=8)}})] == [-1]


def test_expiry_is_judged_by_the_filter_of_a_partial_index(site, db):
    old = datetime.now(UTC) - timedelta(days=9)
    db.o.insert_many({"_id": n, "at": old, "is_trial": n % 2 == 1} for n in range(4))
    db.o.delete_many({"_id": {"$gte": 2}})
    db.o.update_many({}, {"$set": {"is_trial": False, "v": 1}})
    db.o.create_index("at", expireAfterSeconds=60, partialFilterExpression={"is_trial": True})
    for (name, *_), expiring in zip(site.rows(db), (3, 1), strict=True):
        assert site.undo(name)[0] == 1
        assert [one["_id"] for one in site.reported(name)] == [expiring]
    assert [one["_id"] for one in db.o.find({"is_trial": False})] == [0, 1, 2]


def test_special_collections_are_refused(site, db):
    db.create_collection("capped", capped=True, size=10_000)
    db.create_collection("series", timeseries={"timeField": "t", "metaField": "m"})
    for name, kind in (("capped", "capped"), ("series", "time series"), ("system.js", "system")):
        db[name].insert_one({"t": datetime.now(UTC), "m": 1})
        db[name].delete_many({"m": 1})
        code, said = site.undo(site.last(db))
        assert (code, f"writes to the {kind}" in said, stored(db[name])) == (1, True, [])


@pytest.mark.parametrize(
    ("mistake", "module", "function", "calls"),
    [
        ("delete", writer, "write", 1),
        ("drop", writer, "write", 1),
        *(long("drop", rebuilding, "run_command", calls) for calls in (1, 2, 3)),
    ],
)
def test_the_same_command_finishes_an_interrupted_undo(
    site, db, monkeypatch, mistake, module, function, calls
):
    db.o.insert_many({"_id": n} for n in range(1500))
    db.o.create_index("v")
    before = stored(db.o), db.o.index_information()
    db.o.drop() if mistake == "drop" else db.o.delete_many({})
    name = site.last(db)
    interrupt(monkeypatch, module, function, calls)
    assert site.undo(name)[0] == 130
    site.undone(name)
    assert (stored(db.o), db.o.index_information()) == before
    assert db.list_collection_names() == ["o"]


def test_the_preview_changes_nothing_and_times_serve_as_names(site, db):
    db.o.insert_many({"_id": n, "text": "\x1b[2J\x9b"} for n in range(9))
    db.o.update_one({}, {"$set": {"v": 1}})
    later = datetime.now(UTC) + timedelta(milliseconds=2)
    wait_until(lambda: datetime.now(UTC) > later, "the delete gets a wall time of its own")
    db.o.delete_many({})
    assert [row[2:4] for row in site.rows(db)] == [["delete", "9"]]
    assert [row[2] for row in site.rows(db, "--minDocuments", "1")] == ["update", "delete"]
    journal = good("journal", str(site.path), "--namespace", db.name)
    for time in journal.splitlines()[1].split()[:2]:
        code, said = tool("undo", time, "--dbpath", str(site.path))
        assert (code, "add --yes" in said, stored(db.o)) == (1, True, [])
        assert ("9 documents put back" in said, said.count('{"_id":')) == (True, 3)
        assert said.replace("\n", "").isprintable()
    for wrong in ("yesterday", "1767225600:3", site.last(db)[:-6] + "000000"):
        code, said = site.undo(wrong)
        assert (code, "omit it to list them" in said) == (1, True)


@pytest.mark.long
class TestShards:
    @pytest.fixture(autouse=True)
    def _sharded(self, site, db):
        if site.topology != "two shards":
            pytest.skip("it needs two shards")
        db.o.insert_many({"_id": n, "k": n, "v": 0} for n in range(20))
        spread(db.o, "k", 10)

    def test_a_delete_between_migrations(self, site, db):
        db.o.update_many({}, {"$inc": {"v": 1}})
        before = sorted(stored(db.o))
        db.o.delete_many({"k": {"$gte": 5}})
        name = site.last(db)
        site.client.admin.command("split", db.o.full_name, middle={"k": 8})
        move(db.o, {"k": 8})
        since = moment()
        db.o.insert_one({"_id": 7, "k": 12})  # not on the shard to which 7 would return
        until = moment()
        assert site.undo(name)[0] == 1
        assert site.reported(name) == [{"_id": 7, "k": 7, "v": 1}]
        site.undone(f"--since={since}", f"--namespace={db.name}", f"--until={until}")
        site.undone(name)
        assert sorted(stored(db.o)) == before

    def test_a_drop_does_not_return_orphans(self, site, db):
        db.o.delete_one({"k": 15})
        db.o.update_many({}, {"$inc": {"v": 1}})
        before = sorted(stored(db.o))
        db.o.drop()
        site.undone(site.last(db))
        assert sorted(stored(db.o)) == before
        assert site.client.config.collections.find_one(db.o.full_name)["key"] == {"k": 1}

    def test_a_sharded_collection_that_a_rename_replaced(self, site, db):
        before = sorted(stored(db.o))
        db.new.insert_one({})
        db.new.rename("o", dropTarget=True)
        site.undone_but("not under its own name", site.last(db))
        assert sorted(stored(db.o_restored)) == before

    def test_dropped_time_series_and_hashed_collections(self, site, db):
        admin, now = site.client.admin, datetime.now(UTC)
        series = {"timeField": "t", "metaField": "m"}
        admin.command("shardCollection", db.series.full_name, key={"m": 1}, timeseries=series)
        admin.command("shardCollection", db.hashed.full_name, key={"m": "hashed"})
        for collection in (db.series, db.hashed):
            collection.insert_many({"t": now, "m": n} for n in range(20))
            before = sorted(stored(collection))
            collection.drop()
            site.undone(site.last(db))
            assert sorted(stored(collection)) == before

    def test_a_changed_shard_key(self, site, db):
        before = sorted(stored(db.o))
        for key in (2, 19):
            db.o.update_one({"k": 1}, {"$set": {"k": key}})
            site.undone(site.last(db))
            assert sorted(stored(db.o)) == before

    def test_one_id_on_two_shards(self, site, db):
        db.o.insert_one({"_id": 1, "k": 11, "v": 0})
        before = sorted(stored(db.o))
        db.o.update_many({}, {"$inc": {"v": 1}})
        site.undone(site.last(db))
        assert sorted(stored(db.o)) == before

    def test_a_delete_before_a_resharding_and_a_move(self, site, db):
        db.plain.insert_many({"_id": n} for n in range(3))
        before = sorted(stored(db.o)), stored(db.plain)
        db.o.delete_many({"k": {"$mod": [2, 0]}})
        db.plain.delete_many({})
        admin, primary = (
            site.client.admin,
            site.client.config.databases.find_one(db.name)["primary"],
        )
        admin.command("reshardCollection", db.o.full_name, key={"_id": "hashed"})
        admin.command("movePrimary", db.name, to="shard1" if primary == "shard0" else "shard0")
        for row in site.rows(db):
            site.undone(row[0])
        assert (sorted(stored(db.o)), stored(db.plain)) == before
        site.client.drop_database(db)
        site.undone(site.last(db))
        assert (sorted(stored(db.o)), stored(db.plain)) == before

    def test_one_shard_is_not_taken_for_the_cluster(self, site, db):
        db.o.delete_many({})
        code, said = tool("undo", site.last(db), f"--dbpath={site.path}/shard0-0", "--yes")
        assert (code, "belongs to a sharded cluster" in said) == (1, True), said
        flags = (f"--dbpath={site.path}/shard0-0", f"--uri={site.uri}", "--yes")
        code, said = tool("undo", site.last(db), *flags)
        assert (code, "only a part" in said, stored(db.o)) == (1, True, [])
        others = (f"--dbpath={site.path}/{name}-0" for name in ("config", "shard1"))
        good("undo", site.last(db), *flags, *others)
        assert len(stored(db.o)) == 20
