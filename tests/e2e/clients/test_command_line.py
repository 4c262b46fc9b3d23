"""Command-line errors, storage flags and signal handling."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb.cli import program
from psdb.commands.status import _address_and_interval
from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb.launch.child_arguments import command_line
from psdb.launch.options.parsing import as_document, parse
from psdb.launch.serve import store_options
from psdb_base.encoding.bson_codec import encode
from psdb_wire.frames import build_op_msg
from support.forking import run_psdb
from support.servers import Server
from support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.long
def test_errors_print_one_line(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("x")
    cases = [
        (("up", "--port", "0", "--dbpath", str(file)), 100),
        (("up", "--port", "0", "--dbpath", str(tmp_path), "--logpath", "/nonexistent/x"), 1),
        (("router", "--configdb", "nonsense"), 2),
        (("ping", "localhost:x"), 2),
    ]
    for arguments, code in cases:
        done = run_psdb(*arguments)
        assert done.returncode == code, (arguments, done.stdout, done.stderr)
        assert "Traceback" not in done.stderr
        assert len(done.stderr.strip().splitlines()) == 1


@pytest.mark.parametrize(("flag", "value"), [
    ("--cacheSizeMB", "0"), ("--cacheSizeMB", "1.5"), ("--wiredTigerCacheSizeGB", "0.1"),
    ("--wiredTigerCacheSizeGB", "x"), ("--oplogSize", "-3"), ("--oplogMinRetentionHours", "-1"),
])  # fmt: skip
def test_storage_flags_out_of_range(
    flag: str, value: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        parse(["shardsvr", flag, value])
    assert ended.value.code == 2
    assert flag in capsys.readouterr().err


def test_storage_flags_reach_the_store_and_getcmdlineopts() -> None:
    argv = [
        "up",
        "--wiredTigerCacheSizeGB",
        "0.25",
        "--oplogSize",
        "5",
        "--oplogMinRetentionHours",
        "1.5",
    ]
    options = parse(argv)
    settings = store_options(options)
    assert settings.cache_bytes == 2**28
    assert settings.oplog_bytes == 5 * 2**20
    assert settings.oplog_retention_ms == 5_400_000
    shown = as_document(options, argv)
    assert shown["storage"]["wiredTiger"] == {"engineConfig": {"cacheSizeGB": 0.25}}
    assert shown["replication"] == {"oplogSizeMB": 5}
    assert store_options(parse(["up", "--cacheSizeMB", "7"])).cache_bytes == 7 * 2**20
    assert store_options(parse(["up"])).cache_bytes >= 256 * 2**20


def test_storage_flags_reach_the_processes_of_a_cluster(tmp_path: Path) -> None:
    options = parse(["up", "--shards", "2", "--cacheSizeMB", "7", "--oplogSize", "5"])
    ports = iter(range(1000, 2000))
    shape = Shape(shards=2)
    layout = Layout.plan(tmp_path, shape, 0, lambda: next(ports))
    for process in layout.processes:
        line = " ".join(command_line(options, layout, process))
        assert ("--cacheSizeMB=7 --oplogSize=5" in line) == (process.role != "router")


def test_a_router_has_no_storage_flags() -> None:
    with pytest.raises(SystemExit):
        parse(["router", "--configdb", "h:1", "--cacheSizeMB", "5"])


@pytest.mark.long
def test_a_small_cache_serves_all_documents(tmp_path: Path) -> None:
    count = 12_000
    with Server.up(tmp_path / "d", "--cacheSizeMB", "1") as server:
        client: MongoClient[Any] = MongoClient(server.uri)
        things = client.db.things
        things.create_index("n")
        things.insert_many({"_id": i, "n": i % 100, "pad": "x" * 200} for i in range(count))
        client.admin.command("fsync")
        before = [things.count_documents({"pad": {"$gt": ""}}), len(list(things.find({"n": 7})))]
        client.close()
    with Server.up(tmp_path / "d", "--cacheSizeMB", "1") as server:
        client = MongoClient(server.uri)
        things = client.db.things
        assert (
            [things.count_documents({"pad": {"$gt": ""}}), len(list(things.find({"n": 7})))]
            == before
            == [count, count // 100]
        )
        for i in range(0, count, 997):
            things.update_one({"_id": i}, {"$inc": {"n": 1}})
            assert things.find_one({"_id": i}) == {"_id": i, "n": i % 100 + 1, "pad": "x" * 200}
        client.close()
    with Server(
        ["shardsvr", "--dbpath", str(tmp_path / "d/shard0"), "--cacheSizeMB", "1"],
        tmp_path / "d/shard0",
    ) as shard:
        client = MongoClient(shard.uri, directConnection=True)
        assert len(list(client.db.things.find())) == count
        cache = client.admin.command("serverStatus")["storageEngine"]["cache"]
        assert cache["maxBytes"] == 2**20
        assert cache["coldRecords"] > count // 2
        assert cache["recordBytes"] < 2 * 2**20
        assert cache["indexBytes"] > 0
        client.close()


@pytest.mark.long
def test_sigusr1_begins_a_new_log_file(tmp_path: Path) -> None:
    log = tmp_path / "server.log"
    process = subprocess.Popen(
        [
            sys.executable,
            "-m",
            "psdb",
            "up",
            "--port",
            "0",
            "--dbpath",
            str(tmp_path / "d"),
            "--logpath",
            str(log),
        ],
        cwd=ROOT,
        stdout=subprocess.DEVNULL,
    )
    try:
        wait_until(
            lambda: log.exists() and "Waiting for connections" in log.read_text(),
            seconds=20,
            strict=True,
        )
        os.kill(process.pid, signal.SIGUSR1)
        wait_until(lambda: len(list(tmp_path.glob("server.log*"))) == 2, seconds=20, strict=True)
        assert process.poll() is None
    finally:
        process.send_signal(signal.SIGTERM)
        assert process.wait(20) == 0


@pytest.mark.long
@pytest.mark.parametrize("nohup", [False, True])
def test_sighup_stops_the_server_unless_ignored(tmp_path: Path, nohup: bool) -> None:
    server = Server.up(tmp_path / "d", "--quiet")
    kind = "SIG_IGN" if nohup else "SIG_DFL"  # independent of how pytest was started
    first = f"import signal, runpy; signal.signal(signal.SIGHUP, signal.{kind})"
    server.program = ("-c", f"{first}; runpy.run_module('psdb', run_name='__main__')")
    with server, MongoClient(server.uri, serverSelectionTimeoutMS=3000) as client:
        client.d.c.insert_one({})
        server.process.send_signal(signal.SIGHUP)
        if nohup:
            assert client.d.c.count_documents({}) == 1
        else:
            assert server.process.wait(20) == 0
            assert "Shutting down" in server.log_text()
    assert "Connection accepted" not in server.log_text()


@pytest.mark.long
def test_a_full_log_pipe_does_not_block_the_server(tmp_path: Path) -> None:
    """Some test harnesses stop reading after the "PSDB is ready" line."""
    process = subprocess.Popen(
        [sys.executable, "-m", "psdb", "up", "--port", "0", "--dbpath", str(tmp_path / "d")],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    try:
        ready = next(line for line in process.stdout if line.startswith("PSDB is ready: "))
        port = int(ready.rsplit(":", 1)[1])
        hello = {
            "hello": 1,
            "$db": "admin",
            "client": {"driver": {"name": "n", "version": "1"}, "os": {"type": "t" * 128}},
        }
        for _ in range(200):
            with socket.create_connection(("127.0.0.1", port), 10) as client:
                client.sendall(build_op_msg(1, 0, encode(hello)))
                assert b"isWritablePrimary" in client.recv(10_000)
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            assert process.wait(20) == 0
        finally:
            process.kill()
    assert process.stdout.read().count("client metadata") < 200, "the pipe was never full"


@pytest.mark.long
def test_counting_decodes_nothing(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.counting.c.drop()
        client.counting.c.insert_many({"_id": i, "v": i % 3} for i in range(500))
        assert client.counting.c.count_documents({}) == 500
        assert client.counting.c.count_documents({}, skip=10, limit=20) == 20
        assert client.counting.c.count_documents({"v": 1}) == 167


@pytest.mark.parametrize(("cores", "routers"), [(3, 3), (64, 8)])
def test_routers_auto_follows_the_core_count(monkeypatch, cores, routers):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(cores), raising=False)
    assert parse(["up", "--routers", "auto"]).routers == routers


@pytest.mark.long
def test_sigusr1_rotates_the_logs_of_all_processes(tmp_path: Path) -> None:
    with Cluster(tmp_path / "d", "--replset", "rs0", "--replicas", "3") as server:
        server.process.send_signal(signal.SIGUSR1)
        wait_until(lambda: len(list(tmp_path.rglob("*.log.*"))) == 3, seconds=20, strict=True)
        assert server.process.poll() is None


@pytest.mark.parametrize(
    ("arguments", "ending"),
    [
        ("up --dashbord", "did you mean --dashboard?"),
        ("export -c a --jsonarray=1", "did you mean --jsonArray?"),
        ("export --colection=a", "did you mean --collection instead of --colection?"),
        ("router --configDB c/a:1", "did you mean --configdb instead of --configDB?"),
        ("export --db a", "required: -c/--collection"),
        ("up --xylophone", "arguments: --xylophone"),
    ],
)
def test_a_misspelled_flag_gets_a_suggestion(arguments, ending, capsys) -> None:
    with pytest.raises(SystemExit):
        program.main(arguments.split())
    assert capsys.readouterr().err.strip().endswith(ending)


def test_a_tilde_in_a_path_is_the_home_unless_the_path_exists(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/ann")
    (tmp_path / "~/old").mkdir(parents=True)
    assert parse(["up", "--dbpath=~/new"]).dbpath == "/home/ann/new"
    assert parse(["up", "--dbpath=~/old"]).dbpath == "~/old"
    assert program.parse(["journal", "--dbpath=~/a"]).dbpath == ["/home/ann/a"]
    options = program.parse(["export", "-c", "~", "--out=~/a", "--dbpath=~/b"])
    assert (options.out, options.served_directory) == ("/home/ann/a", "/home/ann/b")


def test_watch_takes_an_interval_or_is_followed_by_the_address(capsys) -> None:
    for words, seconds in (
        ("--watch db:1", 2), ("db:1 --watch", 2), ("--watch 0.5 db:1", 0.5), ("db:1 --watch=3", 3),
        ("--watch mongodb://db:1/ --json", 2), ("db:1", None),
    ):  # fmt: skip
        address, interval = _address_and_interval(program.parse(["status", *words.split()]))
        assert ("db:1" in address, interval) == (True, seconds)
    for words in ("--watch 5s", "--watch db:1 db:2", "--watch db:port"):
        assert program.main(["status", *words.split()]) == 2
        assert words.split()[1] in capsys.readouterr().err


def test_a_mongodb_version_can_have_a_patch_number() -> None:
    assert parse(["up", "--mongodb-version", "7.0.14"]).parameters == {"mongodbVersion": "7.0"}
