"""A client of the shared server, and a private database for each change stream test."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.database import Database

from support.servers import Server


@pytest.fixture(scope="session")
def client(server: Server) -> Iterator[MongoClient[dict[str, Any]]]:
    with MongoClient(server.uri) as made:
        yield made


@pytest.fixture
def db(
    client: MongoClient[dict[str, Any]], request: pytest.FixtureRequest
) -> Iterator[Database[dict[str, Any]]]:
    name = request.node.name.replace("[", "_").rstrip("]")[:50].replace(" ", "_")
    client.drop_database(name)
    yield client[name]
    client.drop_database(name)
