from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient

from support.servers import Server


@pytest.fixture
def things(server: Server) -> Iterator[Any]:
    with MongoClient(server.uri) as client:
        yield client.tools.things
        client.drop_database("tools")
