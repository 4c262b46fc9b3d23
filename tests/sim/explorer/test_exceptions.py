"""MongoDB itself has every outcome that the explorer permits beside those of one server."""

from __future__ import annotations

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from pymongo import MongoClient, ReadPreference
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from psdb_base.errors import Code
from sim.client import SimClient
from sim.explorer.changes import CHANGES, SHARDED
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import HIGH, KEYS, LOW, MAIN, OTHER, SECOND_DB, A, B, C, initial_steps
from sim.explorer.driver import RETRYABLE_CODES, Driver
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import DB, Failure, placement
from support.mongodb import Launcher, find_mongod
from support.waiting import wait_until

pytestmark = [pytest.mark.external, pytest.mark.long, pytest.mark.timeout(900)]
PARAMETERS = (
    "orphanCleanupDelaySecs=0",
    "reshardingMinimumOperationDurationMillis=0",
    "reshardingDelayBeforeRemainingOperationTimeQueryMillis=0",
    "remainingReshardingOperationTimeThresholdMillis=60000",
    "reshardingCriticalSectionTimeoutMillis=600000",
)


class MongoCluster:
    """Runs the explorer's own steps on a MongoDB cluster, with the explorer's driver."""

    def __init__(self, port, stack):
        self._port = port
        self.client = stack.enter_context(MongoClient("127.0.0.1", port))
        self.db = self.client[DB]
        self.shards = {}
        for row in self.client.config.shards.find():
            hosts = row["host"].partition("/")[2].split(",")
            self.shards[row["_id"]] = stack.enter_context(MongoClient(hosts))

    async def connect(self, host, port, factory):
        return (await asyncio.get_running_loop().create_connection(factory, host, port))[1]

    def failure_of(self, steps, context="plain"):
        async def run():
            client = SimClient(self, ("127.0.0.1", self._port), os.urandom(8), timeout_seconds=600)
            driver = Driver(client, CONTEXTS[context])
            try:
                for step in (placement(ping=1), *steps):
                    if isinstance(result := await driver.result_of(step), Failure):
                        return result
                return None
            finally:
                await client.close()

        return asyncio.run(run())

    def load(self, layout):
        for name in (DB, SECOND_DB):
            self.client.drop_database(name)
        assert self.failure_of(initial_steps(layout)) is None

    def change(self, name, target=MAIN):
        return self.failure_of(CHANGES[name].steps(target))

    def request(self, name, context="plain"):
        return self.failure_of(CONTEXTS[context].steps_of(REQUESTS[name]), context)

    @contextmanager
    def fail_point(self, shard, name, **data):
        """Enable a fail point, and yield a function that waits until it is reached."""
        command = self.shards[shard].admin.command
        count = command("configureFailPoint", name, mode="alwaysOn", data=data)["count"]
        try:
            yield lambda: command(
                "waitForFailPoint", name, timesEntered=count + 1, maxTimeMS=120_000
            )
        finally:
            command("configureFailPoint", name, mode="off")

    def failing(self, shard, command, **data):
        return self.fail_point(
            shard, "failCommand", failCommands=[command], failInternalCommands=True, **data
        )


def _mongo():
    mongod = find_mongod(install=False) or pytest.skip("MongoDB is not installed")
    flags = [f"--setParameter={each}" for each in PARAMETERS]
    with Launcher(mongod, "--setParameter=enableTestCommands=1", mongod_flags=flags) as launcher:
        port = launcher.cluster()
        with MongoClient("127.0.0.1", port) as client:
            client.admin.command(
                "addShard", f"{C}/127.0.0.1:{launcher.replica_set(C, 2, '--shardsvr')}"
            )
        yield MongoCluster(port, launcher)


mongo = pytest.fixture(_mongo, scope="module", name="mongo")
own_mongo = pytest.fixture(_mongo, name="own_mongo")


def code_of_reading(cursor):
    with pytest.raises(OperationFailure) as caught:
        list(cursor)
    return caught.value.code


def test_refusals(mongo):
    mongo.load("both")
    for name, request in REQUESTS.items():
        if request.refusals:
            contexts = [
                each
                for each in ("plain", "transaction", "snapshot")
                if CONTEXTS[each].accepts(request.steps)
            ]
            failures = [mongo.request(name, each) for each in contexts]
            assert {each.code for each in failures if each} == set(request.refusals), name
    failure = mongo.request("update-many", "creating-transaction")
    assert failure.code == Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION


@pytest.mark.parametrize(
    "change",
    [
        "recreate",
        "recreate-database",
        "rename",
        "movePrimary",
        "moveCollection",
        "reshard",
        "unshard",
    ],
)
def test_killed_query(mongo, change):
    mongo.load(MAIN if CHANGES[change].needs[0] == SHARDED else "none")
    cursor = mongo.db[MAIN].find(batch_size=2)
    next(cursor)
    assert mongo.change(change) is None
    assert code_of_reading(cursor) == Code.QUERY_PLAN_KILLED


def test_killed_query_on_a_secondary(mongo):
    mongo.load(MAIN)
    assert mongo.change("migrate") is None
    collection = mongo.db.get_collection(MAIN, read_preference=ReadPreference.SECONDARY)
    cursor = collection.find({"k": {"$gte": 8, "$lt": 15}}, batch_size=2)
    next(cursor)
    assert mongo.change("migrate-and-delete") is None
    assert code_of_reading(cursor) == Code.QUERY_PLAN_KILLED


def test_interrupted_command(mongo):
    mongo.load(MAIN)
    with mongo.failing(B, "update", closeConnection=True, namespace=f"{DB}.{MAIN}"):
        assert mongo.request("update-many", "retryable").code in RETRYABLE_CODES
    assert mongo.db[MAIN].count_documents({"v": 11}) == len(KEYS) // 2
    with mongo.failing(B, "getMore", closeConnection=True):
        assert mongo.request("find-all", "retryable").code in RETRYABLE_CODES


def test_conflicting_definitions(mongo):
    mongo.load(MAIN)
    with ThreadPoolExecutor() as pool, mongo.fail_point(A, "moveChunkHangAtStep4") as wait:
        migration = pool.submit(mongo.change, "migrate")
        wait()
        assert mongo.request("createIndexes") is None
    assert migration.result().code == Code.INTERRUPTED


def test_unfinished_index(mongo):
    mongo.load(MAIN)
    delay = mongo.failing(B, "createIndexes", blockConnection=True, blockTimeMS=30_000)
    with ThreadPoolExecutor() as pool, delay:
        build = pool.submit(mongo.request, "createIndexes")
        wait_until(lambda: mongo.db[MAIN].find_one({"k": LOW}, hint="v_1"))
        failure = mongo.change("migrate-and-delete")
    assert build.result() is None
    assert failure.code == Code.OPERATION_FAILED
    assert "CannotCreateCollection" in failure.message


def test_partial_view(mongo):
    mongo.load("none")
    cursor = mongo.db[MAIN].find({"k": {"$gte": LOW}}, sort=[("k", 1)], batch_size=2)
    assert next(cursor)["v"] == 1
    assert mongo.change("commit") is None
    assert [row["v"] for row in cursor if row["k"] == HIGH] == [101]


def test_read_during_commit(mongo):
    mongo.load(MAIN)
    find = mongo.db[MAIN].find_one
    with ThreadPoolExecutor() as pool, mongo.fail_point(B, "hangBeforeCommitingTxn"):
        commit = pool.submit(mongo.change, "commit")
        wait_until(lambda: find({"k": LOW})["v"] == 101, seconds=120)
        assert find({"k": HIGH})["v"] == 1
    assert commit.result() is None


def test_id_of_orphan(mongo):
    mongo.load(MAIN)
    with mongo.fail_point(A, "suspendRangeDeletion"):
        assert mongo.change("exchange-chunks") is None
        failure = mongo.request("update-shard-key", "transaction")
    assert failure.code == Code.DUPLICATE_KEY
    assert "either an orphan for this document" in failure.message


def test_lost_snapshot(mongo):
    mongo.load("both")
    find = mongo.db[MAIN].with_options(read_concern=ReadConcern("snapshot")).aggregate
    cursor = find([{"$unionWith": OTHER}], batchSize=2)
    assert mongo.change("unshard", OTHER) is None
    assert code_of_reading(cursor) == Code.CURSOR_NOT_FOUND


def test_merge_without_database(mongo):
    mongo.client.drop_database(DB)
    assert mongo.request("merge").code == Code.NAMESPACE_NOT_FOUND


def test_stream_of_removed_shard(own_mongo):
    mongo = own_mongo  # the shard does not return

    mongo.load(MAIN)
    with mongo.db[MAIN].watch() as stream:
        token = stream.resume_token
    assert mongo.request("insert") is None
    assert mongo.change("removeShard") is None
    with pytest.raises(OperationFailure) as caught:
        mongo.db[MAIN].watch(resume_after=token).try_next()
    assert caught.value.code == Code.CHANGE_STREAM_HISTORY_LOST
