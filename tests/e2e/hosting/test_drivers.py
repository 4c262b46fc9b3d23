"""Old and current drivers of other languages, with authentication and compression."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from pathlib import Path

import bson
import pytest
from bson import Binary
from pymongo import MongoClient
from pymongo.synchronous.pool import Connection

from support.downloads import installed, java_packages, require
from support.servers import Server
from support.wire_kit import build_op_query

PROGRAMS = Path(__file__).parent / "drivers"
# CI runs one old and one current driver of Node. The others need large downloads or a compiler.
every_driver = pytest.mark.skipif(not os.environ.get("PSDB_WHOLE"), reason="needs PSDB_WHOLE=1")


@pytest.fixture(scope="module", params=["up", "shardsvr"])
def server(request, tmp_path_factory):
    dbpath = tmp_path_factory.mktemp("drivers") / "data"
    # As with MongoDB 8.3, version 3 of the Java driver cannot log in without this parameter.
    flags = ["--auth", "--setParameter=buildInfoAuthMode=versionOnlyIfPreAuth"]
    with Server([request.param, *flags, "--dbpath", str(dbpath)], dbpath) as running:
        with MongoClient(running.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        with MongoClient(running.uri, username="root", password="secret") as client:
            client.app.command("createUser", "app", pwd="secret", roles=["readWrite"])
        yield running


def check(server, *command, compressors=("zlib",), after=()):
    """Run a client with each mechanism and compressor, as a user of the database `app`."""
    variants = ["", "authMechanism=SCRAM-SHA-1&", "authMechanism=SCRAM-SHA-256&"]
    with MongoClient(server.uri, username="root", password="secret") as client:

        def compressed_bytes(name):
            counters = client.admin.command("serverStatus")["network"]["compression"]
            return counters[name]["decompressor"]["bytesIn"]

        for at, variant in enumerate(variants):
            name = compressors[at % len(compressors)]
            before = compressed_bytes(name)
            uri = f"mongodb://app:secret@127.0.0.1:{server.port}/app?{variant}compressors={name}"
            result = subprocess.run(
                [*command, uri, *after], capture_output=True, text=True, timeout=60
            )
            assert result.stdout.splitlines()[-1:] == ["22 21"], result.stderr
            assert compressed_bytes(name) > before


def op_query(server, db, command, count=-1):
    with socket.create_connection(("127.0.0.1", server.port), 10) as connection:
        connection.sendall(build_op_query(1, f"{db}.$cmd", bson.encode(command), count))
        with connection.makefile("rb") as replies:
            return bson.decode(replies.read(int.from_bytes(replies.read(4), "little") - 4)[32:])


def test_the_commands_that_old_drivers_send_as_op_query(server):
    build = op_query(server, "admin", {"buildinfo": 1})
    assert build["versionArray"][0] == 8
    assert "gitVersion" not in build
    start = {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=app,r=YWJjZGVm"}
    salts = [
        op_query(server, db, start)["payload"].split(b",")[1] for db in ("app", "app", "admin")
    ]
    assert salts[0] == salts[1] != salts[2]  # the user is looked up in the query's database
    for name in ("ping", "getLastError", "HELLO"):
        assert op_query(server, "admin", {name: 1})["code"] == 352
    codes = [op_query(server, "admin", {"isMaster": 1}, count).get("code") for count in (1, 0, 7)]
    assert codes == [None, 16979, 16979]


@pytest.mark.sweep("shardsvr-SCRAM-SHA-256")
@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-1", "SCRAM-SHA-256"])
def test_a_user_with_one_mechanism_logs_in_without_naming_it(server, mechanism):
    with MongoClient(server.uri, username="root", password="secret") as client:
        client.app.command("createUser", mechanism, pwd="p", roles=["read"], mechanisms=[mechanism])
    with MongoClient(server.uri, username=mechanism, password="p", authSource="app") as client:
        assert client.app.missing.find_one() is None


def test_a_speculative_login_in_the_wrong_database_gets_no_challenge(server):
    """Version 4.2 of the Java driver always tries `admin` first."""
    start = {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=app,r=YWJjZGVm"}
    for db in ("admin", "app"):
        hello = {"isMaster": 1, "speculativeAuthenticate": start | {"db": db}}
        assert ("speculativeAuthenticate" in op_query(server, "admin", hello)) == (db == "app")


def test_the_last_step_of_a_login_may_repeat_the_signature(server, monkeypatch):
    """Version 4.2 and earlier of the Java driver send it instead of an empty payload."""
    command = Connection.command

    def as_old_java(self, db, body, *arguments, **options):
        body = {name: value for name, value in body.items() if name != "options"}
        body.pop("speculativeAuthenticate", None)
        if body.get("payload") == Binary(b""):
            body["payload"] = b"v=signature"
            repeated.append(body)
        return command(self, db, body, *arguments, **options)

    repeated = []
    monkeypatch.setattr(Connection, "command", as_old_java)
    with MongoClient(server.uri, username="app", password="secret", authSource="app") as client:
        assert client.app.missing.find_one() is None
    assert repeated


@pytest.mark.external
@pytest.mark.parametrize(
    "version",
    [
        "3.6.12",
        "6.21.0",
        *(pytest.param(v, marks=every_driver) for v in ("3.5.11", "3.7.4", "4.17.2", "5.9.2", "7")),
    ],
)
def test_node(server, version):
    npm = [require("npm"), "install", "--no-audit", "--omit=optional", f"mongodb@{version}"]
    directory = installed(f"node-{version}", lambda directory: [*npm, "--prefix", directory])
    # The legacy topology of version 3 takes its compressors only from an option.
    options = {"compression": {"compressors": ["zlib"]}} if version < "4" else {}
    driver = directory / "node_modules" / "mongodb"
    check(server, "node", PROGRAMS / "client.js", driver, after=[json.dumps(options)])


@every_driver
@pytest.mark.external
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", ["3.12.14", "4.0.6", "4.2.3", "4.11.5", "5.17.0"])
def test_java(server, version):
    jars = java_packages("org.mongodb", "mongodb-driver-sync", version) / "*"
    check(server, require("java"), "--class-path", jars, PROGRAMS / "Client.java")


def go_program(name):
    """Build a program of `PROGRAMS`, and return its path."""
    require("go")
    script = (
        'cp "$0" . && go mod init client && go get go.mongodb.org/mongo-driver/v2@v2.11.0 '
        "&& go mod tidy && go build"
    )
    command = ["sh", "-c", script, PROGRAMS / f"{name}.go"]
    return installed(f"go-2.11.0-{name}", lambda _: command) / "client"


@every_driver
@pytest.mark.external
@pytest.mark.timeout(600)
def test_go(server):
    check(server, go_program("client"), compressors=("zlib", "snappy", "zstd"))


@every_driver
@pytest.mark.external
@pytest.mark.timeout(600)
@pytest.mark.parametrize("options", ["", "compressors=zstd"])
def test_go_with_repeated_names(server, options):
    """The expected output is that of MongoDB 8.3."""
    uri = f"mongodb://app:secret@127.0.0.1:{server.port}/app?{options}"
    output = subprocess.check_output([go_program("repeated_names"), uri], text=True, timeout=60)
    assert output.splitlines() == [
        "range [{6} {7}]",
        "or [{3}]",
        "ne 8",
        "view [{6} {7}]",
        "validator [121]",
        "set [{0} {6} {7}]",
        "inc [40]",
        "sort [7472500]",
        "deleted 2",
    ]
