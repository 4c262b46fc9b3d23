"""Servers that require authentication, each with an administrator account."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient

from support.servers import Server


def logged_in(server: Server, user: str, source: str = "admin") -> MongoClient[dict[str, Any]]:
    """Connect as a user. Every test user has the password `p`."""
    return MongoClient(
        server.uri,
        username=user,
        password="p",
        authSource=source,
        directConnection=True,
        serverSelectionTimeoutMS=5000,
    )


@pytest.fixture(scope="module", params=["up", "shardsvr"])
def guarded(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Server]:
    """A default cluster or a single member, started with `--auth`."""
    dbpath = tmp_path_factory.mktemp("guarded") / "data"
    with Server([request.param, "--auth", "--dbpath", str(dbpath)], dbpath) as running:
        with MongoClient(running.uri, directConnection=True) as client:
            client.admin.command("createUser", "root", pwd="p", roles=["root"])
        yield running


@pytest.fixture
def root(guarded: Server) -> Iterator[MongoClient[dict[str, Any]]]:
    with logged_in(guarded, "root") as client:
        yield client
