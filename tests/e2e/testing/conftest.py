"""Deployments of `psdb.testing` that the tests of a module share; each leaves them whole."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TypeVar

import pytest

from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.server_bugs import LOGS

T = TypeVar("T", ReplicaSet, ShardedCluster, Standalone)


def watched(deployment: T) -> T:
    """Have a test fail that makes one of its servers log a bug."""
    folder = Path(deployment._running["folder"])
    LOGS.watch(folder / "*.log", folder.exists)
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
