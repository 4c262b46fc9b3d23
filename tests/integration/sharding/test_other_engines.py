"""Databases on an external shard that runs another engine. PSDB replaces uninstalled engines."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from datetime import datetime
from types import SimpleNamespace
from uuid import uuid4

import pytest
from bson import Binary, Code, Int64, Timestamp, decode
from pymongo import InsertOne, MongoClient
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

import psdb
from integration.sharding.writers import written
from integration.sync.harness import snapshot
from psdb.cli import main
from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from psdb_base.identifiers.addresses import split_address
from support.errors import code_of
from support.other_engines import other_engine
from support.servers import Server
from support.slices import sample
from support.waiting import wait_until
from support.wire_kit import ExactClient


@pytest.fixture(scope="module", params=sample(["set", "standalone", "ferretdb", "mongod"]))
def mixed(request, tmp_path_factory):
    kind, options = request.param, {}
    with ExitStack() as stack:
        if kind in ("standalone", "set"):
            engine = stack.enter_context(Standalone() if kind == "standalone" else ReplicaSet(1))
            name = engine.client().admin.command("hello").get("setName")
            host = "/".join(filter(None, [name, engine.members[0]]))
            options = {"foreign": True}
        else:
            host = stack.enter_context(other_engine(kind, tmp_path_factory.mktemp(kind)))
        direct = stack.enter_context(MongoClient(host.rpartition("/")[2]))
        if "/" in host:
            direct.admin.command("createUser", "a,b=", pwd="p@ss/word", roles=["root"])
            options = {"user": "a,b=", "pwd": "p@ss/word"}
        cluster = stack.enter_context(ShardedCluster(shards=1, routers=2))
        one, other = (stack.enter_context(MongoClient(address)) for address in cluster.routers)
        if "pwd" in options:
            assert code_of(one.admin.command, "addShard", host, **{**options, "pwd": "no"}) == 96
        one.admin.command("addShard", host, name="far", **options)
        yield SimpleNamespace(
            kind=kind,
            is_set="/" in host,
            one=one,
            other=other,
            direct=direct,
            cluster=cluster,
            move=lambda db, to: one.admin.command("movePrimary", db, to=to),
        )


@pytest.mark.long
def test_a_database_moves_out_and_back_under_writes(mixed):
    mixed.one.live.c.create_index("k", unique=True)
    with written(mixed.other.live.c, 700) as some_more:
        mixed.move("live", "far")
        some_more()
        assert mixed.direct.live.c.count_documents({}) >= 690
        mixed.move("live", "shard0")
    assert mixed.one.live.c.index_information()["k_1"]["unique"]
    assert "live" not in mixed.direct.list_database_names()


def test_client_operations_on_a_foreign_database(mixed):
    client, db = mixed.other, mixed.other.seen
    db.c.insert_many([{"_id": n, "odd": n % 2} for n in range(300)])
    with db.c.watch() as stream:
        mixed.move("seen", "far")
        assert code_of(next, stream) == 280
    assert [row["_id"] for row in db.c.find(batch_size=70).sort("_id")] == list(range(300))
    with db.c.find(batch_size=2) as cursor:
        next(cursor)
    assert list(db.c.aggregate([{"$match": {"odd": 1}}, {"$count": "n"}])) == [{"n": 150}]
    assert code_of(db.c.insert_one, {"_id": 1}) == 11000
    assert client.bulk_write([InsertOne({"_id": -1}, namespace="seen.c")]).inserted_count == 1
    with client.start_session() as session:
        db.c.find_one_and_update({"_id": 1}, {"$set": {"x": 1}}, session=session)
        assert db.c.find_one(1, session=session)["x"] == 1
        if mixed.is_set:
            assert session.with_transaction(lambda _: db.c.find_one(1, session=session))["x"] == 1
        else:
            assert (
                code_of(session.with_transaction, lambda _: db.c.find_one(session=session)) == 115
            )
    db.c.rename("d")
    assert db.list_collection_names() == ["d"]
    assert db.command("dbStats")["collections"] == 1
    assert "seen" in client.list_database_names()
    assert "word" not in repr(client.admin.command("listShards"))
    assert code_of(client.admin.command, "shardCollection", "seen.d", key={"_id": 1}) == 20
    assert code_of(client.watch) == 280
    client.admin.command("enableSharding", "elsewhere")
    assert code_of(db.d.aggregate, [{"$merge": {"into": {"db": "elsewhere", "coll": "c"}}}]) == 115
    if mixed.is_set:
        with db.d.watch() as stream:
            db.d.delete_one({"_id": 5})
            assert next(stream)["documentKey"] == {"_id": 5}
    else:
        assert code_of(db.d.watch)
    mixed.one.drop_database("seen")
    db.d.insert_one({})
    assert "seen" not in mixed.direct.list_database_names()


@pytest.mark.parametrize("name", ["update", "findAndModify", "bulkWrite"])
def test_a_retried_write_happens_once(mixed, name):
    mixed.one.admin.command("enableSharding", "again", primaryShard="far")
    mixed.one.again[name].insert_one({"n": 0})
    add = {"$inc": {"n": 1}}
    db, command = {
        "update": ("again", {"update": name, "updates": [{"q": {}, "u": add}]}),
        "findAndModify": ("again", {"findAndModify": name, "update": add}),
        "bulkWrite": ("admin", {
            "bulkWrite": 1,
            "ops": [{"update": n, "filter": {}, "updateMods": add} for n in (1, 0)],
            "nsInfo": [{"ns": f"again.{name}"}, {"ns": "again.other"}],
        }),
    }[name]  # fmt: skip
    command |= {"lsid": {"id": Binary.from_uuid(uuid4())}, "txnNumber": Int64(1)}
    first, second = mixed.cluster.routers
    for router, is_retry in ((first, False), (first, True), (second, True)):
        with ExactClient(split_address(router)[1]) as client:
            reply = decode(client.exchange(db, command))
        is_refused = "no retryable writes" in str(reply)
        assert is_refused == (is_retry and not mixed.is_set), reply
        assert mixed.one.again[name].find_one()["n"] == 1


@pytest.mark.long
def test_a_write_block_covers_a_foreign_database(mixed):
    mixed.one.admin.command("enableSharding", "closed", primaryShard="far")
    db = mixed.other.closed
    db.c.insert_one({"_id": 1})  # this router now holds a lease
    mixed.one.admin.command({"setUserWriteBlockMode": 1, "global": True})
    try:
        assert code_of(db.c.insert_one, {}) == 371
        assert code_of(db.c.find_one_and_delete, {}) == 371
        assert code_of(db.c.aggregate, [{"$out": "d"}]) == 371
        assert code_of(db.c.create_index, "k") == 371
        assert code_of(db.c.rename, "d") == 371
        assert code_of(db.c.drop) == 371
        if mixed.is_set:
            with mixed.other.start_session() as session, session.start_transaction():
                assert code_of(db.c.delete_one, {}, session=session) == 371
                session.abort_transaction()
        assert list(db.c.aggregate([])) == [{"_id": 1}]
        assert db.list_collection_names() == ["c"]
    finally:
        mixed.one.admin.command({"setUserWriteBlockMode": 1, "global": False})
    assert db.c.delete_one({}).deleted_count == 1


def test_no_part_of_a_bulk_write_is_taken_for_a_retry(mixed):
    mixed.one.admin.command("enableSharding", "parts", primaryShard="far")
    mixed.one.bulk_write([InsertOne({}, namespace=f"parts.{name}") for name in "aba"])
    assert [mixed.direct.parts[name].count_documents({}) for name in "ab"] == [2, 1]


def test_a_move_waits_for_a_slow_write(mixed):
    if mixed.kind != "standalone":
        pytest.skip("it needs a fail point, and is the same for all")
    mixed.one.admin.command("enableSharding", "slow", primaryShard="far")
    blocked = {"failCommands": ["insert"], "blockConnection": True, "blockTimeMS": 2500}
    point = mixed.direct.admin.command
    count = point("configureFailPoint", "failCommand", mode={"times": 1}, data=blocked)["count"]
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(mixed.other.slow.c.insert_one, {"_id": 1})
        point("waitForFailPoint", "failCommand", timesEntered=count + 1, maxTimeMS=30_000)
        mixed.move("slow", "shard0")
        writing.result()
    assert list(mixed.one.slow.c.find()) == [{"_id": 1}]


@pytest.mark.long
def test_a_move_outlives_the_config_server(mixed):
    if mixed.kind != "set":
        pytest.skip("it is the same for all")
    mixed.one.admin.command("enableSharding", "cut", primaryShard="far")
    mixed.one.cut.c.insert_many([{"_id": n} for n in range(100)])
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(mixed.move, "cut", "shard0")
        under_way = {"attempt": {"$exists": True}}
        wait_until(
            lambda: mixed.one.config.ddlCoordinators.find_one(under_way) or moving.done(),
            strict=True,
        )
        mixed.cluster.lose_config_servers().end()
        moving.result()
    assert mixed.other.cut.c.count_documents({}) == 100


def test_an_impossible_move_fails_before_it_starts(mixed):
    db = mixed.one.kept
    db.c.insert_one({"_id": 1})
    mixed.direct.kept.theirs.insert_one({})
    assert code_of(mixed.move, "kept", "far") == 48
    assert mixed.direct.kept.theirs.count_documents({}) == 1
    mixed.direct.drop_database("kept")
    if mixed.kind == "ferretdb":
        db.create_collection("view", viewOn="c")
        db.c.create_index("t", expireAfterSeconds=5)
        with pytest.raises(OperationFailure, match=r"cannot hold kept\.c: .* kept\.view: "):
            mixed.move("kept", "far")
    mixed.one.admin.command("shardCollection", "kept.c", key={"_id": 1})
    assert code_of(mixed.move, "kept", "far") == 20
    assert list(db.c.find()) == [{"_id": 1}]


def needs_replica_set(mixed):
    if not mixed.is_set:
        pytest.skip("it needs transactions or change streams on the engine")


def test_definitions_and_values_survive_both_moves(mixed):
    if mixed.kind == "ferretdb":
        pytest.skip("FerretDB lacks these collection types")
    db = mixed.one.exact
    db.create_collection("c", collation={"locale": "en", "strength": 2})
    db.c.create_index("code", unique=True, collation={"locale": "simple"})
    db.c.insert_many([{"code": "a"}, {"code": "A"}])
    db.d.create_index("at", expireAfterSeconds=60, hidden=True)
    db.d.create_index([("place", "2dsphere")])
    db.d.create_index("n")
    db.command("insert", "d", documents=[{"t": Timestamp(0, 0)}] * 2, bypassEmptyTsReplacement=True)
    db.command("collMod", "d", index={"name": "n_1", "prepareUnique": True})
    db.create_collection("capped", capped=True, size=4096).insert_many(
        {"_id": n} for n in (3, 1, 2)
    )
    db.command("collMod", "capped", cappedMax=2)
    db.create_collection("series", timeseries={"timeField": "t"}, expireAfterSeconds=10**9)
    db.series.insert_one({"t": datetime(2026, 1, 1)})
    db.create_collection("view", viewOn="d", pipeline=[{"$limit": 1}])
    db["system.js"].insert_one({"_id": "f", "value": Code("1")})
    before = snapshot(db)
    mixed.move("exact", "far")
    assert snapshot(mixed.direct.exact) == before
    mixed.move("exact", "shard0")
    assert snapshot(db) == before


def test_transactions_within_the_engine_pass_through(mixed):
    needs_replica_set(mixed)
    client = mixed.other
    for name in ("left", "right"):
        client.admin.command("enableSharding", name, primaryShard="far")
    for name in ("left", "right", "native"):
        client[name].c.insert_one({"_id": 1, "n": 0})

    def add(session, *names):
        for name in names:
            client[name].c.update_one({}, {"$inc": {"n": 1}}, session=session)

    def values():
        return [client[name].c.find_one()["n"] for name in ("left", "right", "native")]

    with client.start_session() as session:
        with session.start_transaction(ReadConcern("snapshot")):
            add(session, "left", "right")
            assert client.left.c.find_one(session=session)["n"] == 1
            assert values() == [0, 0, 0]
        assert values() == [1, 1, 0]
        session.commit_transaction()  # a repeated commit succeeds
        session.start_transaction()
        add(session, "left")
        session.abort_transaction()
        for names in (("left", "native"), ("native", "left")):
            session.start_transaction()
            assert code_of(add, session, *names) == 115
            session.abort_transaction()
    assert values() == [1, 1, 0]


@pytest.mark.parametrize("committed", [True, False])
def test_another_router_recovers_the_outcome_of_a_transaction(mixed, committed):
    needs_replica_set(mixed)
    name = f"recovered{committed}"
    mixed.one.admin.command("enableSharding", name, primaryShard="far")
    mixed.one[name].create_collection("c")
    with mixed.one.start_session() as first, mixed.other.start_session() as second:
        fields = {"txnNumber": Int64(10**6), "autocommit": False}
        reply = mixed.one[name].command(
            "insert", "c", documents=[{}], startTransaction=True, session=first, **fields
        )
        if committed:
            mixed.one.admin.command("commitTransaction", session=first, **fields)
        assert second.session_id
        second._server_session.session_id = first.session_id
        for session in (first, second):
            session._server_session.mark_dirty()
        recover = {"commitTransaction": 1, "recoveryToken": reply["recoveryToken"], **fields}
        if committed:
            mixed.other.admin.command(recover, session=second)
        else:
            assert code_of(mixed.other.admin.command, recover, session=second) == 251
    assert mixed.one[name].c.count_documents({}) == committed


@pytest.mark.long
def test_transactions_take_effect_once_across_moves(mixed):
    needs_replica_set(mixed)
    db, commits, is_done = mixed.other.bank, [], False
    db.c.insert_many([{"_id": 1, "n": 0}, {"_id": 2, "n": 0}])

    def add(session):
        for key in (1, 2):
            db.c.update_one({"_id": key}, {"$inc": {"n": 1}}, session=session)

    def run():
        with mixed.other.start_session() as session:
            while not is_done:
                commits.append(session.with_transaction(add))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            for shard in ("far", "shard0"):
                mixed.move("bank", shard)
                goal = len(commits) + 3
                wait_until(lambda goal=goal: len(commits) >= goal or running.done())
        finally:
            is_done = True
        running.result()
    assert [row["n"] for row in db.c.find()] == [len(commits)] * 2


def check_stream_ends_at_move(db, move):
    """Check that an idle stream returns the events before a move, and then the error."""
    with db.c.watch(batch_size=2) as stream, db.watch() as unread:
        keys = db.c.insert_many({} for _ in range(5)).inserted_ids
        move()
        db.c.insert_one({"after": "the move"})
        for cursor in (stream, unread):
            events = [next(cursor) for _ in keys]
            assert [event["documentKey"]["_id"] for event in events] == keys
            with pytest.raises(OperationFailure, match=r"moved .*movePrimary") as failure:
                next(cursor)
            assert failure.value.code == 280
            assert not failure.value.has_error_label("ResumableChangeStreamError")
    assert code_of(db.c.watch, resume_after=events[0]["_id"]) in (280, 286)


@pytest.mark.long
def test_a_change_stream_returns_all_events_before_a_move(mixed):
    needs_replica_set(mixed)
    db = mixed.other.watched
    db.c.insert_one({})
    for shard in ("far", "shard0", "far"):
        check_stream_ends_at_move(db, lambda shard=shard: mixed.move("watched", shard))
    mixed.one.drop_database("watched")


@pytest.fixture(scope="module")
def engine():
    """The `host` of a PSDB replica set, to be added as a foreign shard."""
    with ReplicaSet(1) as replica_set:
        name = replica_set.client().admin.command("hello")["setName"]
        yield f"{name}/{replica_set.members[0]}"


@pytest.mark.long
def test_a_merged_change_stream_returns_all_events_before_a_move(engine):
    with ShardedCluster(shards=2) as cluster:
        client = cluster.client()
        client.admin.command("addShard", engine, name="far", foreign=True)
        client.merged.c.insert_one({})
        with client.merged.empty.watch(max_await_time_ms=50) as idle:
            check_stream_ends_at_move(
                client.merged, lambda: client.admin.command("movePrimary", "merged", to="far")
            )
            assert code_of(next, idle) == 280
        client.drop_database("merged")


@pytest.mark.long
def test_a_writing_client_survives_both_moves_in_a_single_process(engine, tmp_path):
    with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        client.admin.command("addShard", engine, name="far", foreign=True)
        keys, is_done = [], False

        def insert():
            with MongoClient(server.uri) as writer:
                while not is_done:
                    keys.append(writer.single.c.insert_one({"_id": len(keys)}).inserted_id)

        def wait_for_inserts():
            goal = len(keys) + 50
            wait_until(lambda: len(keys) >= goal or inserting.done())

        with ThreadPoolExecutor() as pool:
            inserting = pool.submit(insert)
            try:
                wait_for_inserts()
                for shard in ("far", "shard0"):
                    client.admin.command("movePrimary", "single", to=shard)
                    wait_for_inserts()
            finally:
                is_done = True
            inserting.result()
        assert client.single.c.distinct("_id") == keys


@pytest.mark.long
def test_a_move_back_survives_a_stall(engine, tmp_path):
    with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        client.admin.command("addShard", engine, name="far", foreign=True)
        client.admin.command("enableSharding", "stalled", primaryShard="far")
        client.stalled.c.insert_many({"_id": n} for n in range(30_000))

        def is_copying():
            operations = client.admin.command("currentOp")["inprog"]
            return any(operation.get("documentsCopied") for operation in operations)

        with ThreadPoolExecutor() as pool:
            moving = pool.submit(client.admin.command, "movePrimary", "stalled", to="shard0")
            wait_until(is_copying)
            server.process.send_signal(signal.SIGSTOP)
            try:  # the stall outlasts the router's knowledge of the engine's primary
                assert not wait([moving], timeout=5).done
            finally:
                server.process.send_signal(signal.SIGCONT)
            moving.result()
        assert client.stalled.c.count_documents({}) == 30_000


@pytest.mark.long
@pytest.mark.parametrize("name", ["update", "findAndModify", "after a statement without effect"])
def test_a_retry_after_a_move_to_the_engine_is_refused(mixed, name):
    db, add = f"retried{len(name)}", {"$inc": {"n": 1}}
    mixed.one.admin.command("enableSharding", db, primaryShard="shard0")
    mixed.one[db].c.insert_one({"n": 0})
    statements = [{"q": {"n": -1}, "u": add}] * (name != "update") + [{"q": {}, "u": add}]
    command = {"update": "c", "updates": statements}
    if name == "findAndModify":
        command = {"findAndModify": "c", "update": add}
    command |= {"lsid": {"id": Binary.from_uuid(uuid4())}}

    def attempt(router, number):
        code = _retried(split_address(router)[1], db, command, number)
        return code, mixed.one[db].c.find_one()["n"]

    first, second = mixed.cluster.routers
    assert attempt(first, 1) == (None, 1)
    mixed.move(db, "far")
    assert [attempt(first, 1), attempt(second, 1)] == [(217, 1)] * 2
    assert attempt(second, 2) == (None, 2)
    assert attempt(first, 2) == (None if mixed.is_set else 217, 2)
    mixed.one.drop_database(db)


def _retried(port, db, command, number):
    with ExactClient(port) as client:
        reply = decode(client.exchange(db, command | {"txnNumber": Int64(number)}))
    return reply.get("writeErrors", [reply])[0].get("code")


@pytest.mark.long
@pytest.mark.parametrize("name", ["update", "findAndModify", "insert"])
def test_a_retry_after_a_move_from_the_engine_is_refused(mixed, name):
    db, add = f"returned{name}", {"$inc": {"n": 1}}
    mixed.one.admin.command("enableSharding", db, primaryShard="far")
    mixed.one[db].c.insert_one({"n": 0})
    command = {name: "c", "lsid": {"id": Binary.from_uuid(uuid4())}} | {
        "update": {"updates": [{"q": {}, "u": add}]},
        "findAndModify": {"update": add},
        "insert": {"documents": [{"n": 1}, {"n": 0}]},
    }[name]

    def attempt(router, number):
        code = _retried(split_address(router)[1], db, command, number)
        return code, sum(one["n"] for one in mixed.one[db].c.find())

    first, second = mixed.cluster.routers
    assert attempt(first, 1) == (None, 1)
    mixed.move(db, "shard0")
    assert [attempt(first, 1), attempt(second, 1)] == [(217, 1)] * 2
    assert [attempt(second, 2), attempt(first, 2)] == [(None, 2)] * 2
    mixed.one.drop_database(db)


@pytest.mark.long
@pytest.mark.parametrize("is_set", [False, True])
@pytest.mark.parametrize("target", ["shard0", "other"])
def test_a_users_retry_is_refused_wherever_the_database_moves(tmp_path, is_set, target):
    with ExitStack() as stack:
        server = stack.enter_context(Server.up(tmp_path, "--auth"))
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ada", pwd="p", roles=["root"])
        client = stack.enter_context(MongoClient(server.uri, username="ada", password="p"))
        for name in ("far", "other"):
            far = stack.enter_context(ReplicaSet(1) if is_set and name == "far" else Standalone())
            set_name = far.client().admin.command("hello").get("setName")
            host = "/".join(filter(None, [set_name, far.members[0]]))
            client.admin.command("addShard", host, name=name, foreign=True)
        client.admin.command("enableSharding", "shop", primaryShard="far")
        client.shop.c.insert_one({"n": 0})
        add = {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}}]}
        with client.start_session() as session:
            client.shop.command(add | {"txnNumber": Int64(50)}, session=session)
            client.admin.command("movePrimary", "shop", to=target)
            retry = add | {"txnNumber": Int64(50)}
            assert code_of(client.shop.command, retry, session=session) == 217
            client.shop.command(add | {"txnNumber": Int64(51)}, session=session)
        assert client.shop.c.find_one()["n"] == 2


@pytest.mark.long
@pytest.mark.parametrize("is_set", [False, True])
def test_the_status_checks_an_external_shard(is_set, tmp_path, capsys):
    with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        address = f"127.0.0.1:{server.port}"
        with ReplicaSet(1) if is_set else Standalone() as far:
            name = far.client().admin.command("hello").get("setName")
            host = "/".join(filter(None, [name, far.members[0]]))
            client.admin.command("addShard", host, name="far", foreign=True)
            assert main(["status", address, "--check"]) == 0
            assert "no write was tried on them: far." in capsys.readouterr().out
        assert main(["status", address, "--check"]) == 1
        said = capsys.readouterr().out
        assert "far: this external shard accepts no writes" in said
        assert said.endswith("Not every set can commit a write.\n")


@pytest.mark.long
def test_only_a_user_or_the_files_give_a_backup_with_a_shards_password(engine, tmp_path, capsys):
    def backup(name, *source):
        return main(["backup", str(tmp_path / name), *source])

    with MongoClient(engine.partition("/")[2]) as direct:
        direct.admin.command("createUser", "saved", pwd="hunter2", roles=["root"])
    data = tmp_path / "data"
    with Server.up(data) as server, MongoClient(server.uri) as client:
        client.admin.command("addShard", engine, name="far", user="saved", pwd="hunter2")
        client.admin.command("createUser", "ada", pwd="p", roles=["backup"])
        assert backup("open", "--uri", server.uri) != 0
        assert "--dbpath" in capsys.readouterr().err
        assert not list((tmp_path / "open").rglob("*"))
        assert code_of(client.admin.command, "_psdbBackupBegin", member="config") == 20
    assert backup("stopped", "--dbpath", str(data)) == 0
    with psdb.open(data):
        assert backup("opened", "--dbpath", str(data)) == 0
    with Server.up(data, "--auth") as server:
        assert backup("secured", "--uri", server.uri.replace("//", "//ada:p@")) == 0


@pytest.mark.long
def test_a_move_to_the_engine_does_not_skip_a_statement_on_the_config_shard(tmp_path):
    with Standalone() as far, Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        admin = client.admin.command
        admin("addShard", far.members[0], name="far", foreign=True)
        admin("transitionFromDedicatedConfigServer")
        for db, shard in {"here": "config", "there": "shard0", "moved": "shard0"}.items():
            admin("enableSharding", db, primaryShard=shard)
            client[db].c.insert_one({"_id": 0})
        command = {
            "bulkWrite": 1,
            "ops": [{"insert": n, "document": {"_id": n, "is_new": True}} for n in range(2)],
            "nsInfo": [{"ns": "here.c"}, {"ns": "there.c"}],
            "ordered": False,
            "lsid": {"id": Binary.from_uuid(uuid4())},
            "txnNumber": Int64(1),
        }
        with ExactClient(server.port) as exact:
            assert decode(exact.exchange("admin", command))["nErrors"] == 1
            client.here.c.delete_one({})
            admin("movePrimary", "moved", to="far")
            assert decode(exact.exchange("admin", command))["nErrors"] == 0
        assert list(client.here.c.find()) == [{"_id": 0, "is_new": True}]


@pytest.mark.long
@pytest.mark.parametrize("is_saved", [False, True])
def test_a_backup_lacks_the_password_of_a_removed_shard(is_saved, tmp_path):
    with Standalone() as far, Server.up(tmp_path / "data") as server:
        far.client().admin.command("createUser", "saved", pwd="hunter2", roles=["root"])
        with MongoClient(server.uri) as client:
            admin = client.admin.command
            admin("addShard", far.members[0], name="far", foreign=True, user="saved", pwd="hunter2")
            if is_saved:  # the refused backup has run a checkpoint
                assert main(["backup", str(tmp_path / "refused"), "--uri", server.uri]) != 0
            wait_until(lambda: admin("removeShard", "far")["state"] == "completed")
        assert main(["backup", str(tmp_path / "backup"), "--uri", server.uri]) == 0
    files = [path for path in (tmp_path / "backup").rglob("*") if path.is_file()]
    assert [path for path in files if b"hunter2" in path.read_bytes()] == []
    assert main(["restore", str(tmp_path / "backup"), "--dbpath", str(tmp_path / "new")]) == 0
