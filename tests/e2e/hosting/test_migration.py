"""The guide's migration from the oldest MongoDB that conda-forge has, with its exact commands."""

from __future__ import annotations

import re
import subprocess
from datetime import datetime

import pytest
from bson import Decimal128, Int64
from pymongo import MongoClient

from psdb.container.entrypoint import main as entry_point
from support.downloads import conda_programs, require
from support.errors import code_of
from support.mongodb import Launcher
from support.replication_kit import free_ports
from support.servers import Server
from support.sources import ROOT
from support.waiting import wait_until

GUIDE = (ROOT / "docs/guides/replacing-mongodb.md").read_text(encoding="utf-8")
DUMP, *RESTORES = re.findall(r"(?m)^ +(mongo(?:dump|restore) .*)", GUIDE)
ROOT_USER = {"username": "root", "password": "PASSWORD"}


def run(command, port, directory):
    command = command.replace("27017", str(port))
    done = subprocess.run(command, shell=True, cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stderr


def populate(db):
    db.create_collection("devices", validator={"name": {"$type": "string"}})
    db.devices.insert_many(
        {
            "name": f"n{n}",
            "n": Int64(n),
            "price": Decimal128("1.10"),
            "at": [n, n],
            "text": "a lamp",
        }
        for n in range(50)
    )
    db.devices.create_index("name", unique=True, background=True)
    db.devices.create_index([("text", "text")])
    db.devices.create_index([("at", "2dsphere")])
    db.devices.create_index("n", sparse=True)
    db.devices.create_index("price", partialFilterExpression={"n": {"$gt": 5}})
    db.sessions.create_index("expires", expireAfterSeconds=3600)
    db.sessions.insert_one({"expires": datetime(2100, 1, 1)})
    db.create_collection("events", capped=True, size=4096).insert_many([{"_id": 2}, {"_id": 1}])
    db.create_collection("names", viewOn="devices", pipeline=[{"$project": {"name": 1}}])
    privilege = {"resource": {"db": "app", "collection": "names"}, "actions": ["find"]}
    db.command("createRole", "viewer", privileges=[privilege], roles=[])
    db.command("createUser", "app", pwd="secret", roles=["dbOwner"])
    db.command("createUser", "old", pwd="secret", roles=["viewer"], mechanisms=["SCRAM-SHA-1"])


def contents(db):
    found = {}
    for row in db.list_collections(filter={"name": {"$ne": "system.views"}}):
        collection = db[row["name"]]
        indexes = {} if row["type"] == "view" else collection.index_information()
        for index in indexes.values():
            index.pop("ns", None)  # MongoDB 4.4 removed it
        found[row["name"]] = (row["options"], indexes, list(collection.find()))
    return found


@pytest.mark.external
@pytest.mark.timeout(600)
@pytest.mark.parametrize("role", [[], ["--replSet", "rs0"]], ids=["default", "replica set"])
def test_the_migration_of_the_guide(tmp_path, monkeypatch, role):
    monkeypatch.setenv("PATH", str(ROOT / ".tools" / "bin"), prepend=":")
    require("mongodump")
    old = conda_programs("mongodb-4.2", "mongodb=4.2")
    monkeypatch.setattr("pymongo.common.MIN_SUPPORTED_WIRE_VERSION", 8)
    with Launcher(old / "mongod") as launcher:
        port = launcher.standalone("--auth")
        with MongoClient("127.0.0.1", port) as client:
            client.admin.command("createUser", "root", pwd="PASSWORD", roles=["root"])
        with MongoClient("127.0.0.1", port, **ROOT_USER) as client:
            populate(client.app)
            expected = contents(client.app)
        run(DUMP, port, tmp_path)

    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "root")
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", "PASSWORD")
    (port,), volume, started = free_ports(1), tmp_path / "volume", []
    (key := tmp_path / "key").write_text("sharedsecret")
    key.chmod(0o600)
    line = [
        f"--port={port}",
        "--bind_ip=127.0.0.1",
        f"--dbpath={volume}",
        f"--keyFile={key}",
        *role,
    ]
    assert entry_point(line, tmp_path / "none", lambda _, argv: started.extend(argv)) == 0
    server = Server(started[1:], volume, port)
    with server, MongoClient(server.uri, directConnection=True, **ROOT_USER) as client:
        if role:
            client.admin.command(
                "replSetInitiate",
                {"_id": "rs0", "members": [{"_id": 0, "host": f"127.0.0.1:{port}"}]},
            )
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        client.app.command("createUser", "app", pwd="secret", roles=["dbOwner"])
        client.app.devices.insert_one({"name": "from an initialization script"})
        for restore in RESTORES:
            assert " 0 document(s) failed" in run(restore, port, tmp_path)
    with server:
        with MongoClient(server.uri, username="app", password="secret", authSource="app") as client:
            assert contents(client.app) == expected
            assert client.app.devices.count_documents({"$text": {"$search": "lamps"}}) == 50
            assert code_of(client.app.devices.insert_one, {"name": "n1"}) == 11000
        with MongoClient(server.uri, username="old", password="secret", authSource="app") as client:
            assert client.app.names.find_one()["name"] == "n0"
            assert code_of(client.app.devices.find_one) == 13
