"""Revoking a role or dropping a user affects open connections, cursors and transactions at once."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import Int64
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from integration.access.conftest import create_user, deployments, is_router, logged_in, spread
from support.errors import code_of
from support.waiting import wait_until

guarded = deployments("up", "replica set", "two shards")
READ_WRITE = [{"role": "readWrite", "db": "x"}]


@pytest.fixture(scope="module")
def things(guarded):
    with logged_in(guarded, "root") as root:
        spread(root, "x.things")
        root.x.things.insert_many({"_id": n} for n in range(20))
        root.x.others.insert_many({"_id": n} for n in range(20))


@pytest.fixture
def user(guarded, root, things):
    root.admin.command("createUser", "u", pwd="p", roles=READ_WRITE)
    with logged_in(guarded, "u", maxPoolSize=1, retryReads=False) as client:
        yield client
    if root.admin.command("usersInfo", "u")["users"]:
        root.admin.command("dropUser", "u")


def revoke(root):
    root.admin.command("revokeRolesFromUser", "u", roles=READ_WRITE)


def recreate(root):
    root.admin.command("dropUser", "u")
    root.admin.command("createUser", "u", pwd="p", roles=["root"])


@pytest.mark.sweep("replica set-indexes", "two shards-find")
@pytest.mark.parametrize(
    "command",
    [
        {"find": "things", "batchSize": 1},
        {"aggregate": "things", "pipeline": [{"$sort": {"_id": 1}}], "cursor": {"batchSize": 1}},
        {"aggregate": "things", "pipeline": [{"$changeStream": {}}], "cursor": {}},
        {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}},
        {"listCollections": 1, "cursor": {"batchSize": 0}},
        {"listIndexes": "others", "cursor": {"batchSize": 0}},
    ],
    ids=["find", "aggregate", "stream", "database stream", "collections", "indexes"],
)
def test_get_more_needs_the_privileges_of_its_cursor(root, user, command):
    with user.start_session() as session:
        cursor = user.x.command(command, session=session)["cursor"]
        get_more = {"getMore": Int64(cursor["id"]), "collection": cursor["ns"][2:], "batchSize": 1}
        revoke(root)
        assert code_of(user.x.command, get_more, session=session) == 13
        root.admin.command("grantRolesToUser", "u", roles=READ_WRITE)
        root.x.things.insert_one({})
        assert user.x.command(get_more, session=session)["ok"]


@pytest.mark.sweep("up")
def test_get_more_needs_the_privileges_of_every_stage(guarded, root, things):
    create_user(root, "joiner", {"x.things": "find", "x.others": "find"})
    with logged_in(guarded, "joiner") as joiner:
        plain = joiner.x.things.find(batch_size=1)
        joined = joiner.x.things.aggregate([{"$unionWith": "others"}], batchSize=1)
        next(plain), next(joined)
        others = [{"resource": {"db": "x", "collection": "others"}, "actions": ["find"]}]
        root.admin.command("revokePrivilegesFromRole", "joiner", privileges=others)
        assert code_of(next, joined) == 13
        assert len(list(plain)) >= 19


@pytest.mark.sweep("replica set")
def test_a_waiting_change_stream_gets_no_event_after_the_revocation(root, user):
    def is_waiting():
        options = {"allUsers": True, "localOps": is_router(root)}
        rows = root.admin.aggregate([{"$currentOp": options}, {"$match": {"op": "getmore"}}])
        return any(row.get("effectiveUsers") == [{"user": "u", "db": "admin"}] for row in rows)

    with user.x.others.watch(max_await_time_ms=60_000) as stream, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(code_of, next, stream)
        wait_until(is_waiting)
        revoke(root)
        root.x.others.insert_one({})
        assert waiting.result() == 13


@pytest.mark.sweep("replica set")
def test_a_recreated_user_is_a_different_user(guarded, root, user):
    with user.start_session() as session:
        cursor = user.x.command("find", "others", batchSize=1, session=session)["cursor"]
        lsid = session.session_id
        recreate(root)
        assert code_of(user.x.things.find_one) == 13
        assert user.admin.command("connectionStatus")["authInfo"]["authenticatedUsers"] == []
        get_more = {"getMore": Int64(cursor["id"]), "collection": "others", "lsid": lsid}
        with logged_in(guarded, "u") as new, new._conn_for_writes(None, operation="") as connection:
            assert code_of(connection.command, "x", get_more) == 13


def test_logout(user):
    user.admin.command("logout")
    assert code_of(user.x.things.find_one) == 13


@pytest.mark.sweep
@pytest.mark.parametrize("change", [revoke, recreate])
@pytest.mark.parametrize("earlier", [0, 12], ids=["first", "on the fast path"])
def test_commit_needs_the_privileges_of_its_statements(root, user, change, earlier):
    with user.start_session() as session:
        for _ in range(earlier):
            with session.start_transaction():
                user.x.others.insert_one({"kept": True}, session=session)
        session.start_transaction()
        user.x.others.insert_one({"kept": False}, session=session)
        change(root)
        assert code_of(session.commit_transaction) == 13
    assert root.x.others.count_documents({"kept": False}) == 0


def test_a_retried_commit_learns_its_outcome(root, user):
    with user.start_session() as session:
        with session.start_transaction():
            user.x.others.insert_one({"_id": "retried"}, session=session)
        revoke(root)
        session.commit_transaction()
    assert root.x.others.find_one("retried")


@pytest.mark.long
def test_other_routers_follow_within_the_cache_interval(tmp_path):
    interval = ("--setParameter", "userCacheInvalidationIntervalSecs=1")
    flags = ("--auth", "--shards", "1", "--routers", "2", *interval)

    def is_denied():
        try:
            user.x.c.find_one()
        except OperationFailure as error:
            return error.code == 13
        return False

    with Cluster(tmp_path / "data", *flags) as cluster:
        first, second = (
            f"127.0.0.1:{row['port']}" for row in cluster.processes() if row["role"] == "router"
        )
        with MongoClient(first) as anonymous:
            anonymous.admin.command("createUser", "root", pwd="p", roles=["root"])
        with (
            MongoClient(first, username="root", password="p") as root,
            MongoClient(second, username="u", password="p", connect=False) as user,
        ):
            root.admin.command("createUser", "u", pwd="p", roles=READ_WRITE)
            assert not is_denied()
            revoke(root)
            wait_until(is_denied, seconds=20)


@pytest.mark.sweep("replica set")
def test_a_repeated_read_is_authorized_each_time(root, user):
    for _ in range(20):
        assert user.x.things.find_one({"_id": {"$gte": 19, "$lt": 20}}) == {"_id": 19}
    revoke(root)
    assert code_of(user.x.things.find_one, {"_id": {"$gte": 19, "$lt": 20}}) == 13
