"""Deployments with `--auth`, each with the user `root`. Every password is `p`."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from integration.access.matrix import privilege
from support.servers import Server


def logged_in(server, user, source="admin", **options):
    return MongoClient(
        "127.0.0.1",
        server.port,
        username=user,
        password="p",
        authSource=source,
        directConnection=True,
        serverSelectionTimeoutMS=5000,
        **options,
    )


def create_user(root, name, privileges):
    """Create a user in `admin` with a role of the same name; see `privilege` for the arguments."""
    rows = [privilege(*item) for item in privileges.items()]
    root.admin.command("createRole", name, privileges=rows, roles=[])
    root.admin.command("createUser", name, pwd="p", roles=[name])


@contextmanager
def deployment(kind, dbpath):
    """Start `up` (one process), `shardsvr`, `replica set` (one member) or `two shards`."""
    if kind == "two shards":
        server = Cluster(dbpath, "--auth", "--shards", "2")
    elif kind == "replica set":
        server = Cluster(dbpath, "--auth", "--replset", "rs0")
    else:
        server = Server([kind, "--auth", "--dbpath", str(dbpath)], dbpath)
    with server:
        with MongoClient("127.0.0.1", server.port, directConnection=True) as client:
            client.admin.command("createUser", "root", pwd="p", roles=["root"])
        yield server


def deployments(*kinds):
    """Return a `guarded` fixture that runs the tests of a module on each kind of deployment."""

    @pytest.fixture(scope="module", params=kinds, name="guarded")
    def fixture(request, tmp_path_factory):
        with deployment(request.param, tmp_path_factory.mktemp("guarded") / "data") as server:
            yield server

    return fixture


guarded = deployments("up", "shardsvr")


@pytest.fixture
def root(guarded):
    with logged_in(guarded, "root") as client:
        yield client


def is_router(client):
    return client.admin.command("hello").get("msg") == "isdbgrid"


def spread(root, ns):
    """Shard a collection by the hash of `_id` if the deployment has several shards."""
    if is_router(root) and len(root.admin.command("listShards")["shards"]) > 1:
        root.admin.command("shardCollection", ns, key={"_id": "hashed"})
