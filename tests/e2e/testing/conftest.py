"""`psdb.testing` deployments shared within a module. Tests must end the faults they inject."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.server_bugs import LOGS


def watched[T: (ReplicaSet, ShardedCluster, Standalone)](deployment: T) -> T:
    """Check the deployment's logs for internal errors after each test."""
    directory = Path(deployment._running["folder"])
    LOGS.watch(directory / "*.log", directory.exists)
    return deployment


@pytest.fixture(scope="module")
def replica_set() -> Iterator[ReplicaSet]:
    with ReplicaSet() as running:
        yield watched(running)


@pytest.fixture(scope="module")
def cluster() -> Iterator[ShardedCluster]:
    with ShardedCluster(routers=2) as running:
        yield watched(running)


@pytest.fixture(scope="module")
def standalone() -> Iterator[Standalone]:
    with Standalone() as running:
        yield watched(running)
