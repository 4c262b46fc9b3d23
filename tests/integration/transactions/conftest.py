"""The servers that transactions are tried on: a member of a replica set, and a default cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from support.replication_kit import Replicas
from support.servers import Server


@pytest.fixture(scope="session")
def replica_set(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    """Give a replica set of one member."""
    with Replicas(tmp_path_factory.mktemp("transactions"), 1) as replicas:
        replicas.initiate()
        yield replicas


@pytest.fixture(params=["member", "router"])
def port(request: pytest.FixtureRequest, server: Server) -> int:
    """Give the port of each."""
    if request.param == "router":
        return server.port
    replicas: Replicas = request.getfixturevalue("replica_set")
    return replicas.members[0].port
