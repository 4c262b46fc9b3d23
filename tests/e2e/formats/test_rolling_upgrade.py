"""A deployment of an earlier release is upgraded server by server, as the upgrade guide says.

The release is extracted from the Git history, and runs with the current dependencies unless
`make test-release` has installed it.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime
from functools import partial
from itertools import count, pairwise
from threading import Event

import pytest
from bson import DBRef
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.tools import status
from psdb_base.encoding.bson_codec import encode
from psdb_base.version import PSDB_VERSION
from psdb_store.options import StoreOptions
from support.forking import PSDB
from support.releases import RELEASES, checkout_of
from support.retries import life_cycle
from support.servers import RawClient, Server
from support.waiting import wait_until
from support.wire_kit import parse_exactly

TYPED = {"owner": DBRef("users", 1), "score": float("nan"), "schema": {"$ref": "#"}}
DOCUMENTS = StoreOptions().eager_documents + 2000
"""Enough for the new version to page the collection at its first start."""


@pytest.fixture(params=RELEASES)
def version(request):
    return request.param


@pytest.fixture
def release(version, tmp_path):
    return checkout_of(RELEASES[version], tmp_path)


def ask(member, command, db="admin", **arguments):
    with MongoClient(member.uri, directConnection=True) as client:
        return client[db].command(command, **arguments)


def version_of(member):
    return ask(member, "buildInfo")["psdb"]["version"]


def is_primary(member):
    return ask(member, "hello")["isWritablePrimary"]


def has_plain_references(member):
    ask(member, "fsync")
    lines = [
        line for path in member.dbpath.rglob("*.jsonl") for line in path.read_bytes().splitlines()
    ]
    return any(b'"$ref"' in line and b"$psdbExact" not in line for line in lines)


def upgrade(member):
    assert member.stop() == 0
    member.wrapper = ()
    member.start()
    wait_until(lambda: ask(member, "hello")["secondary"], "the member is a secondary")
    assert version_of(member) == PSDB_VERSION


def step_up(member):
    wait_until(lambda: ask(member, "replSetStepUp", check=False)["ok"], "the member is elected")
    wait_until(lambda: is_primary(member), "it accepts writes")


def write_and_retry(server, key):
    """Run the `findAndModify` commands of one key, and retry those of all lower keys."""
    retries = [pair for lower in range(1, key) for pair in reversed(life_cycle(lower, "retried"))]
    with closing(RawClient(("127.0.0.1", server.port), 60)) as client:
        for command, value in life_cycle(key, "retried") + retries:
            assert client.command(command | {"$db": "shop"})["value"] == value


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


@pytest.mark.workload
def test_a_rolling_upgrade_loses_no_write(release, version, tmp_path):
    with ExitStack() as stack:
        members = []
        for path in (tmp_path / name for name in "abc"):
            member = Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(path)], path)
            member.wrapper, member.program = release, ("-P", *PSDB)
            members.append(stack.enter_context(member))
        assert list(map(version_of, members)) == [version] * 3
        hosts = [f"127.0.0.1:{member.port}" for member in members]
        rows = [{"_id": n, "host": host} for n, host in enumerate(hosts)]
        ask(members[0], {"replSetInitiate": {"_id": "rs0", "members": rows}})
        db = stack.enter_context(MongoClient(hosts, replicaSet="rs0", w="majority")).shop
        db.items.create_index("u", unique=True)
        db.items.create_index("k")
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        db.create_collection("log")

        def delay(member):
            """Return the error code of a reconfiguration that delays a member, if it has one."""
            leader = next(filter(is_primary, members))
            config = ask(leader, "replSetGetConfig")["config"]
            config["members"][members.index(member)] |= {"priority": 0, "secondaryDelaySecs": 1}
            config["version"] += 1
            return ask(leader, {"replSetReconfig": config}, check=False).get("code")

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
            assert status.collect(hosts[0], check=True)["writable"]
            if version == "0.3.0":
                assert delay(primary) == 188
            if version < "0.6.0":
                assert not any(map(has_plain_references, members))
            upgrade(primary)
            wait_until(lambda: all(map(has_plain_references, members)), "the format changes")
            wait_until(lambda: delay(primary) is None, "the set accepts a delayed member")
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


def start_cluster(stack, release, tmp_path, size=1):
    """Start config servers, two routers, and the sets `a` and `b`, which are not added yet.

    The members after the first of a set have a number in their names.
    """

    def start(name, *arguments):
        server = Server(list(arguments), tmp_path / name)
        server.wrapper, server.program = release, ("-P", *PSDB)
        return stack.enter_context(server)

    sets, hosts = {}, {}
    for name, role in [("config", "configsvr"), ("a", "shardsvr"), ("b", "shardsvr")]:
        names = [name, *(f"{name}{n}" for n in range(1, 1 if name == "b" else size))]
        for one in names:
            sets[one] = start(one, role, "--replSet", name, "--dbpath", f"{tmp_path}/{one}")
        rows = [{"_id": n, "host": f"127.0.0.1:{sets[one].port}"} for n, one in enumerate(names)]
        config = {"_id": name, "members": rows, "configsvr": name == "config"}
        ask(sets[name], {"replSetInitiate": config})
        hosts[name] = f"{name}/{','.join(row['host'] for row in rows)}"
    routers = [start(name, "router", "--configdb", hosts["config"]) for name in ("r0", "r1")]
    return sets, hosts, routers


@pytest.mark.workload
@pytest.mark.timeout(300)
def test_a_cluster_is_upgraded_under_writes_and_migrations(release, version, tmp_path):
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
        admin.command("shardCollection", "shop.old", key={"_id": 1})
        db.old.create_index("t", expireAfterSeconds=1)
        for shard in "ba":
            admin.command("moveChunk", "shop.old", find={"_id": 0}, to=shard, _waitForDelete=True)
        db.old.drop_index("t_1")
        db.old.insert_one({"_id": 0, "t": datetime(2000, 1, 1)})

        with db.watched.watch() as stream:
            db.watched.insert_many({"_id": key} for key in (1.5, "a", {"b": [2]}, 0))
            tokens = [next(stream)["_id"] for _ in range(4)]

        def indexes_on_b():
            return [
                row["name"]
                for row in ask(sets["b"], {"listIndexes": "old"}, "shop")["cursor"]["firstBatch"]
            ]

        if version == "0.3.0":
            assert indexes_on_b() == ["_id_", "t_1"]
        admin.command("shardCollection", "shop.retried", key={"k": 1})
        admin.command("moveChunk", "shop.retried", find={"k": 1}, to="b", _waitForDelete=True)
        keys = count(1)
        with writing(db) as (rounds, wait_for_more):
            for server, shard in zip([*sets.values(), *routers], "babab", strict=True):
                assert server.stop() == 0
                server.wrapper = ()
                server.start()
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
        cluster_id = client.config.version.find_one()["clusterId"]
        assert [ask(sets[name], "shardingState")["clusterId"] for name in "ab"] == [cluster_id] * 2
        wait_until(lambda: indexes_on_b() == ["_id_"], "the leftover index is dropped", seconds=60)
        admin.command("moveChunk", "shop.old", find={"_id": 0}, to="b")
        assert db.old.count_documents({}) == 1
        report = admin.command("checkMetadataConsistency", checkIndexes=True)
        assert report["cursor"]["firstBatch"] == []


@pytest.mark.workload
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", list(RELEASES)[:1])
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
                assert server.stop() == 0
                server.wrapper = ()
                server.start()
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


@pytest.mark.workload
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", list(RELEASES)[:1])
@pytest.mark.parametrize("config_first", [True, False])
def test_a_cluster_is_upgraded_under_moves_and_drops_of_databases(release, config_first, tmp_path):
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, release, tmp_path, size=3)
        client = stack.enter_context(MongoClient([f"127.0.0.1:{one.port}" for one in routers]))
        db, admin = client.shop, client.admin
        for name in "ab":
            until_done(partial(admin.command, "addShard", hosts[name]))
        db.items.insert_many({"_id": n, "u": n, "k": 0} for n in range(DOCUMENTS))
        admin.command("shardCollection", "shop.log", key={"round": "hashed"})
        servers = [*sets.values(), *routers][:: 1 if config_first else -1]
        with (
            writing(db) as (rounds, wait_for_writes),
            repeating(client, move_databases, drop_databases) as wait_for_changes,
        ):
            for server in servers:
                assert server.stop() == 0
                server.wrapper = ()
                server.start()
                wait_for_changes()
                wait_for_writes()
        assert db.items.count_documents({}) == DOCUMENTS + len(rounds)
        assert sum(item["k"] for item in db.items.find({"k": {"$gt": 0}})) == len(rounds)
        assert sorted(entry["round"] for entry in db.log.find()) == sorted(2 * rounds)
        assert admin.command("checkMetadataConsistency")["cursor"]["firstBatch"] == []


@pytest.mark.workload
def test_migrations_keep_the_documents_that_a_release_placed_by_their_last_values(tmp_path):
    def raw(text):
        return RawBSONDocument(encode(parse_exactly(text)))

    with ExitStack() as stack:
        release = checkout_of(RELEASES["0.6.0"], tmp_path)
        sets, hosts, routers = start_cluster(stack, release, tmp_path)
        client = stack.enter_context(MongoClient(routers[0].uri))
        c, admin = client.d.c, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("balancerStop")
        admin.command("enableSharding", "d", primaryShard="a")
        admin.command("shardCollection", "d.c", key={"k": 1})
        c.insert_many([{"_id": 0, "k": 0}, raw('{"_id": 1, "k": 150, "k": 1}')])
        c.insert_one(raw('{"_id": 0, "k": 1, "_id": 2}'))
        admin.command("split", "d.c", middle={"k": 100})
        admin.command("moveChunk", "d.c", find={"k": 100}, to="b")
        for server in [*sets.values(), routers[0]]:
            assert server.stop() == 0
            server.wrapper = ()
            server.start()
        wait_until(lambda: all(map(is_primary, sets.values())))
        ask(sets["a"], {"setParameter": 1, "orphanCleanupDelaySecs": 0})
        wait_until(lambda: not ask(sets["a"], {"count": "rangeDeletions"}, "config")["n"])
        assert admin.command("psdbRecoverStranded", "d.c")["restored"] == 1
        c.insert_one(raw('{"_id": 3, "k": 1, "k": 150}'))
        admin.command("moveChunk", "d.c", find={"k": 0}, to="b", _waitForDelete=True)
        assert sorted(each["_id"] for each in c.find()) == [0, 1, 2, 3]
        assert admin.command("checkMetadataConsistency")["cursor"]["firstBatch"] == []
        with c.watch() as stream:
            c.delete_many({"_id": 2})
            assert next(stream)["documentKey"] == {"k": 1, "_id": 2}


@pytest.mark.workload
def test_documents_that_a_release_stranded_are_recovered(tmp_path):
    at = datetime(2020, 1, 1)
    documents = [{"_id": k, "k": k, "at": at} for k in range(1500)]
    documents[0] |= {"loc": {"type": "Point", "coordinates": [1, 2]}, "t": "word"}
    documents[1]["large"] = "x" * 16_000_000
    indexes = {"geo": ("loc", "2dsphere"), "text": ("t", "text")}
    with ExitStack() as stack:
        sets, hosts, routers = start_cluster(stack, checkout_of("3792afb1", tmp_path), tmp_path)
        client = stack.enter_context(MongoClient(routers[0].uri))
        db, admin = client.d, client.admin
        for name in "ab":
            admin.command("addShard", hosts[name])
        admin.command("balancerStop")
        admin.command("enableSharding", "d", primaryShard="a")
        for name, field in indexes.items():
            db[name].create_index([("k", 1), field])
            admin.command("shardCollection", f"d.{name}", key={"k": 1})
            db[name].insert_many(documents)
            move = {"moveChunk": f"d.{name}", "find": {"k": 0}, "to": "b"}
            admin.command(move, _waitForDelete=name == "text")
            assert db[name].count_documents({}) == 1
        for server in (*sets.values(), routers[0]):
            assert server.stop() == 0
            server.wrapper = ()
            server.start()
        wait_until(db.geo.find_one, "the client has reconnected")
        rows = admin.cursor_command("checkMetadataConsistency")
        counts = [row["details"]["count"] for row in rows if row["type"] == "StrandedDocuments"]
        assert counts == [1499] * len(indexes)
        for name in indexes:
            assert admin.command("psdbRecoverStranded", f"d.{name}")["restored"] == 1499
            assert list(db[name].find().sort("_id")) == documents
            db[name].create_index("k")
        assert not list(admin.cursor_command("checkMetadataConsistency"))
