"""Differential tests: the fast path and batched writes behave like the general path."""

from __future__ import annotations

import itertools
import json
import random
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor

import bson
import pytest
from bson import Binary, Int64, Timestamp
from pymongo import InsertOne, MongoClient
from pymongo.errors import BulkWriteError
from pymongo.read_concern import ReadConcern

from psdb.testing import ReplicaSet, ShardedCluster
from psdb_server.dispatch.templates import LEARN_EVERY
from psdb_wire.frames import build_op_msg
from support.errors import code_of
from support.request_history import VALUES, history
from support.servers import RawClient, Server
from support.slices import sample
from support.waiting import wait_until


@pytest.fixture(scope="module", params=sample(["one process", "replica set"]))
def client(request, tmp_path_factory):
    flags = ("--setParameter", "enableTestCommands=1")
    with (
        (
            ReplicaSet(1)
            if request.param == "replica set"
            else Server.up(tmp_path_factory.mktemp("express") / "data", *flags)
        ) as server,
        MongoClient(server.uri) as made,
    ):
        yield made


def express_count(client):
    return client.admin.command("serverStatus")["load"]["expressRequests"]


@pytest.mark.long
def test_same_replies_and_effects_as_the_general_path(client):
    before = express_count(client)
    on_general_path = history(client, {"$queryOptions": {}})
    assert express_count(client) == before
    assert history(client, {}) == on_general_path
    assert express_count(client) > before + 100


@pytest.mark.long
def test_small_batches_of_inserts_match_the_general_path(client):
    def insertions(extra):
        client.drop_database("small")
        things, raw, seen = client.small.c, RawClient(client.address), []
        things.create_index("u", unique=True, sparse=True)
        session, rng = {"id": Binary.from_uuid(uuid.uuid4())}, random.Random(3)
        before = client.admin.command("serverStatus")["opcounters"]["insert"]
        for number in range(60):
            rows = [{"_id": rng.randrange(900), "u": rng.randrange(900)} for _ in range(3)]
            rows[1] |= rng.choice([{}] * 3 + [{"v": value} for value in VALUES[3:6]])
            body = {"insert": "c", "lsid": session, "txnNumber": Int64(number), **extra}
            sequence = ("documents", list(map(bson.encode, rows[: rng.choice([1, 3, 3])])))
            message = build_op_msg(1, 0, bson.encode(body | {"$db": "small"}), sequences=[sequence])
            replies = map(raw.exchange, [message] * rng.choice([1, 1, 2]))  # the second is a retry
            seen += [{k: v for k, v in reply.items() if "Time" not in k} for reply in replies]
        raw.close()
        assert client.small.command("validate", "c")["valid"]
        counted = client.admin.command("serverStatus")["opcounters"]["insert"] - before
        return seen, list(things.find()), counted

    on_general_path, before = insertions({"$queryOptions": {}}), express_count(client)
    assert insertions({}) == on_general_path
    assert express_count(client) > before + 25


@pytest.mark.parametrize(
    "send",
    [
        lambda c, n: c.find_one({"_id": n}),
        lambda c, n: list(c.aggregate([{"$match": {"_id": n}}])),
        lambda c, n: c.update_one({"_id": n}, {"$inc": {"a": 1}}),
        lambda c, n: c.find_one_and_update({"_id": n}, {"$inc": {"a": 1}}),
        lambda c, n: c.delete_one({"_id": n}),
    ],
)
def test_a_slow_request_is_listed_with_its_own_filter(client, send):
    client.slow.c.insert_one({})
    slow_ms = client.slow.command("profile", 0, slowms=0)["slowms"]
    try:
        before = express_count(client)
        for n in range(30):
            send(client.slow.c, n)
        assert express_count(client) > before
        lines = map(json.loads, client.admin.command("getLog", "slowQueries")["log"])
        queries = [line["attr"]["query"] for line in lines if line["attr"]["ns"] == "slow.c"]
        assert "{'_id': 29}" in str(queries[-1])
    finally:
        client.slow.command("profile", 0, slowms=slow_ms)


def test_the_layouts_of_the_node_driver_take_the_fast_path(client):
    """It sends documents in the body with `_id` last, and a write concern before an update."""
    raw, before = RawClient(client.address), express_count(client)
    for n in range(0, 80, 2):
        documents = [{"o": {"_id": 0}, "_id": n}, {"a": Int64(1), "_id": n + 1, "z": 1}]
        assert raw.command({"insert": "c", "documents": documents, "$db": "node"})["n"] == 2
    inserted = express_count(client)
    change = {"new": True, "writeConcern": {"w": "majority"}, "update": {"$inc": {"z": 1}}}
    for n in range(1, 80, 2):
        reply = raw.command({"findAndModify": "c", "query": {"_id": n}, **change, "$db": "node"})
        assert bson.encode({"": reply["value"]}) == bson.encode(
            {"": {"_id": n, "a": Int64(1), "z": 2}}
        )
    assert before + 25 < inserted < express_count(client) - 25
    assert list(client.node.c.find_one({"_id": 78}).items()) == [("_id", 78), ("o", {"_id": 0})]
    raw.close()


@pytest.mark.long
def test_deletes_match_the_general_path(client):
    def counters():
        status = client.admin.command("serverStatus")
        return status["opcounters"]["delete"], status["metrics"]["document"]["deleted"]

    def deletions(extra):
        client.drop_database("deletes")
        things, seen, before = client.deletes.c, [], counters()
        things.create_index("k")
        filters = [{}, {"k": 1}, {"k": 9}, {"_id": 2}, {"_id": 2, "k": 0}, {"k": {"$bad": 1}}]
        with MongoClient(*client.address, maxPoolSize=1) as own, things.watch() as stream:
            for spec, limit in itertools.product(filters * 2, (0, 1, 2)):
                things.insert_many({"_id": n, "k": n % 3} for n in range(6))
                command = {"delete": "c", "deletes": [{"q": spec, "limit": limit}], **extra}
                reply = own.deletes.command(command, check=False)
                seen += [reply.get("n"), reply.get("code"), reply.get("writeErrors")]
                seen.append(things.distinct("_id"))
                own.deletes.c.delete_many({}, **extra)
            assert client.deletes.command("validate", "c")["valid"]
            things.drop()
            seen += [(one["operationType"], one.get("documentKey")) for one in stream]
        return seen, [now - then for now, then in zip(counters(), before, strict=True)]

    on_general_path, before = deletions({"let": {}}), express_count(client)
    assert deletions({}) == on_general_path
    assert express_count(client) > before + 20


def test_middleware_conditions_apply_immediately(client):
    db, admin = client.pending_request, client.admin

    def warm():
        before = express_count(client)
        for _ in range(10):
            db.c.insert_one({})
        assert express_count(client) > before

    warm()
    failing = {"failCommands": ["insert"], "errorCode": 2}
    admin.command("configureFailPoint", "failCommand", mode={"times": 1}, data=failing)
    assert code_of(db.c.insert_one, {}) == 2
    db.command("collMod", "c", validator={"a": 1})
    assert code_of(db.c.insert_one, {}) == 121
    client.drop_database(db.name)
    warm()
    admin.command("fsync", lock=True)
    with ThreadPoolExecutor() as pool, MongoClient(*client.address) as other:
        writing = pool.submit(db.c.insert_one, {})
        wait_until(
            lambda: other.admin.command("currentOp", waitingForLock=True)["inprog"], strict=True
        )
        assert other.pending_request.c.count_documents({}) == 10
        other.admin.command("fsyncUnlock")
        writing.result()


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"compressors": "zlib"}])
def test_an_early_reply_reports_only_visible_writes(client, options):
    client.early.c.drop()
    committed = client.early.create_collection("c", read_concern=ReadConcern("majority"))
    before = express_count(client)
    with MongoClient(*client.address, **options) as writer, client.early.c.watch() as stream:
        for n in range(60):
            reply = writer.early.command("insert", "c", documents=[{"_id": n}])
            assert committed.find_one(n) == {"_id": n}
            assert client.early.c.find_one(n) == writer.early.c.find_one(n) == {"_id": n}
            assert next(stream)["clusterTime"] == reply["operationTime"]
            assert reply["$clusterTime"]["clusterTime"] >= reply["operationTime"]
    assert express_count(client) > before + 120


def test_the_inserts_of_a_bulk_write(client):
    things = client.bulk.c
    things.drop()
    rows = [{"_id": n, "v": value} for n, value in enumerate([*VALUES, bson.DBRef("c", 1)] * 30)]
    client.bulk_write([InsertOne(row, namespace="bulk.c") for row in rows])
    assert list(things.find()) == rows
    twice = bson.encode({"insert": 0, "document": {"_id": "first"}, "documenT": {"_id": "last"}})
    operations = [twice.replace(b"documenT", b"document")]
    operations += [bson.encode({"insert": 0, "document": {"_id": "next"}})]
    body = bson.encode({"bulkWrite": 1, "nsInfo": [{"ns": "bulk.c"}], "$db": "admin"})
    raw = RawClient(client.address)
    assert raw.exchange(build_op_msg(1, 0, body, sequences=[("ops", operations)]))["code"] == 40413
    raw.close()
    assert things.distinct("_id", {"_id": {"$type": "string"}}) == []


def test_a_shorter_template_does_not_hide_a_longer_one(client):
    things = client.hidden.c
    things.insert_one({"_id": 1})
    for _ in range(10):
        list(things.find({"a": 1}))
    before = express_count(client)
    for _ in range(20):
        things.find_one({"_id": 1})
    assert express_count(client) > before + 10


def test_commits(client):
    things, before = client.commits.c, express_count(client)
    with client.start_session() as session:
        for n in range(20):
            with session.start_transaction():
                things.insert_one({"_id": n}, session=session)
        session.commit_transaction()  # once more
        assert express_count(client) > before + 15
        session.start_transaction()
        assert code_of(things.insert_one, {"_id": 1}, session=session) == 11000
        assert code_of(session.commit_transaction) == 251
        session.start_transaction()
        for n in range(20, 40):
            things.insert_one({"_id": n}, session=session)
        assert things.count_documents({}, session=session) == 40
        with client.start_session() as other, other.start_transaction():
            assert code_of(things.insert_one, {"_id": 39}, session=other) == 112
            other.abort_transaction()
        assert code_of(things.insert_one, {"_id": 39}, session=session) == 11000
        assert code_of(session.commit_transaction) == 251
        session.start_transaction()
        things.insert_one({"_id": "lost"}, session=session)
        client.admin.command("killSessions", [session.session_id])
        assert code_of(session.commit_transaction) == 251
    assert things.distinct("_id") == list(range(20))


@pytest.mark.long
def test_the_fast_path_updates_the_same_counters(client):
    def counted():
        status = client.admin.command("serverStatus")["opcounters"]
        return [status[name] for name in ("insert", "query", "update")]

    things, before, taken = client.books.c, counted(), express_count(client)
    for key in [*range(-10, 10), *(bson.ObjectId() for _ in range(20))]:
        things.insert_one({"_id": key, "n": 2**31 - 1})
        things.update_one({"_id": key}, {"$inc": {"n": 1}})
        assert things.find_one({"_id": key}) == {"_id": key, "n": 2**31}
    assert [now - then for now, then in zip(counted(), before, strict=True)] == [40] * 3
    assert express_count(client) > taken + 60


@pytest.mark.parametrize("indexed", [False, True])
@pytest.mark.parametrize("value", [*VALUES, Timestamp(0, 0)], ids=repr)
def test_a_batch_with_one_odd_document(client, value, indexed):
    things = client.batches.c
    things.drop()
    if indexed:
        things.create_index("n")
    rows = [{"_id": n, "v": value if n == 3 else 0} for n in range(6)]
    with things.watch() as stream:  # the contents of the log
        things.insert_many(rows)
        logged = [next(stream)["fullDocument"] for _ in rows]
    assert logged == list(things.find())
    assert (logged == rows) == (value != Timestamp(0, 0))
    for ids in ([6, 5.0, 7], [8, 8, 9]):
        with pytest.raises(BulkWriteError) as caught:
            things.insert_many([{"_id": one} for one in ids])
        assert caught.value.details["nInserted"] == 1
    assert things.distinct("_id") == [0, 1, 2, 3, 4, 5, 6, 8]
    assert client.batches.command("validate", "c")["valid"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("key", "options"),
    [
        ({"a": 1}, {"unique": True}),
        ({"a": -1}, {}),
        ({"a": 1}, {"sparse": True, "unique": True}),
        ({"a": "hashed"}, {}),
        ({"a": 1, "b": 1}, {}),
        ({"a": 1}, {"unique": True, "collation": {"locale": "en", "strength": 1}}),
        ({"a": 1}, {"unique": True, "partialFilterExpression": {"b": 1}}),
    ],
)
def test_batches_are_indexed_as_single_documents_are(client, key, options):
    db, rng = client.by_batch, random.Random(2)
    client.drop_database(db)
    odd = [{}, {"a": None}, {"a": "x"}, {"a": "X"}, {"a": [1, 2]}, {"a": [3], "b": [4]}]
    choices = odd + [{"a": n, "b": n % 2} for n in range(25)]
    rows = [{"_id": n, **rng.choice(choices)} for n in range(90)]
    for name, size in (("single", 1), ("batch", 3)):
        db[name].create_index("first")
        db[name].create_index(key, **options)
        for at in range(0, len(rows), size):
            db.command("insert", name, documents=rows[at : at + size], ordered=False)
    assert list(db.batch.find().hint(key)) == list(db.single.find().hint(key))
    assert list(db.batch.find()) == list(db.single.find())
    assert db.command("validate", "batch")["valid"]


def test_scans_of_a_collection_that_is_not_kept_decoded(client):
    things = client.large.c
    rows = [{"_id": n, "b": n % 7, "a": {"x": n % 5}, "pad": "x" * 9000} for n in range(1000)]
    things.insert_many(rows)
    for _ in range(2):
        assert list(things.find({"a.x": 1, "b": 2})) == [
            row for row in rows if (row["a"]["x"], row["b"]) == (1, 2)
        ]
        total = things.aggregate([{"$group": {"_id": None, "n": {"$sum": "$b"}}}]).next()["n"]
        assert total == sum(row["b"] for row in rows)
        first = things.find_one(sort=[("b", -1), ("_id", 1)])
        assert first == max(rows, key=lambda row: row["b"])
        things.update_one({"_id": 16}, {"$set": {"b": 99}})
        rows[16]["b"] = 99
    things.drop()


@pytest.mark.long
def test_scans_by_blocks_show_every_write(client):
    things = client.blocks.c
    rows = {n: {"_id": n, "a": n % 500, "b": n % 3} for n in range(3000)}
    things.insert_many(rows.values())

    def check():
        for spec in ({"a": 7}, {"a": 7, "b": 1}, {"b": 1}):
            wanted = [row for row in rows.values() if spec.items() <= row.items()]
            assert list(things.find(spec)) == wanted
            whole = {**spec, "$expr": {"$gt": ["$_id", 1000]}}
            assert list(things.find(whole)) == [row for row in wanted if row["_id"] > 1000]
        examined = things.find({"a": 7}).explain()["executionStats"]["totalDocsExamined"]
        assert examined == len(rows)

    check()
    things.update_one({"_id": 2000}, {"$set": {"a": 7}})
    rows[2000]["a"] = 7
    things.delete_one(rows.pop(1507))
    things.delete_many({"_id": {"$gte": 200, "$lt": 800}})  # a whole block among them
    rows = {n: row for n, row in rows.items() if not 200 <= n < 800}
    for more in ([-1], [-2, -3]):
        things.insert_many(rows.setdefault(n, {"_id": n, "a": 7, "b": 1}) for n in more)
        check()
    with things.find({"b": 1}, batch_size=300) as cursor:
        seen = [next(cursor)["_id"]]
        things.update_many({"_id": {"$gt": 1500}}, {"$set": {"b": 0}})
        seen += [row["_id"] for row in cursor]
    assert seen == [n for n, row in rows.items() if row["b"] == 1 and n <= 1500]
    things.drop()


@pytest.mark.sweep("one process-body0-sequences0")
@pytest.mark.parametrize(
    ("body", "sequences"),
    [
        ({"find": "c", "filter": {"_id": 1}, "limit": 1}, []),
        ({"insert": "c"}, [("documents", [bson.encode({"a": "text"})])]),
        ({"insert": "c", "documents": [{"a": 1}, {}]}, []),
    ],
)
def test_any_byte_of_a_templated_request_may_be_corrupt(client, body, sequences):
    """The server's log is watched for bugs, as after every test."""
    client.damaged.c.replace_one({"_id": 1}, {}, upsert=True)
    good = build_op_msg(1, 0, bson.encode({**body, "$db": "damaged"}), sequences=sequences)
    before = express_count(client)
    for at in range(20, len(good)):
        bad = good[:at] + bytes([good[at] ^ 0x81]) + good[at + 1 :]
        with socket.create_connection(client.address, 30) as link, link.makefile("rb") as replies:
            for message in [good] * 8 + [bad]:
                link.sendall(message)
                size = int.from_bytes(replies.read(4), "little")
                reply = bson.decode(replies.read(size - 4)[17:])
                assert reply["ok"] or (message is bad and reply["code"] != 1), (at, reply)
    assert express_count(client) > before + 20
    assert client.damaged.command("validate", "c")["valid"]


@pytest.mark.long
def test_the_fast_path_respects_chunk_ownership():
    with ShardedCluster(shards=2) as cluster, MongoClient(cluster.uri) as routed:
        admin, things = routed.admin, routed.owned.c
        admin.command("enableSharding", "owned", primaryShard="shard0")
        admin.command("shardCollection", "owned.c", key={"_id": 1})
        host = routed.config.shards.find_one("shard0")["host"].rpartition("/")[2]
        with MongoClient(host) as shard, routed.start_session() as session:
            for n in range(40):
                if n == 30:
                    assert express_count(shard) > 25
                    admin.command("moveChunk", "owned.c", find={"_id": 0}, to="shard1")
                with session.start_transaction():
                    things.insert_one({"_id": n}, session=session)
                assert things.find_one(n) == {"_id": n}
            assert things.distinct("_id") == list(range(40))


@pytest.mark.long
def test_a_connection_keeps_templates_for_many_collections(client):
    names = [f"c{number}" for number in range(30)]
    for name in names:
        client.many[name].insert_one({"_id": name})
    raw = RawClient(client.address)

    def read(name):
        reply = raw.command({"find": name, "filter": {"_id": name}, "$db": "many"})
        assert reply["cursor"]["firstBatch"] == [{"_id": name}]

    for name in names:
        for _ in range(LEARN_EVERY):
            read(name)
    before = express_count(client)
    for name in names:
        read(name)
    assert express_count(client) == before + len(names)
    raw.close()
    client.drop_database("many")


def test_the_order_of_projected_fields_needs_no_new_template(client):
    c, rng, document = client.shuffled.c, random.Random(1), dict.fromkeys("abcdefgh", 1)
    c.insert_one({"_id": 1, **document})
    before = express_count(client)
    for _ in range(10 * LEARN_EVERY):
        names, flag = rng.choice([("abcdef", 1), ("abcdeg", 1), ("abcdef", 0)])
        found = c.find_one(1, dict.fromkeys(rng.sample(names, len(names)), flag))
        assert list(found) == ["_id", *(name for name in document if (name in names) == flag)]
    assert express_count(client) - before >= 6 * LEARN_EVERY


@pytest.mark.parametrize("client", ["one process"], indirect=True)  # only a router has targets
def test_repeated_requests_are_counted_by_their_target(client):
    def deletes():
        status = client.admin.command("serverStatus")
        return status["shardingStatistics"]["numHostsTargeted"]["delete"]["unsharded"]

    client.targeted.c.insert_many({"_id": n} for n in range(20))
    before, fast = deletes(), express_count(client)
    for n in range(20):
        client.targeted.c.delete_one({"_id": n})
    assert deletes() == before + 20
    assert express_count(client) > fast
