"""MongoDB itself has every outcome that the explorer permits beside those of one server."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo import ReadPreference
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from psdb_base.errors import Code
from sim.explorer.changes import CHANGES, SHARDED
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import HIGH, KEYS, LOW, MAIN, OTHER, A, B, join
from sim.explorer.driver import RETRYABLE_CODES
from sim.explorer.mongodb import mongo_cluster
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import DB
from support.waiting import wait_until

pytestmark = [pytest.mark.external, pytest.mark.long, pytest.mark.timeout(900)]
mongo = pytest.fixture(mongo_cluster, scope="module", name="mongo")
own_mongo = pytest.fixture(mongo_cluster, name="own_mongo")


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


def test_merge_after_drop(mongo):
    mongo.load(MAIN)
    # Before the last document, the drop could still kill the cursor on one of the shards.
    at_last_document = {"skip": len(KEYS) - 1}
    delay = mongo.fail_point(A, "hangWhileBuildingDocumentSourceMergeBatch", at_last_document)
    with ThreadPoolExecutor() as pool, delay as wait:
        merge = pool.submit(mongo.request, "merge")
        wait()
        assert mongo.change("recreate-database", OTHER) is None
    assert merge.result() is None
    assert mongo.db[OTHER].count_documents({"_id": {"$in": [*KEYS]}}) == len(KEYS)


def test_join_after_drop(mongo):
    mongo.load("both")
    cursor = mongo.db[MAIN].aggregate([{"$limit": 99}, join(OTHER)], batchSize=2)
    assert mongo.change("recreate-database", OTHER) is None
    assert 1000 in {match["v"] for row in cursor for match in row["joined"]}
