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

pytestmark = pytest.mark.timeout(600)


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
    return score.failures


def is_error(answer):
    if "TransientTransactionError" in answer.get("error", {}).get("errorLabels", ()):
        return False  # the driver repeats the transaction
    return any(answer.get(name) for name in ("error", "writeErrors", "nErrors"))


@pytest.mark.long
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


@pytest.mark.parametrize("version", ["7.0", "8.0"])
@pytest.mark.parametrize(
    ("kind", "size"),
    [
        pytest.param(ReplicaSet, 1, marks=pytest.mark.long),
        pytest.param(ShardedCluster, 2, marks=pytest.mark.long),
    ],
)
def test_an_older_version(kind, size, version):
    areas = recordings.areas()
    with kind(size, durability="none", mongodb_version=version) as deployment:
        if kind is ShardedCluster:
            deployment.client().admin.command("balancerStop")
            areas.remove("oplog")
        known = [each for area in areas for each in check(deployment, area, CHOICES[version])]
    accepted = [
        case.name
        for case, found in known
        if is_error(found.expected) and not is_error(found.actual)
    ]
    assert accepted == []
