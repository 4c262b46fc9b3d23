"""A deployment of the latest release is upgraded server by server, as the upgrade guide says.

The release is extracted from the Git history, and runs with the current dependencies unless
`make test-release` has installed it.
"""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import count, pairwise
from threading import Event

import pytest
from bson import Binary, DBRef, Int64, MinKey
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from e2e.formats.deployments import (
    ask,
    is_primary,
    restart_upgraded,
    start_cluster,
    start_set,
    version_of,
    write_and_retry,
)
from psdb.client.target import Target
from psdb.status.report import collect
from psdb.testing import Standalone
from psdb_base.version import PSDB_VERSION
from psdb_store.options import StoreOptions
from psdb_wire.protocol import UPGRADE_PATH
from support.releases import LATEST, RELEASES, checkout_of
from support.servers import RawClient
from support.waiting import wait_until

TYPED = {"owner": DBRef("users", 1), "score": float("nan"), "schema": {"$ref": "#"}}
DOCUMENTS = StoreOptions().eager_documents + 2000
"""Enough for the new version to page the collection at its first start."""


@pytest.fixture
def release(tmp_path):
    return checkout_of(RELEASES[LATEST], tmp_path)


def upgrade(member):
    restart_upgraded(member)
    wait_until(lambda: ask(member, "hello")["secondary"], "the member is a secondary")
    assert version_of(member) == PSDB_VERSION


def step_up(member):
    wait_until(lambda: ask(member, "replSetStepUp", check=False)["ok"], "the member is elected")
    wait_until(lambda: is_primary(member), "it accepts writes")


@contextmanager
def writing(db):
    """Write in the background, and yield the list of the rounds that were acknowledged."""
    rounds, is_over = [], Event()

    def transfer(session, n):
        db.items.update_one(
            {"_id": n % DOCUMENTS}, {"$inc": {"k": 1}, "$set": TYPED}, session=session
        )
        db.log.insert_many([{"round": n}, {"round": n}], session=session)

    def write():
        with db.client.start_session() as session:
            for n in count():
                if is_over.is_set():
                    return
                db.items.insert_one({"_id": DOCUMENTS + n, "u": -1 - n, "k": 0, **TYPED})
                session.with_transaction(lambda one, n=n: transfer(one, n))
                rounds.append(n)

    def wait_for_more():
        wanted = len(rounds) + 10
        wait_until(lambda: writer.result() if writer.done() else len(rounds) >= wanted, "it writes")

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield rounds, wait_for_more
        finally:
            is_over.set()
        writer.result()


@pytest.mark.long
def test_a_rolling_upgrade_loses_no_write(release, tmp_path):
    with ExitStack() as stack:
        members, hosts = start_set(stack, release, tmp_path)
        assert list(map(version_of, members)) == [LATEST] * 3
        db = stack.enter_context(MongoClient(hosts, replicaSet="rs0", w="majority")).shop
        db.items.create_index("u", unique=True)
        db.items.create_index("k")
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        db.create_collection("log")

        with writing(db) as (rounds, wait_for_more):
            *secondaries, primary = sorted(members, key=is_primary)
            for member in secondaries:
                upgrade(member)
                wait_for_more()
            write_and_retry(primary, 1)
            ask(primary, {"replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 5})
            wait_for_more()  # the old member now follows a new one
            write_and_retry(next(filter(is_primary, members)), 2)
            for key, member in enumerate((primary, secondaries[0]), 3):
                step_up(member)
                wait_for_more()
                write_and_retry(member, key)
            assert collect(Target.parse(hosts[0]), check=True)["writable"]
            upgrade(primary)
            wait_for_more()
            write_and_retry(next(filter(is_primary, members)), 5)

        assert db.items.count_documents({}) == DOCUMENTS + len(rounds)
        assert sum(item["k"] for item in db.items.find({"k": {"$gt": 0}})) == len(rounds)
        assert sorted(entry["round"] for entry in db.log.find()) == sorted(2 * rounds)
        wait_until(
            lambda: len({ask(member, "dbHash", "shop")["md5"] for member in members}) == 1,
            "the secondaries have caught up",
        )
        for member in members:
            assert ask(member, {"validate": "items", "full": True}, "shop")["valid"]
            assert list(member.dbpath.glob("derived/*/*"))


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_cluster_is_upgraded_under_writes_and_migrations(release, tmp_path):
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        client = stack.enter_context(MongoClient([f"127.0.0.1:{one.port}" for one in routers]))
        db, admin = client.shop, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("enableSharding", "shop", primaryShard="a")
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        db.create_collection("log")
        admin.command("shardCollection", "shop.items", key={"_id": 1})
        admin.command("split", "shop.items", middle={"_id": 50})

        with db.watched.watch() as stream:
            db.watched.insert_many({"_id": key} for key in (1.5, "a", {"b": [2]}, 0))
            tokens = [next(stream)["_id"] for _ in range(4)]

        admin.command("shardCollection", "shop.retried", key={"k": 1})
        admin.command("moveChunk", "shop.retried", find={"k": 1}, to="b", _waitForDelete=True)
        keys = count(1)
        with writing(db) as (rounds, wait_for_more):
            for server, shard in zip([*sets.values(), *routers], "babab", strict=True):
                restart_upgraded(server)
                wait_for_more()
                move = {"moveChunk": "shop.items", "find": {"_id": 0}, "to": shard}
                wait_until(
                    lambda move=move: admin.command(move, check=False)["ok"], "a chunk moves"
                )
                write_and_retry(routers[0], next(keys))
                other = "a" if shard == "b" else "b"  # once from a new shard to an old one
                move = {"moveChunk": "shop.retried", "find": {"k": 1}, "to": other}
                admin.command(move, _waitForDelete=True)
                write_and_retry(routers[0], next(keys))
                db.items.create_index([("u", 1), (f"after{server.port}", 1)], name="passing")
                db.items.drop_index("passing")
                for token, following in pairwise(tokens):
                    with db.watched.watch(resume_after=token) as stream:
                        assert next(stream)["_id"] == following
                wait_for_more()

        assert db.items.count_documents({}) == DOCUMENTS + len(rounds)
        assert sum(item["k"] for item in db.items.find({"k": {"$gt": 0}})) == len(rounds)
        assert sorted(entry["round"] for entry in db.log.find()) == sorted(2 * rounds)
        backup = ["backup", str(tmp_path / "backup"), "--uri", routers[0].uri]
        subprocess.run(
            [*release, sys.executable, "-m", "psdb", *backup], check=True
        )  # the old tool
        report = admin.command("checkMetadataConsistency", checkIndexes=True)
        assert report["cursor"]["firstBatch"] == []


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("routers_first", [False, True])
def test_a_cluster_is_upgraded_while_the_balancer_moves_chunks(release, routers_first, tmp_path):
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        client = stack.enter_context(MongoClient([f"127.0.0.1:{one.port}" for one in routers]))
        db, admin = client.shop, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
            admin.command("addShardToZone", name, zone=name)
        admin.command("enableSharding", "shop", primaryShard="a")
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        admin.command("shardCollection", "shop.items", key={"_id": 1})
        admin.command("shardCollection", "shop.log", key={"round": "hashed"})
        bounds = {"min": {"_id": 0}, "max": {"_id": 1000}}
        servers = [*routers, *sets.values()] if routers_first else [*sets.values(), *routers]
        with writing(db) as (rounds, wait_for_more):
            for server, shard in zip(servers, "babab", strict=True):
                for zone in (None, shard):
                    admin.command("updateZoneKeyRange", "shop.items", **bounds, zone=zone)
                restart_upgraded(server)
                moved = partial(client.config.chunks.find_one, {**bounds, "shard": shard})
                wait_until(moved, "the balancer moves the chunk", seconds=90)
                wait_for_more()
                admin.command("shardCollection", "shop.t", key={"k": 1})
                uuid = client.config.collections.find_one("shop.t")["uuid"]
                db.command("drop", "t", collectionUUID=uuid)
        assert db.items.count_documents({}) == DOCUMENTS + len(rounds)
        assert sum(item["k"] for item in db.items.find({"k": {"$gt": 0}})) == len(rounds)
        assert sorted(entry["round"] for entry in db.log.find()) == sorted(2 * rounds)


def until_done(operation):
    """Repeat an operation for as long as a restart makes it fail, and return its result."""
    results = []

    def succeeds():
        with suppress(PyMongoError):
            results.append(operation())
        return results

    wait_until(succeeds, "an operation succeeds", seconds=90)
    return results[0]


def move_chunks(client, number):
    move = {"moveRange": "shop.items", "min": {"_id": MinKey()}, "max": {"_id": 500}}
    until_done(partial(client.admin.command, move, toShard="ab"[number % 2], waitForDelete=True))


def move_databases(client, number):
    db, written = client.moving, {"_id": number}
    until_done(partial(db.plain.replace_one, written, written, upsert=True))
    until_done(partial(client.admin.command, "movePrimary", db.name, to="ab"[number % 2]))
    assert until_done(partial(db.plain.count_documents, {})) == number + 1


def drop_databases(client, number):
    db, key, written = client.dropped, {"_id": "hashed"}, {"_id": number}
    until_done(partial(client.admin.command, "shardCollection", "dropped.split", key=key))
    for collection in (db.plain, db.split):
        until_done(partial(collection.replace_one, written, written, upsert=True))
        assert until_done(partial(collection.distinct, "_id")) == [number]
    if number % 2:
        until_done(db.split.drop)
    until_done(partial(client.drop_database, db))


@contextmanager
def repeating(client, *operations):
    """Run each operation in a loop. Yield a function that waits for another round of each."""
    stop, rounds = Event(), dict.fromkeys(operations, 0)

    def repeat(operation):
        while not stop.is_set():
            operation(client, rounds[operation])
            rounds[operation] += 1

    def wait_for_more():
        for (operation, done), future in zip(dict(rounds).items(), futures, strict=True):
            has_advanced = lambda: future.done() or rounds[operation] > done + 1  # noqa: B023, E731
            wait_until(has_advanced, operation.__name__, seconds=120)

    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(repeat, operation) for operation in operations]
        try:
            yield wait_for_more
        finally:
            stop.set()
        for future in futures:
            future.result()


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("config_first", [True, False])
def test_a_secured_cluster_is_upgraded_under_transactions_moves_and_drops(
    release, config_first, tmp_path
):
    (key := tmp_path / "key").write_text("thekeyofthiscluster")
    key.chmod(0o600)
    with ExitStack() as stack:
        flags = "--auth", "--keyFile", str(key)
        sets, hosts, routers = start_cluster(stack, release, tmp_path, size=3, flags=flags)
        until_done(partial(ask, routers[0], {"createUser": "ada", "pwd": "p", "roles": ["root"]}))
        addresses = [f"127.0.0.1:{one.port}" for one in routers]
        client = stack.enter_context(MongoClient(addresses, username="ada", password="p"))
        db, admin = client.shop, client.admin
        for name in "ab":
            until_done(partial(admin.command, "addShard", hosts[name]))
        admin.command("shardCollection", "shop.items", key={"_id": 1})
        admin.command("split", "shop.items", middle={"_id": 500})
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        admin.command("shardCollection", "shop.log", key={"round": "hashed"})
        servers = [*sets.values(), *routers][:: 1 if config_first else -1]
        with (
            writing(db) as (rounds, wait_for_writes),
            repeating(client, move_chunks, move_databases, drop_databases) as wait_for_changes,
        ):
            for server in servers:
                restart_upgraded(server)
                wait_for_changes()
                wait_for_writes()
        assert db.items.count_documents({}) == DOCUMENTS + len(rounds)
        assert sum(item["k"] for item in db.items.find({"k": {"$gt": 0}})) == len(rounds)
        assert sorted(entry["round"] for entry in db.log.find()) == sorted(2 * rounds)
        assert admin.command("checkMetadataConsistency")["cursor"]["firstBatch"] == []


@pytest.mark.long
@pytest.mark.parametrize("routers_first", [False, True])
def test_a_retry_on_an_external_shard_is_detected_at_each_step(release, routers_first, tmp_path):
    """Only upgraded routers know of each other's attempts. The config servers may be of either."""
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        external = stack.enter_context(Standalone())
        ask(routers[0], {"addShard": hosts["a"]})
        ask(routers[0], {"addShard": external.members[0], "name": "far", "foreign": True})
        ask(routers[0], {"enableSharding": "away", "primaryShard": "far"})
        session = {"id": Binary(bytes(16), 4)}

        def code(router, number):
            insert = {"insert": "c", "documents": [{"n": number}], "$db": "away"}
            with closing(RawClient(("127.0.0.1", router.port), 60)) as client:
                reply = client.command(insert | {"lsid": session, "txnNumber": Int64(number)})
            return reply.get("writeErrors", [reply])[0].get("code")

        servers = [*routers, *sets.values()] if routers_first else [*sets.values(), *routers]
        for number, server in enumerate(servers):
            restart_upgraded(server)
            for router in routers:
                until_done(
                    partial(
                        ask,
                        router,
                        {"update": "probes", "updates": [{"q": {}, "u": {}, "upsert": True}]},
                        "config",
                    )
                )
            assert [code(routers[0], number) for _ in range(2)] == [None, 217]
            if not any(router.wrapper for router in routers):
                assert code(routers[1], number) == 217
        assert sorted(row["n"] for row in external.client().away.c.find()) == [*range(len(servers))]


def rename_across_databases(client, number, *readers):
    """Rename a collection over one of another database, and check what each reader sees."""
    source, target = client.staging.c, client.live.c
    documents = [{"_id": n, "k": number, **TYPED, "score": 0} for n in range(300)]
    source.create_index("k")
    source.insert_many(documents)
    target.insert_one({"_id": f"replaced {number}"})
    with client.start_session() as session:
        target.find_one(session=session)
        start = session.operation_time
    client.admin.command("renameCollection", "staging.c", to="live.c", dropTarget=True)
    for reader in readers or [client]:
        wait_until(lambda r=reader: list(r.live.c.find()) == documents, "it has the documents")
        assert list(reader.live.c.index_information()) == ["_id_", "k_1"]
        assert reader.live.list_collection_names() == ["c"]
        assert reader.staging.list_collection_names() == []
        with reader.staging.c.watch(start_at_operation_time=start) as stream:
            assert [event["operationType"] for event in stream][-2:] == ["drop", "invalidate"]
        with reader.live.watch(start_at_operation_time=start) as stream:
            while (event := next(stream))["operationType"] != "rename":
                pass
            assert event["to"] == {"db": "live", "coll": "c"}


@pytest.mark.long
def test_members_of_both_versions_apply_a_rename_to_another_database(release, tmp_path):
    with ExitStack() as stack:
        members, hosts = start_set(stack, release, tmp_path)
        client = stack.enter_context(MongoClient(hosts, replicaSet="rs0", w=3))
        readers = [stack.enter_context(MongoClient(one, directConnection=True)) for one in hosts]
        client.admin.command("ping")
        new, old, _ = sorted(members, key=is_primary)
        upgrade(new)
        for number, member in enumerate((old, new)):
            step_up(member)
            rename_across_databases(client, number, *readers)
        assert len({ask(member, "dbHash", "live")["md5"] for member in members}) == 1


@pytest.mark.long
@pytest.mark.parametrize("config_first", [True, False])
def test_a_rename_to_another_database_works_at_each_step(release, config_first, tmp_path):
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        client = stack.enter_context(MongoClient(routers[0].uri))
        for name in "ab":
            client.admin.command("addShard", hosts[name])
        for db in ("staging", "live"):
            client.admin.command("enableSharding", db, primaryShard="a")
        servers = [sets["config"], sets["a"], routers[0]][:: 1 if config_first else -1]
        for number, server in enumerate(servers):
            restart_upgraded(server)
            until_done(client.live.c.find_one)
            rename_across_databases(client, number)
            assert client.admin.command("checkMetadataConsistency")["cursor"]["firstBatch"] == []


@pytest.mark.long
@pytest.mark.parametrize("version", [*RELEASES][:2])
def test_a_shard_that_another_cluster_has_removed_is_added_unless_it_is_too_old(version, tmp_path):
    """It keeps its identity for a cursor, and so refuses every command but `hello`."""
    with ExitStack() as stack:
        release = checkout_of(RELEASES[version], tmp_path)
        _, hosts, (old, _) = start_cluster(stack, release, tmp_path)
        (tmp_path / "new").mkdir()
        _, _, (new, _) = start_cluster(stack, (), tmp_path / "new")
        for name in "ab":
            ask(old, {"addShard": hosts[name]})
        ask(old, {"enableSharding": "d", "primaryShard": "a"})
        ask(old, {"shardCollection": "d.c", "key": {"_id": "hashed"}})
        c = stack.enter_context(MongoClient(old.uri)).d.c
        c.insert_many({"_id": n} for n in range(2000))
        cursor = c.find().sort("_id").batch_size(2)
        next(cursor)
        reason = "another cluster" if version == LATEST else UPGRADE_PATH
        assert reason in ask(new, {"addShard": hosts["b"]}, check=False)["errmsg"]
        wait_until(lambda: ask(old, {"removeShard": "b"})["state"] == "completed", seconds=60)
        reply = ask(new, {"addShard": hosts["b"]}, check=False)
        if version == LATEST:
            assert reply.get("shardAdded") == "b", reply
        else:
            assert UPGRADE_PATH in reply["errmsg"]
