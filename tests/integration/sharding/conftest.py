"""Clusters with several shards that run in a single server process."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymongo
import pytest

from support.server_bugs import LOGS

HERE = Path(__file__).resolve().parent


class Sharded:
    """A running cluster and one client per router."""

    def __init__(self, dbpath: Path, shards: int, routers: int) -> None:
        log = dbpath.parent / f"{dbpath.name}.log"
        self._log = log.open("w")
        self._process = subprocess.Popen(
            [sys.executable, str(HERE / "serve_local.py"), str(dbpath), str(shards), str(routers)],
            cwd=HERE.parents[1],
            stdout=subprocess.PIPE,
            stderr=self._log,
            text=True,
        )
        LOGS.watch(log, lambda: self._process.poll() is None)
        assert self._process.stdout is not None
        self.ports = [int(port) for port in self._process.stdout.readline().split()]
        assert self.ports, log.read_text()[-3000:]
        self.clients = [pymongo.MongoClient(f"mongodb://127.0.0.1:{port}/") for port in self.ports]
        self.client = self.clients[0]

    def close(self) -> None:
        for client in self.clients:
            client.close()
        self._process.terminate()  # unlike SIGKILL, this lets `make coverage` save its data
        self._process.wait()
        self._log.close()


@pytest.fixture(scope="session")
def sharded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sharded]:
    """Three shards and two routers, shared by the tests of this directory."""
    cluster = Sharded(tmp_path_factory.mktemp("sharded") / "data", 3, 2)
    cluster.client.admin.command("balancerStop")
    yield cluster
    cluster.close()


@pytest.fixture(autouse=True)
def new_sessions(request: pytest.FixtureRequest) -> None:
    """Discard pooled sessions, which a test can invalidate by choosing its own `txnNumber`."""
    if "sharded" in request.fixturenames:
        for client in request.getfixturevalue("sharded").clients:
            client._topology.pop_all_sessions()


@pytest.fixture
def client(sharded: Sharded) -> pymongo.MongoClient:
    return sharded.client


@pytest.fixture
def db(sharded: Sharded, request: pytest.FixtureRequest) -> Iterator[pymongo.database.Database]:
    """A database that is private to the test."""
    name = request.node.name.replace("[", "_").replace("]", "").replace(".", "_")[:50]
    yield sharded.client[name]
    sharded.client.drop_database(name)


@pytest.fixture
def parts(db):
    """A collection with one document on each of two shards."""
    admin, ns = db.client.admin.command, db.parts.full_name
    admin("shardCollection", ns, key={"z": 1})
    admin("split", ns, middle={"z": 5})
    primary = db.client.config.databases.find_one(db.name)["primary"]
    other = db.client.config.shards.find_one({"_id": {"$ne": primary}})["_id"]
    admin("moveChunk", ns, find={"z": 5}, to=other)
    db.parts.insert_many(
        [{"_id": 1, "z": 1, "kg": 3, "v": "x"}, {"_id": 2, "z": 9, "kg": [4, 7], "v": 2**63 - 1}]
    )
    return db.parts


@pytest.fixture
def spread(db: Any) -> Any:
    db.client.admin.command("shardCollection", db.spread.full_name, key={"_id": "hashed"})
    db.spread.insert_many({"_id": n, "a": -n} for n in range(20))
    return db.spread
