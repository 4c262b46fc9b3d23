"""PSDB gives MongoDB's recorded answers, apart from the cases in `known_differences.txt`."""

from __future__ import annotations

import pytest

from parity.known import known_differences
from psdb.compat import recordings
from psdb.compat.replay import replay
from psdb.compat.report import describe
from psdb.compat.runner import Runner
from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from psdb_base.mongodb_versions import CHOICES, LATEST

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def replica_set():
    with ReplicaSet(1, durability="none") as deployment:
        yield deployment


@pytest.fixture(scope="module")
def cluster():
    with ShardedCluster(2, durability="none") as deployment:
        deployment.client().admin.command("balancerStop")
        yield deployment


def check(deployment, area, version=LATEST):
    runner = Runner(deployment.client())
    score = replay(runner, area, version)
    runner.drop_database()
    known = known_differences(runner.topology) | known_differences(str(version))
    unexpected = [failure for failure in score.failures if failure[0].name not in known]
    assert not unexpected, "\n".join(line for each in unexpected[:5] for line in describe(*each))
    assert score.passed


@pytest.mark.sweep("catalog", "change-streams", "constraints", "explain", "pipelines", "status")
@pytest.mark.parametrize("area", recordings.areas())
def test_a_replica_set(replica_set, area):
    check(replica_set, area)


@pytest.mark.long
@pytest.mark.parametrize("area", sorted({*recordings.areas()} - {"oplog"}))
def test_two_shards(cluster, area):
    check(cluster, area)


@pytest.mark.long
def test_a_standalone_server():
    with Standalone(durability="none") as deployment:
        for area in ("catalog", "status", "writes"):
            check(deployment, area)
        score = replay(Runner(deployment.client()), "transactions")
    assert (score.total, score.skipped > 0) == (0, True)


@pytest.mark.workload
@pytest.mark.parametrize("version", ["7.0", "8.0"])
def test_an_older_version(version):
    with ReplicaSet(1, durability="none", mongodb_version=version) as deployment:
        for area in recordings.areas():
            check(deployment, area, CHOICES[version])
