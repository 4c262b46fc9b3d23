"""`psdb link`, and the `mongod` and `mongos` launchers with the command lines of other tools."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
import trustme
from pymongo import MongoClient

import psdb
from psdb.launch.options.parsing import parse
from psdb.mongod.command_line import CommandLine, as_psdb
from psdb.mongod.link import write_launchers
from psdb.mongod.program import main
from psdb_base.limits import MONGODB_VERSION
from support import processes
from support.errors import code_of
from support.forking import run_psdb
from support.servers import Launched, Server
from support.waiting import wait_until


@pytest.fixture
def mongod(tmp_path: Path) -> Path:
    return write_launchers(tmp_path / "it's a bin")[0]


@pytest.fixture(autouse=True)
def _keep_the_title_of_pytest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("psdb.mongod.program.appear_as", lambda *_: True)


def run(*command: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=60)


@contextmanager
def started(*command: object) -> Iterator[tuple[MongoClient[Any], dict[int, Any]]]:
    """Wait for a server as mongodb-runner does. Yield a client, and the log lines by id."""
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            lines: dict[int, Any] = {}
            while 23016 not in lines:
                line = json.loads(process.stdout.readline())
                lines[line["id"]] = line
            port = lines[23016]["attr"]["port"]
            with MongoClient[Any]("127.0.0.1", port, directConnection=True) as client:
                yield client, lines
        finally:
            process.terminate()
            process.communicate()
    assert process.returncode == 0


def options_of(program: str, *arguments: str) -> Any:
    return parse(as_psdb(CommandLine(program, list(arguments))))


def test_link_updates_its_own_launchers_and_keeps_other_programs(tmp_path: Path) -> None:
    for _ in range(2):
        done = run_psdb("link", str(tmp_path))
        assert done.stdout.split() == [str(tmp_path / "mongod"), str(tmp_path / "mongos")]
    (tmp_path / "mongos").write_bytes(b"\x7fELF")
    done = run_psdb("link", str(tmp_path))
    assert done.returncode == 1
    assert "mongos already exists" in done.stderr
    assert (tmp_path / "mongos").read_bytes() == b"\x7fELF"


def test_installing_psdb_adds_no_mongod() -> None:
    assert not list(Path(sys.executable).parent.glob("mongo[ds]"))


@pytest.mark.parametrize(("program", "name"), [("mongod", "db"), ("mongos", "mongos")])
def test_the_version_text(program: str, name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(program, ["--version"]) == 0
    first, rest = capsys.readouterr().out.split("\n", 1)
    assert first == f"{name} version v{MONGODB_VERSION}"
    assert json.loads(rest.removeprefix("Build Info: "))["version"] == MONGODB_VERSION


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("mongod", {"command": "shardsvr", "port": 27017, "dbpath": "/data/db", "auth": False}),
        ("mongod --shardsvr --replSetName a", {"port": 27018, "replSet": "a"}),
        (
            "mongod --configsvr --replSet a",
            {"command": "configsvr", "port": 27019, "dbpath": "/data/configdb"},
        ),
        ("mongos --configdb c/h:1 --nounixsocket", {"command": "router", "port": 27017}),
        ("mongod --keyFile k", {"auth": True}),
        ("mongod --keyFile k --transitionToAuth", {"auth": False}),
        (
            "mongod --verbose=vvv --notablescan",
            {"verbose": 3, "parameters": {"notablescan": "true"}},
        ),
        ("mongod --ipv6", {"bind_ip": "127.0.0.1,::1"}),
        ("mongod --ipv6 --bind_ip 127.0.0.1", {"bind_ip": "127.0.0.1"}),
    ],
)
def test_defaults_are_those_of_mongodb(arguments: str, expected: dict[str, Any]) -> None:
    options = options_of(*arguments.split())
    assert {name: getattr(options, name) for name in expected} == expected


def test_flags_override_the_configuration_file(tmp_path: Path) -> None:
    (file := tmp_path / "mongod.conf").write_text(
        "processManagement: {fork: true, pidFilePath: /run/pid}\n"
        "systemLog: {destination: file, path: /log, logAppend: false}\n"
        "net: {port: 1, unixDomainSocket: {enabled: false}}\n"
        "replication: {replSetName: a}\n"
        "sharding: {clusterRole: configsvr}\n"
    )
    options = options_of("mongod", "--port", "2", "--config", str(file))
    assert (options.fork, options.pidfilepath, options.rotates_log) == (True, "/run/pid", True)
    assert (options.command, options.port, options.logpath) == ("configsvr", 2, "/log")


def test_storage_engine_tuning_is_accepted_with_a_notice(
    capsys: pytest.CaptureFixture[str],
) -> None:
    options_of("mongod", "--storageEngine", "wiredTiger", "--noauth", "--nounixsocket")
    assert capsys.readouterr().err == ""
    options_of("mongod", "--storageEngine=inMemory", "--syncdelay", "0", "--directoryperdb")
    flags = re.findall(r"'(\S+)' has no effect", capsys.readouterr().err)
    assert flags == ["--storageEngine", "--syncdelay", "--directoryperdb"]


@pytest.mark.parametrize(
    "flags",
    [
        "--fork",
        "--noauth --auth",
        "--storageEngine mmapv1",
        "--syslog --logpath x",
        "--clusterIpSourceAllowlist 10.0.0.0/8",
        "--nojournal",
        "--shardsvr",
        "--x",
    ],
)
def test_other_flags_are_rejected_by_name(flags: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as caught:
        main("mongod", flags.split())
    assert caught.value.code == 2
    assert flags.split(maxsplit=1)[0] in capsys.readouterr().err


@pytest.mark.long
def test_a_missing_dbpath_and_one_of_mongodb_are_refused(mongod: Path, tmp_path: Path) -> None:
    done = run(mongod, "--port=0", "--dbpath", tmp_path / "missing")
    assert (done.returncode, "NonExistentPath" in done.stderr) == (100, True)
    (tmp_path / "storage.bson").touch()
    for flag in ("--port=0", "--repair"):
        done = run(mongod, flag, "--dbpath", tmp_path)
        assert (done.returncode, "mongodump --out dump" in done.stderr) == (100, True)
    assert {path.name for path in tmp_path.iterdir()} == {mongod.parent.name, "storage.bson"}


@pytest.mark.long
def test_a_standalone_server_logs_what_launchers_wait_for(mongod: Path, tmp_path: Path) -> None:
    flags = ["--port", "0", "--dbpath", str(tmp_path), "--storageEngine", "wiredTiger", "--noauth"]
    with started(mongod, *flags, "--nounixsocket") as (client, lines):
        assert (lines[23016]["c"], lines[23016]["ctx"]) == ("NETWORK", "listener")
        assert lines[23403]["attr"]["buildInfo"]["version"] == client.server_info()["version"]
        assert not {"setName", "msg"} & client.admin.command("hello").keys()
        options = client.admin.command("getCmdLineOpts")
        assert options["argv"] == ["mongod", *flags, "--nounixsocket"]
        assert "sharding" not in options["parsed"]
        assert code_of(client.admin.command, "_psdbClock") == 59


@pytest.mark.long
def test_a_sharded_cluster(mongod: Path, tmp_path: Path) -> None:
    def initiate(client: MongoClient[Any], name: str) -> str:
        host = "{}:{}".format(*client.address)
        members = [{"_id": 0, "host": host}]
        config = {"_id": name, "configsvr": name == "configsvr", "members": members}
        client.admin.command("replSetInitiate", config)
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        return f"{name}/{host}"

    def member(role: str) -> Any:
        (tmp_path / role).mkdir()
        return started(
            mongod, f"--{role}", "--replSet", role, "--port=0", "--dbpath", tmp_path / role
        )

    with member("configsvr") as (config, _), member("shardsvr") as (shard, _):
        configdb = initiate(config, "configsvr")
        with started(mongod.with_name("mongos"), "--port=0", "--configdb", configdb) as (router, _):
            router.admin.command("addShard", initiate(shard, "shardsvr"))
            router.shop.items.insert_one({"_id": 1})
            assert shard.shop.items.find_one() == {"_id": 1}


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "call"), [("cli", "['shardsvr', *flags]"), ("mongod.program", "'mongod', flags")]
)
def test_fork_executes_a_new_interpreter_as_on_macos(tmp_path, module, call):
    program = (
        f"import sys; from psdb.{module} import main; from psdb.launch import fork_server; "
        f"fork_server.EXECS = True; flags = sys.argv[1:]; sys.exit(main({call}))"
    )
    log = tmp_path / "mongod.log"
    command = [sys.executable, "-c", program, "--dbpath", tmp_path]
    done = run(*command, "--fork", "--logpath", log, "--port=0")
    try:
        assert done.returncode == 0, done.stderr
        port = wait_until(lambda: re.search(r'"port":(\d+)', log.read_text()))[1]
        with MongoClient("127.0.0.1", int(port)) as client:
            pid = client.admin.command("serverStatus")["pid"]
        assert re.findall(r"forked process: (\d+)", done.stdout) == [str(pid)]
        assert "PSDB_READY_DESCRIPTOR" in processes.inspect(pid).environ()  # as of its exec
    finally:
        run(*command, "--shutdown")


@pytest.mark.long
def test_a_cluster_forks(tmp_path):
    command = [sys.executable, "-m", "psdb", "up", "--shards=2", "--port=0", "--dbpath", tmp_path]
    for count in (1, 2):
        done = run(*command, "--fork")
        assert done.returncode == 0, done.stderr
        supervisor = int(re.search(r"forked process: (\d+)", done.stdout)[1])
        try:
            with MongoClient(re.search(r"ready: (\S+)", done.stdout)[1]) as client:
                client.shop.items.insert_one({})
                assert client.shop.items.count_documents({}) == count
                router = client.admin.command("serverStatus")["pid"]
            os.kill(router, signal.SIGKILL)
            log = tmp_path / "supervisor.log"
            wait_until(lambda: log.read_text().count("restarting it") == count)  # noqa: B023
        finally:
            os.kill(supervisor, signal.SIGTERM)
            wait_until(lambda: not processes.runs(supervisor))  # noqa: B023


@pytest.mark.long
def test_the_script_worker_keeps_the_library_path(tmp_path, monkeypatch):
    path = f"{os.environ.get('LD_LIBRARY_PATH', '')}:{tmp_path}".lstrip(":")
    monkeypatch.setenv("LD_LIBRARY_PATH", path)
    with psdb.open(tmp_path) as client:
        client.shop.items.insert_one({})
        assert client.shop.items.find_one({"$where": "true"})
        (worker,) = processes.inspect(client.admin.command("serverStatus")["pid"]).children()
        assert worker.environ()["LD_LIBRARY_PATH"] == path
        assert "PATH" not in worker.environ()


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="other systems show one title")
def test_the_process_has_the_name_and_arguments_of_mongod(mongod: Path, tmp_path: Path) -> None:
    authority = trustme.CA()
    authority.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(
        key := tmp_path / "a key.pem"
    )
    flags = ["--port", "0", "-dbpath", str(tmp_path), "--tlsMode=allowTLS"]
    flags += ["--tlsCAFile", str(key), "--tlsCertificateKeyFile", str(key)]
    flags.append("-tlsCertificateKeyFilePassword")
    with started(mongod, *flags, "x") as (client, _):
        process = processes.inspect(client.admin.command("serverStatus")["pid"])
        assert process.name() == "mongod"
        # A kernel without PR_SET_MM_MAP adds empty arguments.
        assert list(filter(None, process.cmdline())) == [str(mongod), *flags, "<password>"]


def test_fork_and_shutdown(mongod: Path, tmp_path: Path) -> None:
    log, pid = tmp_path / "mongod.log", tmp_path / "mongod.pid"
    log.write_text("old\n")
    command = [mongod, "--fork", "--dbpath", tmp_path, "--logpath", log, "--pidfilepath", pid]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        failed = run(*command, "--logappend", "--port", taken.getsockname()[1])
    assert failed.returncode == 48
    assert "Address already in use" in failed.stderr
    assert log.read_text().startswith("old\n")
    done = run(*command, "--port=0")
    try:
        assert done.stdout.splitlines()[1:] == [
            f"forked process: {int(pid.read_text())}",
            "child process started successfully, parent exiting",
        ]
        port = wait_until(lambda: re.search(r'"port":(\d+)', log.read_text()))[1]
        with MongoClient[Any]("127.0.0.1", int(port)) as client:
            client.shop.items.insert_one({})
    finally:
        stopped = run(mongod, "--shutdown", "--dbpath", tmp_path)
    assert stopped.stdout == f"Killing process with pid: {pid.read_text()}"
    (renamed,) = tmp_path.glob("mongod.log.*")
    assert renamed.read_text().startswith("old\n")
    assert run(mongod, "--shutdown", "--dbpath", tmp_path).returncode == 1


@pytest.mark.long
def test_testserver_provides_the_launcher() -> None:
    script = '"$MONGOMS_SYSTEM_BINARY" --version'
    done = run(sys.executable, "-m", "psdb", "testserver", "--standalone", "--", "sh", "-c", script)
    assert done.stdout.startswith(f"db version v{MONGODB_VERSION}\n")


def test_long_options_with_one_dash() -> None:
    options = options_of("mongod", "-port=5", "-vv", "-auth", "-setParameter", "honorSystemUmask=1")
    assert options_of("mongod", "-pidfilepath", "/run/pid").pidfilepath == "/run/pid"
    assert (options.port, options.verbose, options.auth, options.parameters) == (5, 2, True, {})


@pytest.mark.sweep("reopen")
@pytest.mark.parametrize("mode", ["rename", "reopen"])
def test_log_rotation_after_the_log_was_moved(mongod: Path, tmp_path: Path, mode: str) -> None:
    log = tmp_path / "mongod.log"
    flags = ["--dbpath", tmp_path, "--unixSocketPrefix", tmp_path, "--logRotate", mode]
    assert (
        run(mongod, *flags, "--logappend", "--logpath", log, "--port=0", "--fork").returncode == 0
    )
    try:
        port = wait_until(lambda: re.search(r'"port":(\d+)', log.read_text()))[1]
        with MongoClient[Any]("127.0.0.1", int(port)) as client:
            log.rename(tmp_path / "moved")
            client.admin.command("logRotate")
            client.admin.command("logRotate")
    finally:
        run(mongod, "--shutdown", "--dbpath", tmp_path)
    wait_until(lambda: "Shutting down" in log.read_text())
    assert len(list(tmp_path.glob("mongod.log.*"))) == (mode == "rename")


@pytest.mark.long
def test_syslog(tmp_path: Path) -> None:
    program = (
        "import sys, syslog; from psdb.mongod.program import main;"
        "syslog.syslog = lambda priority, line: print(line, flush=True);"
        "sys.exit(main('mongod', sys.argv[1:]))"
    )
    flags = ("--syslog", "--port=0", "--dbpath", tmp_path)
    with started(sys.executable, "-c", program, *flags) as (client, _):
        assert client.admin.command("logRotate")["ok"] == 1


@pytest.mark.long
def test_the_image_reports_the_version() -> None:
    done = run(sys.executable, "-m", "psdb.container", "mongod", "--version")
    assert done.stdout.startswith(f"db version v{MONGODB_VERSION}\n")


@pytest.mark.long
@pytest.mark.parametrize("module", ["psdb.mongod", "psdb.container"])
def test_repair(tmp_path: Path, module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    data = tmp_path / "data"
    data.mkdir()
    repair = (sys.executable, "-m", module, "mongod", "--dbpath", data, "--repair")
    assert run(*repair).returncode == 0
    server = Server(["shardsvr" if module == "psdb.mongod" else "up", "--dbpath", str(data)], data)
    with server, MongoClient[Any](server.uri) as client:
        client.shop.items.insert_many({"_id": n} for n in range(10))
        assert run(*repair).returncode == 100
    (data if module == "psdb.mongod" else data / "shard0").joinpath("manifest.json").write_text("{")
    assert run_psdb("repair", "--dry-run", "--dbpath", str(data)).returncode == 1
    assert run(*repair).returncode == 0
    with server, MongoClient[Any](server.uri) as client:
        assert client.shop.items.count_documents({}) == 10


@pytest.mark.long
def test_the_steps_of_a_tutorial_with_a_key_file_add_a_shard(tmp_path):
    """It omits `configsvr`, and adds the shard before the first user. `--shardsvr` is needed."""
    (key := tmp_path / "key").write_text("asharedsecret")
    key.chmod(0o600)
    with ExitStack() as stack:

        def start(name, *arguments):
            server = stack.enter_context(
                Launched([*arguments, "--keyFile", str(key)], tmp_path / name)
            )
            host = f"127.0.0.1:{server.port}"
            return host, stack.enter_context(MongoClient(host, directConnection=True)).admin

        sets = {}
        for name, role in {"c": ["--configsvr"], "s": ["--shardsvr"], "plain": []}.items():
            host, admin = start(
                name, "mongod", "--replSet", name, f"--dbpath={tmp_path / name}", *role
            )
            admin.command("replSetInitiate", {"_id": name, "members": [{"_id": 0, "host": host}]})
            wait_until(lambda admin=admin: admin.command("hello")["isWritablePrimary"])
            sets[name] = f"{name}/{host}"
        _, admin = start("router", "mongos", "--configdb", sets["c"])
        assert admin.command("addShard", sets["s"])["shardAdded"] == "s"
        assert code_of(admin.command, "addShard", sets["plain"]) == 20
        admin.command("createUser", "root", pwd="secret", roles=["root"])
        assert code_of(admin.command, "addShard", sets["s"]) == 13
