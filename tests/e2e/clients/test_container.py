"""The container's entry point, invoked as a container engine invokes it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from psdb.container.command_lines import as_psdb
from psdb.container.entrypoint import main
from psdb.launch.options.parsing import parse
from support.downloads import use_mongosh
from support.replication_kit import free_ports
from support.servers import Server

SCRIPT = """
db.createUser({user: process.env.APP_USER, pwd: "p",
  roles: [{role: "readWrite", db: db.getName()}]});
db.things.insertMany([{name: "lamp", at: ISODate("2026-01-02T03:04:05Z"), n: NumberLong(7)},
  {_id: new ObjectId("0123456789abcdef01234567"), tags: ["a", /b/i]}]);
db.things.createIndex({name: 1}, {unique: true});
const other = db.getSiblingDB("other");
other.getCollection("a b").insertOne({found: db.things.find({name: "lamp"}).toArray().length});
db.things.updateOne({name: "lamp"}, {$set: {seen: new Date(0)}});
try { db.things.insertOne({name: "lamp"}); } catch (error) { print("refused: " + error.message); }
use("exact");
db.c.insertOne({_id: 1, long: NumberLong("9007199254740993"), infinite: Infinity});
db.c.insertOne({...db.c.findOne(), _id: 2, int: NumberInt(2.7)});
use("shop");
print(db.things.countDocuments(), db.things.findOne({name: "lamp"}).name);
"""


@pytest.fixture
def mongosh(monkeypatch: pytest.MonkeyPatch) -> None:
    use_mongosh(monkeypatch)


@pytest.mark.external
@pytest.mark.usefixtures("mongosh")
def test_the_first_start_runs_the_scripts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "initdb.d"
    directory.mkdir()
    (directory / "2.js").write_text(SCRIPT, encoding="utf-8")
    (directory / "1.sh").write_text('echo "base $MONGO_INITDB_DATABASE"\n', encoding="utf-8")
    (directory / "notes.txt").write_text("", encoding="utf-8")
    secret = tmp_path / "secret"
    secret.write_text("top\n", encoding="utf-8")
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "root")
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD_FILE", str(secret))
    monkeypatch.setenv("MONGO_INITDB_DATABASE", "shop")
    monkeypatch.setenv("APP_USER", "app")
    dbpath = tmp_path / "data"
    port = str(free_ports(1)[0])
    started: list[Any] = []
    given = ["psdb", "up", "--bind_ip_all", "--dbpath", str(dbpath), "--port", port]
    for _ in range(2):  # the second start finds data
        assert main(given, directory, lambda *what: started.append(what)) == 0
    assert started == [("psdb", given)] * 2
    said = capfd.readouterr().out
    assert said.count("base shop\n") == 1
    assert "refused: E11000 duplicate key error" in said
    assert "\n2 lamp\n" in said
    with Server.up(dbpath) as server:
        with MongoClient(server.uri, username="app", password="p", authSource="shop") as app:
            assert app.shop.things.count_documents({}) == 2
            assert app.shop.things.find_one({"name": "lamp"})["n"] == 7
        with MongoClient(server.uri, username="root", password="top") as root:
            assert root.other["a b"].find_one()["found"] == 1
            exact = {"_id": 2, "long": 2**53 + 1, "infinite": float("inf"), "int": 2}
            assert root.exact.c.find_one(2) == exact


@pytest.mark.external
@pytest.mark.usefixtures("mongosh")
def test_a_script_that_fails_ends_the_start(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "initdb.d"
    directory.mkdir()
    (directory / "1.js").write_text("db.createCollection(nothing)", encoding="utf-8")
    given = ["psdb", "up", "--dbpath", str(tmp_path / "data"), "--port", str(free_ports(1)[0])]
    assert main(given, directory, lambda *_: pytest.fail("it started")) == 1
    assert "nothing is not defined" in "".join(capfd.readouterr())


@pytest.mark.long
def test_bare_flags_go_to_psdb_and_other_programs_run_unchanged() -> None:
    program = [sys.executable, "-m", "psdb.container"]
    help_text = subprocess.run(
        [*program, "psdb", "--version"],
        capture_output=True,
        text=True,
        env=os.environ | {"PATH": f"{Path(sys.executable).parent}:/bin"},
    )
    assert help_text.stdout.startswith("psdb ")
    echo = subprocess.run([*program, "echo", "up"], capture_output=True, text=True)
    assert echo.stdout == "up\n"
    started: list[Any] = []
    main(["--quiet"], Path("/none"), lambda *what: started.append(what))
    assert " ".join(started[0][1]) == "psdb up --bind_ip_all --asMongod --dbpath /data/db --quiet"


@pytest.mark.parametrize(("typed", "command"), [
    ("--replSet rs0",
     "psdb shardsvr --bind_ip_all --dbpath /data/db --noClusterRole --port 27017 --replSet rs0"),
    ("mongod --replSet=rs0 --bind_ip_all --port 5",
     "psdb shardsvr --dbpath /data/db --noClusterRole --replSet=rs0 --bind_ip_all --port 5"),
    ("--configsvr --replSet c --dbpath /x",
     "psdb configsvr --bind_ip_all --configsvr --replSet c --dbpath /x"),
    ("mongos --configdb c/h:1", "psdb router --bind_ip_all --configdb c/h:1"),
    ("mongod --auth", "psdb up --bind_ip_all --dbpath /data/db --auth"),
    ("", "psdb up --bind_ip_all --dbpath /data/db"), ("bash -c true", "bash -c true"),
    ("psdb up --port 5", "psdb up --port 5"),
])  # fmt: skip
def test_flags_select_the_subcommand(typed: str, command: str) -> None:
    found = as_psdb(typed.split())
    assert [word for word in found if word != "--asMongod"] == command.split()
    assert ("--asMongod" in found) == (not typed.startswith(("bash", "psdb")))
    if found[0] == "psdb":
        parse(found[1:])
