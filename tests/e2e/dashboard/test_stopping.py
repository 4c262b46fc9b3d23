"""Stop ends each kind of long work on every server, or is not offered."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from pymongo import MongoClient, UpdateMany
from pymongo.errors import OperationFailure

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import editor_of
from psdb.testing import ShardedCluster
from support.waiting import wait_until

pytestmark = pytest.mark.long
PANEL = "[aria-label='Running operations']"
ROW = f"{PANEL} tbody tr"
STOP = f"{ROW} button:text-is('Stop'):visible"
IDLE = f"{PANEL} :text('No operations are running')"


@pytest.fixture(scope="module")
def deployment():
    parameters = {"reshardingMinimumOperationDurationMillis": 600_000}
    with (
        ShardedCluster(durability="none", parameters=parameters) as cluster,
        Dashboard(cluster.uri, "--allowWrites") as dashboard,
    ):
        cluster.client().admin.command("balancerStop")
        yield cluster, dashboard


@pytest.fixture
def cluster(deployment):
    return deployment[0]


@pytest.fixture
def db(cluster):
    """Provide `work`, on shard0, with the sharded collection `c` and the unsharded `plain`."""
    with MongoClient(cluster.uri) as client:
        client.admin.command("enableSharding", "work", primaryShard="shard0")
        client.admin.command("shardCollection", "work.c", key={"_id": 1})
        for name in ("c", "plain"):
            client.work[name].insert_many({"_id": n, "k": n} for n in range(200))
        yield client.work
        client.drop_database("work")


@pytest.fixture
def operator(page, deployment):
    return editor_of(page, deployment[1])


@contextmanager
def delayed(cluster, shard, command, seconds):
    """Make a shard wait before it runs a command of another server for the first time."""
    data = {"failCommands": [command], "blockConnection": True, "blockTimeMS": seconds * 1000}
    with MongoClient(cluster.shards[shard]) as client:
        fail_point = {
            "configureFailPoint": "failCommand",
            "data": data | {"failInternalCommands": True},
        }
        client.admin.command(fail_point | {"mode": {"times": 1}})
        yield
        client.admin.command(fail_point | {"mode": "off"})


def assert_ended(page, db):
    page.wait(IDLE)
    assert db.client.admin.command("currentOp", ns={"$regex": "^work"})["inprog"] == []


def layout(db):
    config = db.client.config
    rows = list(config.collections.find({"_id": {"$regex": "^work"}}, {"key": 1, "uuid": 1}))
    return rows, [config.chunks.distinct("shard", {"uuid": row["uuid"]}) for row in rows]


@pytest.mark.parametrize("name", ["c", "plain"])
def test_an_index_build(operator, db, name):
    if name == "c":
        db.client.admin.command("moveRange", "work.c", min={"_id": 1000}, toShard="shard1")
    db[name].insert_many({"_id": n, "a": list(range(n, n + 3000))} for n in range(400, 1600))
    with ThreadPoolExecutor() as pool:
        build = pool.submit(db[name].create_index, "a")
        operator.wait(f"{ROW}:has-text('createIndexes'):has-text('documents')")
        assert len(operator.texts(ROW)) == 1
        operator.click(STOP)
        assert_ended(operator, db)
        with pytest.raises(OperationFailure):
            build.result()
    assert list(db.command("collStats", name)["indexSizes"]) == ["_id_"]


@pytest.mark.parametrize("has_client", [True, False], ids=["awaited", "abandoned"])
@pytest.mark.parametrize(
    "command",
    [
        {"reshardCollection": "work.c", "key": {"k": 1}, "numInitialChunks": 2},
        {"unshardCollection": "work.c", "toShard": "shard1"},
        {"moveCollection": "work.plain", "toShard": "shard1"},
    ],
    ids=lambda command: next(iter(command)),
)
def test_a_resharding(operator, db, command, has_client):
    before = layout(db)
    with ThreadPoolExecutor() as pool:
        request = pool.submit(
            db.client.admin.command, command | ({} if has_client else {"maxTimeMS": 1000})
        )
        if not has_client:
            request.exception()
        operator.wait(f"[aria-label=Balancer]:has-text('{next(iter(command))} is running')")
        assert len(operator.texts(ROW)) == 1
        operator.click(STOP)
        assert_ended(operator, db)
        assert isinstance(request.exception(), OperationFailure)
    assert (layout(db), db.c.count_documents({})) == (before, 200)


def test_a_slow_move_keeps_its_row_until_it_has_been_aborted(operator, cluster, db):
    before = layout(db)
    with delayed(cluster, "shard1", "_shardsvrReceiveBatch", 8), ThreadPoolExecutor() as pool:
        move = pool.submit(
            db.client.admin.command, "moveChunk", "work.c", find={"_id": 0}, to="shard1"
        )
        operator.wait("[aria-label=Balancer]:has-text('moving the range')")
        operator.click(STOP)
        list(operator.dashboard.states(3))
        assert operator.texts(f"{ROW} button:disabled") == ["Stopping"]
        assert_ended(operator, db)
        assert isinstance(move.exception(), OperationFailure)
    assert (layout(db), db.c.count_documents({})) == (before, 200)


def test_the_figures_follow_a_slow_move(operator, cluster, db):
    with (
        delayed(cluster, "shard1", "_shardsvrReceiveBatch", 3),
        delayed(cluster, "shard0", "dbStats", 2),
    ):
        db.client.admin.command("moveChunk", "work.c", find={"_id": 0}, to="shard1")
    *_, state = operator.dashboard.states(5)
    assert state["balance"]["pending"] == []
    assert (
        state["balance"]["sizes"]["shard1"]
        == db.command("collStats", "c")["shards"]["shard1"]["size"]
    )
    operator.wait(".set[aria-label=shard1] .facts:text-is('4.2 kB of data')")


def test_moving_a_database_has_no_button(operator, cluster, db):
    with delayed(cluster, "shard1", "_shardsvrArrive", 5), ThreadPoolExecutor() as pool:
        move = pool.submit(db.client.admin.command, "movePrimary", "work", to="shard1")
        operator.wait(f"{ROW}:has-text('movePrimary'):has-text('It cannot be stopped')")
        assert (len(operator.texts(ROW)), operator.texts(STOP)) == (1, [])
        move.result()


def test_a_search_index_build_shows_the_command_that_ends_it(operator, db):
    words = " ".join(f"w{n}" for n in range(3000))
    db.plain.insert_many({"t": words} for _ in range(3000))
    model = {"name": "s", "definition": {"mappings": {"dynamic": True}}}
    with ThreadPoolExecutor() as pool:
        pool.submit(db.plain.create_search_index, model)
        drop = 'db.getSiblingDB("work").getCollection("plain").dropSearchIndex("s")'
        operator.wait(f"{ROW}:has-text('{drop}')")
        assert (len(operator.texts(ROW)), operator.texts(STOP)) == (1, [])
        db.plain.drop_search_index("s")
        assert_ended(operator, db)


@pytest.mark.parametrize("is_bulk", [False, True], ids=["update", "bulkWrite"])
def test_an_update_is_shown_exactly(operator, db, is_bulk):
    slow = {"$where": "sleep(200); return true", "k": {"$ne": 2**53 + 1}}
    with ThreadPoolExecutor() as pool:
        write = UpdateMany(slow, {"$set": {"done": True}}, namespace="work.c")
        update = pool.submit((db.client if is_bulk else db.c).bulk_write, [write])
        operator.wait(f"{ROW} code:has-text('9007199254740993')")
        operator.click(STOP)
        assert_ended(operator, db)
        assert isinstance(update.exception(), OperationFailure)
    assert db.c.count_documents({"done": True}) < 200


def test_a_merge_of_the_page_outlasts_the_time_limit_until_it_is_stopped(operator, db):
    operator.open("c")
    slow = "{$function: {body: '() => sleep(300)', args: [], lang: 'js'}}"
    operator.run(f"[{{$set: {{a: {slow}}}}}, {{$merge: 'out'}}]")
    operator.click(".output a")
    operator.wait(f"{ROW}:has-text('$merge')")
    wait_until(lambda: float(operator.text(f"{ROW} .duration")[:-2]) > 11)
    operator.click(STOP)
    operator.wait(".toast.failed:has-text('$merge had written to work.out')")
    assert_ended(operator, db)
