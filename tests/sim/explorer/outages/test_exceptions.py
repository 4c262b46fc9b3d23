"""An outage stops on MongoDB itself what the table of exceptions lets it stop."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from psdb_base.errors import Code
from sim.explorer.changes import CHANGES
from sim.explorer.dataset import MAIN, OTHER, A, C, insert
from sim.explorer.deployments import CONFIG
from sim.explorer.mongodb import mongo_cluster
from sim.explorer.requests import REQUESTS, command

pytestmark = [pytest.mark.external, pytest.mark.long, pytest.mark.timeout(900)]
SECONDS = 10


@pytest.fixture
def mongo():
    with contextmanager(mongo_cluster)(config_members=2) as cluster:
        cluster.load(MAIN)
        assert continuing(cluster, "find-all", "lookup", "merge") == {"find-all", "lookup", "merge"}
        yield cluster


def stops(mongo, *steps):
    try:
        return mongo.failure_of(steps, seconds=SECONDS) is not None
    except TimeoutError:
        return True


def continuing(mongo, *names):
    return {name for name in names if not stops(mongo, *REQUESTS[name].steps)}


@pytest.mark.parametrize("change", ["drop", "rename", "dropDatabase"])
def test_a_shard_without_data_is_down(mongo, change):
    """`change_stream`, `statistics_of_database`, `drop_or_rename`, and `queued_catalog_change`."""
    mongo.kill_all(C)
    assert continuing(mongo, "find-all", "watch", "dbStats", change, "collMod") == {"find-all"}


def test_unfinished_drop(mongo):
    with mongo.failing(C, "_shardsvrDropCollectionParticipant", errorCode=Code.HOST_UNREACHABLE):
        assert not continuing(mongo, "drop", "insert")


def test_unfinished_drop_of_a_database(mongo):
    mongo.load("none")
    mongo.kill_all(C)
    assert not continuing(mongo, "dropDatabase", "insert")


def test_the_config_servers_have_no_majority(mongo):
    """`change_stream` and `catalog_change`."""
    mongo.kill_primary(CONFIG)
    assert continuing(mongo, "find-all", "createIndexes-existing", "watch") == {
        "find-all",
        "createIndexes-existing",
    }
    for step in (command(drop=OTHER), command(collMod=MAIN), command(dropDatabase=1)):
        assert stops(mongo, step)


def test_all_config_servers_are_down(mongo):
    """`merge_without_catalog`."""
    mongo.kill_all(CONFIG)
    assert continuing(mongo, "find-all", "merge") == {"find-all"}


def test_unfinished_move(mongo):
    with ThreadPoolExecutor() as pool, mongo.fail_point(A, "hangBeforeCloningData") as wait:
        move = pool.submit(mongo.failure_of, CHANGES["movePrimary"].steps(MAIN))
        wait()
        assert continuing(mongo, "lookup", "insert") == {"lookup", "insert"}
        for step in (insert(OTHER, [1]), command(create="new"), command(collMod=MAIN)):
            assert stops(mongo, step)
    assert move.result() is None
