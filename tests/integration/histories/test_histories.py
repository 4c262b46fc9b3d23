"""PSDB's transcript of each history equals MongoDB's. `record` writes the expected ones."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from integration.histories import harness, streams, transactions  # noqa: F401 -- they register
from integration.sharding.conftest import Sharded
from support.replication_kit import Replicas

EXPECTED = harness.recorded()
CASES = [
    key if key.startswith(harness.MEMBER) else pytest.param(key, marks=pytest.mark.long)
    for key in harness.HISTORIES
]


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with Replicas(tmp_path_factory.mktemp("histories"), 1) as replicas:
        replicas.initiate()
        yield replicas.members[0].port


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    running = Sharded(tmp_path_factory.mktemp("histories") / "data", 2, 1)
    running.client.admin.command("balancerStop")
    yield running.ports[0]
    running.close()


@pytest.mark.parametrize("key", CASES)
def test_history(key: str, request: pytest.FixtureRequest) -> None:
    port = request.getfixturevalue(key.partition("/")[0])
    assert harness.transcript_of(key, port) == EXPECTED[key]
