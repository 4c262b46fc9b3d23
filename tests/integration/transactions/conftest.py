"""The servers for transaction tests: a replica set member and the default cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from support.replication_kit import Replicas
from support.servers import Server


@pytest.fixture(scope="session")
def replica_set(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    """A replica set with one member."""
    with Replicas(tmp_path_factory.mktemp("transactions"), 1) as replicas:
        replicas.initiate()
        yield replicas


@pytest.fixture(params=["member", "router"])
def port(request: pytest.FixtureRequest, server: Server) -> int:
    """The port of the member or of the router."""
    if request.param == "router":
        return server.port
    replicas: Replicas = request.getfixturevalue("replica_set")
    return replicas.members[0].port
