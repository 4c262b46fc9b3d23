"""A shared replica set of three processes. Tests must leave it as they found it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from e2e.cluster.up import Cluster


@pytest.fixture(scope="module")
def replica_set(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    path = tmp_path_factory.mktemp("set") / "data"
    with Cluster(path, "--replset", "rs0", "--replicas", "3") as cluster:
        yield cluster
