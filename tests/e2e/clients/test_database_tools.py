"""MongoDB's database tools against one process, a replica set, and two shards."""

from __future__ import annotations

import datetime
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from bson import ObjectId, encode
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb.cli import main
from psdb_base.encoding import bson_codec
from support.replication_kit import free_ports
from support.servers import ROOT, Server
from support.waiting import wait_until

PATH = f"{os.environ['PATH']}{os.pathsep}{ROOT / '.tools/bin'}"
KINDS = {
    "one process": (),
    "replica set": ("--replset", "rs0", "--replicas", "2"),
    "two shards": ("--shards", "2"),
}

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(
        shutil.which("mongodump", path=PATH) is None,
        reason="MongoDB's database tools are missing (tests/tools.sh brings them with micromamba)",
    ),
]


@pytest.fixture(scope="module", params=list(KINDS))
def uri(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Provide each topology, with one collection of each kind."""
    path = tmp_path_factory.mktemp("tools") / "data"
    flags = KINDS[request.param]
    running: Any = Cluster(path, *flags) if flags else Server.up(path)
    with running:
        fill(running.uri, sharded="--shards" in flags)
        yield running.uri


def fill(uri: str, *, sharded: bool) -> None:
    with MongoClient(uri) as client:
        db = client.tools
        if sharded:
            client.admin.command("shardCollection", "tools.plain", key={"_id": "hashed"})
        db.plain.insert_many({"_id": n, "a": n, "s": "x" * n} for n in range(200))
        db.plain.create_index("a")
        db.create_collection("weather", timeseries={"timeField": "t", "metaField": "at"})
        db.weather.insert_many(
            {"t": datetime.datetime(2026, 1, 1, n % 24, n % 60), "at": {"city": n % 3}, "c": n}
            for n in range(300)
        )
        db.create_collection("few", capped=True, size=4096, max=5)
        db.few.insert_many({"n": n} for n in range(9))
        db.command("create", "seen", viewOn="plain", pipeline=[{"$match": {"a": {"$gt": 150}}}])


def tool(name: str, uri: str, *arguments: str) -> str:
    """Run a tool and return its output."""
    done = subprocess.run(
        [name, "--uri", uri, *arguments],
        env={**os.environ, "PATH": PATH},
        timeout=100,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def content(uri: str, db: str) -> dict[str, Any]:
    with MongoClient(uri) as client:
        return {
            row["name"]: (
                row["type"],
                row["options"],
                sorted(map(str, client[db][row["name"]].find())),
                row["type"] == "view" or sorted(client[db][row["name"]].index_information()),
            )
            for row in client[db].list_collections()
            if not row["name"].startswith("system.")
        }


def test_dump_and_restore_round_trip(uri: str, tmp_path: Path) -> None:
    tool("mongodump", uri, "--out", str(tmp_path / "all"))
    archive = f"--archive={tmp_path / 'tools.gz'}"
    tool("mongodump", uri, "--db", "tools", "--gzip", archive)
    tool("mongorestore", uri, "--gzip", archive, "--nsFrom", "tools.*", "--nsTo", "back.*")
    before = content(uri, "tools")
    assert len(before["weather"][2]) == 300
    assert content(uri, "back") == before
    tool("mongorestore", uri, "--drop", "--nsInclude", "tools.*", str(tmp_path / "all"))
    assert content(uri, "tools") == before


def test_export_and_import(uri: str, tmp_path: Path) -> None:
    file = str(tmp_path / "plain.json")
    assert "exported 200 records" in tool(
        "mongoexport", uri, "-d", "tools", "-c", "plain", "-o", file
    )
    assert "200 document(s) imported" in tool("mongoimport", uri, "-d", "in", "-c", "a", file)
    with MongoClient(uri) as client:
        both = [list(one.find().sort("_id")) for one in (client["in"].a, client.tools.plain)]
    assert both[0] == both[1]


def test_files(uri: str, tmp_path: Path) -> None:
    file, back = tmp_path / "file", tmp_path / "back"
    file.write_bytes(os.urandom(600_000))
    where = ("-d", "files")
    tool("mongofiles", uri, *where, "-l", str(file), "put", "a")
    assert "a\t600000" in tool("mongofiles", uri, *where, "list")
    tool("mongofiles", uri, *where, "-l", str(back), "get", "a")
    assert back.read_bytes() == file.read_bytes()


def test_statistics_tools(uri: str) -> None:
    assert "net_in" in tool("mongostat", uri, "-n", "1")
    if "replicaSet" in uri:  # MongoDB's routers have no `top` either
        assert "tools.plain" in tool("mongotop", uri, "-n", "1")


def test_typed_columns_are_read_as_mongoimport_reads_them(server, tmp_path):
    cells = {
        "a.b.string()": "12",
        "c.int32()": "7",
        "d.int64()": "7",
        "e.double()": "7",
        "f.decimal()": "1.10",
        "g.boolean()": "TRUE",
        "h.binary(hex)": "0aff",
        "i.auto()": "2.5",
        "j.date(02.01.2006 15:04)": "31.01.2024 17:05",
        "k.date_go(2006-01-02T15:04:05Z07:00)": "2024-01-31T17:05:09+02:00",
        "l.date_ms(yyyy-MM-dd H:mm:ss)": "2024-01-31 17:05:09",
        "m.date_oracle(YYYY-MM-DD HH24:MI:SS)": "2024-01-31 17:05:09",
        "_id.int32()": "1",
    }
    file = tmp_path / "typed.csv"
    file.write_text(f"{','.join(cells)}\n{','.join(cells.values())}\n")
    flags = ["-d", "typed", "--type", "csv", "--headerline", "--columnsHaveTypes", str(file)]
    tool("mongoimport", server.uri, "-c", "theirs", *flags)
    ours = [sys.executable, "-m", "psdb", "import", "--uri", server.uri, "-c", "ours"]
    subprocess.run([*ours, *flags], check=True)
    with MongoClient(server.uri) as client:
        assert encode(client.typed.ours.find_one()) == encode(client.typed.theirs.find_one())
        client.drop_database("typed")


KEYED = '{"k":"a","v":2}\n{"_id":7,"k":"n"}\n{"z":1}\n{"k":null,"v":3}\n'
CSV = "--type csv --headerline"
SHARED_IMPORT_FLAGS = [
    ("--upsertFields k", KEYED),
    ("--upsertFields k,missing", KEYED),
    ("--mode merge --upsertFields k", KEYED),
    ("--mode delete --upsertFields k", KEYED),
    ("--mode upsert", '{"_id":1,"new":true}'),
    ("--drop --jsonArray", '[{"q":{"$regex":"a"},"n":1234567890123456789,"d":{"$date":5}}]'),
    ("--legacy", '{d: ISODate("2020-01-02T03:04:05Z"), "n": NumberLong(5), u: undefined, r: /a/i}'),
    (f"{CSV} --useArrayIndexFields", "at.0,at.1,p.0.x\n1,2.5,x\n"),
    (f"{CSV} --ignoreBlanks", 'a, b.c,d\n" x ", y ,\n'),
    ("--type tsv --headerline", 'a\tb\n"Big" lamp\t3000000000\n'),
    ("--type csv --fields a,b", "1,2,3\n"),
]


@pytest.mark.parametrize(("flags", "text"), SHARED_IMPORT_FLAGS)
def test_shared_flags_store_what_mongoimport_stores(server, tmp_path, flags, text):
    (tmp_path / "input").write_text(text)
    arguments = ["-d", "parity", *flags.split(), str(tmp_path / "input")]
    with MongoClient(server.uri) as client:
        client.drop_database("parity")
        for name in ("ours", "theirs"):
            client.parity[name].insert_many([{"_id": 1, "k": "a", "o": 1}, {"_id": 2, "k": None}])
        tool("mongoimport", server.uri, "-c", "theirs", *arguments)
        assert main(["import", "--uri", server.uri, "-c", "ours", *arguments]) == 0

        def stored(name):
            batches = client.parity[name].find_raw_batches()
            documents = map(bson_codec.decode, bson_codec.split(b"".join(batches)))
            return sorted(
                bson_codec.encode(one | {"_id": 0} if type(one["_id"]) is ObjectId else one)
                for one in documents
            )

        assert stored("ours") == stored("theirs")


@pytest.mark.parametrize(
    "flags",
    [
        "--jsonFormat canonical",
        "--pretty",
        "--jsonArray --sort {_id:-1} --skip 1",
        "--type csv --fields _id,at,a.0,a.1,none,null,raw,text",
    ],
)
def test_shared_flags_write_what_mongoexport_writes(server, tmp_path, flags):
    values = {"at": datetime.datetime(2026, 1, 2), "a": [1.5, {"b": []}], "null": None}
    with MongoClient(server.uri) as client:
        client.drop_database("parity")
        client.parity.c.insert_many(
            {"_id": n, **values, "raw": b"\xab", "text": ' "é"'} for n in range(3)
        )
    arguments = ["-d", "parity", "-c", "c", *flags.split(), "-o"]
    tool("mongoexport", server.uri, *arguments, str(tmp_path / "theirs"))
    assert main(["export", "--uri", server.uri, *arguments, str(tmp_path / "ours")]) == 0
    assert (tmp_path / "ours").read_bytes() == (tmp_path / "theirs").read_bytes()


def test_import_and_export_on_each_topology(uri, tmp_path):
    file, where = tmp_path / "plain.csv", ["--uri", uri, "-d", "generated"]
    with MongoClient(uri) as client:
        if client.is_mongos:
            client.admin.command("shardCollection", "generated.plain", key={"_id": "hashed"})
        file.write_text("n\n" + "".join(f"{n}\n" for n in range(300)))
        assert main(["import", *where, str(file)]) == 0
        assert all(client.generated.plain.find_one(one) for one in client.generated.plain.find())
        expected = file.read_text()
        flags = ["-c", "plain", "-f", "n", "--sort", "{n:1}", "-o", str(file)]
        assert main(["export", *where, *flags]) == 0
        assert file.read_text() == expected
        client.drop_database("generated")


def test_users_are_restored_from_a_dump_and_from_a_backup(tmp_path):
    def uri(server, user):
        return f"mongodb://{user}:secret@127.0.0.1:{server.port}/"

    def first_user(server, name):
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", name, pwd="secret", roles=["root"])

    psdb, backup = [sys.executable, "-m", "psdb"], str(tmp_path / "backup")
    with Server.up(tmp_path / "old", "--auth") as old:
        first_user(old, "ada")
        with MongoClient(uri(old, "ada")) as client:
            client.shop.c.insert_one({"_id": 1})
            inherited = ["dbOwner", {"role": "read", "db": "shop"}]
            client.admin.command("createRole", "clerk", privileges=[], roles=inherited)
            client.admin.command("createUser", "eve", pwd="secret", roles=["clerk"])
        tool("mongodump", uri(old, "ada"), "--out", str(tmp_path / "dump"))
        subprocess.run([*psdb, "backup", "--uri", uri(old, "ada"), backup], check=True)
    subprocess.run([*psdb, "restore", backup, "--dbpath", tmp_path / "restored"], check=True)
    for directory in ("restored", "new"):
        with Server.up(tmp_path / directory, "--auth") as server:
            if directory == "new":
                first_user(server, "bob")
                tool("mongorestore", uri(server, "bob"), str(tmp_path / "dump"))
            with MongoClient(uri(server, "eve")) as client:
                assert client.shop.c.find_one() == {"_id": 1}
                merge = {"_mergeAuthzCollections": 1, "db": "", "tempUsersCollection": "admin.x"}
                assert client.admin.command(merge, check=False)["code"] == 13


@pytest.mark.skipif(not shutil.which("mongodb_exporter"), reason="Percona's exporter is missing")
def test_perconas_exporter(uri):
    (port,) = free_ports(1)
    flags = [f"--mongodb.uri={uri}", f"--web.listen-address=127.0.0.1:{port}", "--collect-all"]
    flags += ["--no-mongodb.direct-connect", "--compatible-mode", "--discovering-mode"]
    with subprocess.Popen(["mongodb_exporter", *flags], stderr=subprocess.PIPE) as exporter:
        try:
            wait_until(lambda: listens(port), strict=True)
            for _ in range(2):  # its first scrape switches the collectors on
                with urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                    text = page.read().decode()
        finally:
            exporter.kill()
            print(exporter.stderr.read().decode())
    for name in ("mongodb_ss_opcounters{", "mongodb_ss_connections{", "mongodb_dbstats_objects{"):
        assert name in text


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("login", ["", "root:secret@"])
def test_a_plain_dump_of_the_default_server_restores(tmp_path: Path, login: str) -> None:
    def run(program: str, server: Server) -> None:
        if login:
            with MongoClient(server.uri) as client:
                client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        command = [program, server.uri.replace("//", f"//{login}"), f"--archive={tmp_path}/all"]
        subprocess.run(command, env={"PATH": PATH}, check=True, timeout=100)

    with Server.up(tmp_path / "source") as source, Server.up(tmp_path / "target") as target:
        fill(source.uri, sharded=False)
        run("mongodump", source)
        run("mongorestore", target)
        with (
            MongoClient(target.uri) as client,
            MongoClient(target.uri, appname="mongodump") as tool,
        ):
            names = ("plain", "weather", "few", "seen")
            assert [client.tools[name].count_documents({}) for name in names] == [200, 300, 5, 49]
            assert "config" in client.list_database_names()
            client.admin.command("shardCollection", "tools.plain", key={"_id": 1})
            assert "config" in tool.list_database_names()
