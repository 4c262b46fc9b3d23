"""A private database for each test, on servers that all tests of a worker share."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.database import Database

from e2e.cluster.up import Cluster
from support.servers import Server


@pytest.fixture(scope="session")
def client(server: Server) -> Iterator[MongoClient[dict[str, Any]]]:
    with MongoClient(server.uri, serverSelectionTimeoutMS=5000) as connected:
        yield connected


@pytest.fixture(scope="session")
def member_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A shared shard server that clients reach directly, without a router."""
    dbpath = tmp_path_factory.mktemp("member") / "data"
    with Server(["shardsvr", "--dbpath", str(dbpath)], dbpath) as running:
        yield running


@pytest.fixture(scope="session")
def member_client(member_server: Server) -> Iterator[MongoClient[dict[str, Any]]]:
    with MongoClient(member_server.uri, serverSelectionTimeoutMS=5000) as connected:
        yield connected


@pytest.fixture
def member_db(
    member_client: MongoClient[dict[str, Any]], request: pytest.FixtureRequest
) -> Iterator[Database[dict[str, Any]]]:
    yield from own_database(member_client, request)


@pytest.fixture
def db(
    client: MongoClient[dict[str, Any]], request: pytest.FixtureRequest
) -> Iterator[Database[dict[str, Any]]]:
    yield from own_database(client, request)


def own_database(
    client: MongoClient[dict[str, Any]], request: pytest.FixtureRequest
) -> Iterator[Database[dict[str, Any]]]:
    """Yield a database named after the test, and drop it before and after."""
    name = "cmd_" + re.sub(r"\W", "_", request.node.name)[:50]
    client.drop_database(name)
    yield client[name]
    client.drop_database(name)


@pytest.fixture(scope="module")
def mongos(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MongoClient[dict[str, Any]]]:
    """A client of a router that, unlike the single-process cluster, has no shard of its own."""
    with Cluster(tmp_path_factory.mktemp("mongos") / "data", "--shards", "2") as cluster:
        yield cluster.client()
