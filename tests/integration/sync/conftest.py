"""Deployments that the sync tests share. Each test uses a database of its own."""

from __future__ import annotations

import itertools
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest
from pymongo import MongoClient

from integration.sync.harness import Sync
from psdb.testing import ReplicaSet, ShardedCluster
from support.other_engines import MongoReplicaSet

DATABASE_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def deployments(tmp_path_factory):
    """Return a function that starts a deployment on first use, by engine, role and size."""
    started = {}
    with ExitStack() as stack:

        def deployment(engine, role, members):
            key = (engine, role if engine == "psdb" else None, members)
            if key not in started and engine == "psdb":
                started[key] = stack.enter_context(ReplicaSet(members))
            elif key not in started and engine == "cluster":
                started[key] = stack.enter_context(ShardedCluster())
            elif key not in started:
                directory = tmp_path_factory.mktemp("mongod")
                started[key] = stack.enter_context(MongoReplicaSet(directory, members, auth=True))
            return started[key]

        yield deployment


@pytest.fixture
def make_pair(deployments, tmp_path):
    """Return a function that connects a source and a target, such as "psdb-mongod"."""

    @contextmanager
    def connected(direction, members):
        engines = direction.split("-")
        old, new = map(deployments, engines, ("source", "target"), (members, members))
        name = f"db{next(DATABASE_NUMBERS)}"
        sync = Sync(tmp_path / "state", old.uri, new.uri, "--include", f"{name}.*")
        with MongoClient(old.uri) as source, MongoClient(new.uri) as target:
            try:
                yield SimpleNamespace(
                    source=source[name], target=target[name], sync=sync, old=old, new=new
                )
            finally:
                sync.kill()
                for client in (source, target):
                    client.admin.command({"setUserWriteBlockMode": 1, "global": False})
                    client.drop_database(name)

    with ExitStack() as stack:
        yield lambda direction, members=1: stack.enter_context(connected(direction, members))


@pytest.fixture(
    params=[
        "psdb-psdb",
        pytest.param("psdb-mongod", marks=pytest.mark.long),
        pytest.param("mongod-psdb", marks=pytest.mark.long),
    ]
)
def pair(request, make_pair):
    return make_pair(request.param)
