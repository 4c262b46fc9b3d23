"""The container's root user, init scripts, configuration file and health check, for every role."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from psdb.container import command_lines, health, health_settings
from psdb.container.command_lines import as_psdb
from psdb.container.entrypoint import main
from psdb.directory.key_file import write_key
from psdb.launch.options.parsing import parse
from support.certificates import Authority
from support.downloads import use_mongosh
from support.forking import run_psdb
from support.replication_kit import free_ports
from support.servers import Server
from support.slices import sample
from support.waiting import wait_until

ROOT = {"username": "root", "password": "secret"}


@pytest.fixture
def key(tmp_path: Path) -> str:
    write_key(tmp_path / "key", os.urandom)
    return str(tmp_path / "key")


@pytest.fixture
def root_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", ROOT["username"])
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", ROOT["password"])


@pytest.fixture
def mongosh(monkeypatch: pytest.MonkeyPatch) -> None:
    use_mongosh(monkeypatch)


def container(dbpath: Path, *flags: str, script: str = "", port: int = 0) -> Server:
    """Run the entry point on a volume, and return the server that it would execute."""
    (dbpath / "lost+found").mkdir(parents=True, exist_ok=True)
    scripts = dbpath.with_suffix(".initdb")
    scripts.mkdir(exist_ok=True)
    if script:
        (scripts / "init.js").write_text(script, encoding="utf-8")
    port = port or free_ports(1)[0]
    arguments = ["mongod", "--bind_ip", "127.0.0.1", "--port", str(port), "--dbpath", str(dbpath)]
    started: list[list[str]] = []
    assert main([*arguments, *flags], scripts, lambda _, argv: started.append(argv)) == 0
    return Server(started[0][1:], dbpath, port)


def connect(server: Server, **login: str) -> MongoClient:
    return MongoClient(server.uri, directConnection=True, **login)


def second_member_votes(client: MongoClient) -> bool:
    return client.admin.command("replSetGetStatus")["votingMembersCount"] == 2


def assert_protected(server: Server) -> None:
    with connect(server) as anonymous:
        for command in (
            {"insert": "c", "documents": [{}]},
            {"createUser": "x", "pwd": "x", "roles": []},
        ):
            with pytest.raises(OperationFailure) as denied:
                anonymous.admin.command(command)
            assert denied.value.code == 13


@pytest.mark.external
@pytest.mark.usefixtures("mongosh")
@pytest.mark.usefixtures("root_user")
@pytest.mark.parametrize("role", sample(["", "--shardsvr", "--configsvr"]))
def test_members_with_the_same_initialization_form_a_set(
    tmp_path: Path, key: str, role: str
) -> None:
    flags = [*role.split(), "--replSet", "rs0", "--keyFile", key]
    servers = [
        container(tmp_path / name, *flags, script=f"db.seed.insertOne({{_id: '{name}'}})")
        for name in "ab"
    ]
    with ExitStack() as stack:
        for server in servers:
            assert_protected(stack.enter_context(server))
        first = stack.enter_context(connect(servers[0], **ROOT))
        members = [{"_id": n, "host": f"127.0.0.1:{s.port}"} for n, s in enumerate(servers)]
        config = {"_id": "rs0", "members": members, "configsvr": role == "--configsvr"}
        first.admin.command("replSetInitiate", config)
        wait_until(lambda: first.admin.command("hello")["isWritablePrimary"], "a primary")
        wait_until(lambda: second_member_votes(first), "the second member votes")
        first.test.command("insert", "seed", documents=[{"_id": "z"}], writeConcern={"w": 2})
        # As in MongoDB, the initiating member's data replaces that of the others.
        for restart in (False, True):
            if restart:
                servers[1].kill()
                servers[1].start()
            with connect(servers[1], **ROOT) as second:
                wait_until(lambda: second.test.seed.distinct("_id") == ["a", "z"], "the data")
            assert_protected(servers[1])


@pytest.mark.long
@pytest.mark.usefixtures("root_user")
def test_an_initialized_volume_becomes_an_arbiter_and_starts_again(tmp_path, key):
    flags = ["--replSet", "rs0", "--keyFile", key]
    servers = [container(tmp_path / name, *flags) for name in ("data", "arbiter")]
    hosts = [f"127.0.0.1:{server.port}" for server in servers]
    members = [{"_id": 0, "host": hosts[0]}, {"_id": 1, "host": hosts[1], "arbiterOnly": True}]
    with servers[0], connect(servers[0], **ROOT) as primary:
        with servers[1]:
            primary.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
            wait_until(lambda: primary.admin.command("hello")["isWritablePrimary"])
            primary.shop.c.insert_one({"_id": 1})
        again = container(tmp_path / "arbiter", *flags, port=servers[1].port)
        with again, connect(again) as arbiter:
            assert health_check(hosts[1]) == 0
            wait_until(lambda: arbiter.admin.command("hello").get("arbiterOnly"))
            wait_until(lambda: primary.shop.c.update_one({}, {"$set": {"n": 1}}).matched_count)


@pytest.mark.long
def test_data_written_after_initialization_is_never_discarded(tmp_path: Path, key: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MONGO_INITDB_ROOT_USERNAME", ROOT["username"])
        patch.setenv("MONGO_INITDB_ROOT_PASSWORD", ROOT["password"])
        used = container(tmp_path / "used", "--replSet", "rs0", "--keyFile", key)
    with (
        Server(["shardsvr", "--dbpath", str(used.dbpath)], used.dbpath) as standalone,
        connect(standalone) as client,
    ):
        client.test.c.insert_one({})
    new = container(tmp_path / "new", "--replSet", "rs0", "--keyFile", key)
    with used, new, connect(new) as client:
        members = [{"_id": n, "host": f"127.0.0.1:{s.port}"} for n, s in enumerate((new, used))]
        with pytest.raises(OperationFailure, match="has data already"):
            client.admin.command("replSetInitiate", {"_id": "rs0", "members": members})


@pytest.mark.external
@pytest.mark.usefixtures("mongosh")
def test_a_script_initiates_the_set_when_there_is_no_root_user(tmp_path: Path) -> None:
    server = container(tmp_path / "data", "--replSet", "rs0", script="rs.initiate({})")
    with server, connect(server) as client:
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"], "a primary")


@pytest.mark.usefixtures("root_user")
def test_a_router_enforces_authentication_and_reports_what_it_skips(
    tmp_path: Path, key: str, capsys: pytest.CaptureFixture[str]
) -> None:
    started: list[list[str]] = []
    router = ["psdb", "router", "--configdb", "c/127.0.0.1:1"]
    assert (
        main([*router, "--keyFile", key], tmp_path / "none", lambda _, argv: started.append(argv))
        == 0
    )
    assert parse(started[0][1:]).auth
    assert "creates no user and runs no init scripts" in capsys.readouterr().err
    with pytest.raises(SystemExit, match="2"):
        main(router, tmp_path / "none", lambda *_: pytest.fail("it started without a key"))


@pytest.mark.parametrize(("line", "auth"), [
    ("mongod --keyFile k", True), ("--replSet rs0 --keyFile=k", True),
    ("mongos --configdb c/h:1 --keyFile k", True),
    ("mongod --keyFile k --transitionToAuth", False), ("psdb shardsvr --keyFile k", True),
])  # fmt: skip
def test_a_key_file_implies_authentication_for_mongod_and_mongos(line: str, auth: bool) -> None:
    assert parse(as_psdb(line.split())[1:]).auth is auth


@pytest.mark.parametrize(("text", "expected"), [
    ("{net: {bindIp: 127.0.0.1}, storage: {dbPath: /x}}", ("up", False, "/x", 27017)),
    ("{replication: {replSetName: rs0}}", ("shardsvr", True, "/data/db", 27017)),
    ("{sharding: {clusterRole: shardsvr}, net: {port: 5}}", ("shardsvr", True, "/data/db", 5)),
    ("{sharding: {clusterRole: configsvr}}", ("configsvr", True, "/data/configdb", 27019)),
])  # fmt: skip
def test_the_configuration_file_overrides_the_defaults(
    tmp_path: Path, text: str, expected: tuple
) -> None:
    (tmp_path / "mongod.conf").write_text(text, encoding="utf-8")
    arguments = as_psdb(["--config", str(tmp_path / "mongod.conf")])
    options = parse(arguments[1:])
    assert (options.command, options.bind_ip_all, options.dbpath, options.port) == expected


@pytest.mark.long
def test_a_set_of_processes_opens_with_the_command_that_its_refusal_names(tmp_path):
    with Cluster(tmp_path / "db", "--replset", "rs0") as cluster:
        cluster.client().shop.o.insert_one({"_id": 1})
    (tmp_path / "conf").write_text("replication: {replSetName: rs0}", encoding="utf-8")
    refused = run_psdb(*as_psdb(["-f", str(tmp_path / "conf"), f"--dbpath={cluster.dbpath}"])[1:])
    assert refused.returncode == 2
    assert f"`psdb up --dbpath {cluster.dbpath}`" in refused.stderr
    with Cluster(cluster.dbpath) as cluster:
        assert cluster.client().shop.o.find_one() == {"_id": 1}


@pytest.mark.external
@pytest.mark.usefixtures("mongosh")
def test_the_health_check_follows_port_and_tls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PSDB_HEALTHCHECK_FILE", str(tmp_path / "health.json"))
    authority = Authority.new(tmp_path)
    tls = ["--tlsMode", "requireTLS", "--tlsCAFile", authority.file]
    tls += ["--tlsCertificateKeyFile", authority.issue("server", unit="servers")]
    server = container(tmp_path / "data", "--shardsvr", *tls, script="db.c.insertOne({})")
    assert health_check() == 1
    with server:
        assert health_check() == 0
        health_settings.record(None)
        assert health_check() == 1


def test_the_health_check_needs_only_the_standard_library(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PSDB_HEALTHCHECK_FILE", str(tmp_path / "health.json"))
    with container(tmp_path / "data") as server:
        assert health_check() == health_check(f"localhost:{server.port}") == 0
    assert health_check() == 1


def health_check(*arguments: str) -> int:
    return subprocess.run([sys.executable, "-IS", health.__file__, *arguments]).returncode


def test_a_server_does_not_start_empty_beside_the_data_of_its_volume(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(command_lines, "DATA", data := tmp_path / "db")
    (data / "journal").mkdir(parents=True)
    (config := tmp_path / "conf").write_text(f"storage: {{dbPath: {tmp_path}/other}}")
    for line in (["--configsvr", "--replSet", "c"], ["-f", str(config)]):
        assert main(line, tmp_path / "none", lambda *_: None) == 2
        assert f"Add --dbpath {data} " in capsys.readouterr().err
        assert as_psdb([*line, "--dbpath", str(data)])[-1] == str(data)


ALIASES = {"MONGODB_INITDB_ROOT_USERNAME": "root", "MONGODB_INITDB_ROOT_PASSWORD": "secret"}


def set_variables(monkeypatch, variables):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


@pytest.mark.sweep
@pytest.mark.parametrize("in_files", [False, True])
def test_the_variables_of_mongodbs_own_images_protect_a_volume(tmp_path, monkeypatch, in_files):
    for name, value in ALIASES.items():
        (tmp_path / name).write_text(f"{value}\n")
        monkeypatch.setenv(*((f"{name}_FILE", str(tmp_path / name)) if in_files else (name, value)))
    monkeypatch.setenv("MONGODB_INITDB_DATABASE", "shop")
    (scripts := tmp_path / "data.initdb").mkdir()
    insert = "db.getSiblingDB('$MONGODB_INITDB_DATABASE').c.insertOne({_id: '$MONGODB_INITDB_ROOT_USERNAME'})"  # noqa: E501
    (scripts / "a.sh").write_text(
        f'{sys.executable} -m psdb shell "$CONNECTION_STRING" --eval "{insert}"'
    )
    for _ in range(2):
        with container(tmp_path / "data") as server, connect(server, **ROOT) as client:
            assert_protected(server)
            assert list(client.shop.c.find()) == [{"_id": "root"}]


@pytest.mark.parametrize("suffix", ["ROOT_USERNAME", "ROOT_PASSWORD", "DATABASE"])
def test_contradicting_variables_are_refused(tmp_path, monkeypatch, capsys, suffix):
    set_variables(monkeypatch, ALIASES | {"MONGODB_INITDB_DATABASE": "a"})
    monkeypatch.setenv(f"MONGO_INITDB_{suffix}", "other")
    assert main(["mongod", "--dbpath", str(tmp_path / "data")], tmp_path, None) == 2
    assert f"MONGODB_INITDB_{suffix} have different values" in capsys.readouterr().err
    assert not list(tmp_path.glob("data/*"))


@pytest.mark.long
@pytest.mark.parametrize("flags", [(), ("--replSet", "rs0")])
def test_a_password_for_a_volume_without_users_is_refused(
    tmp_path, monkeypatch, capsys, key, flags
):
    data, keyed = tmp_path / "data", [*flags, *(["--keyFile", key] if flags else [])]
    with container(data, *flags) as server, connect(server) as client:
        if flags:
            client.admin.command("replSetInitiate")
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        client.shop.c.insert_one({})
    with monkeypatch.context() as patch:
        set_variables(patch, ALIASES)
        assert main(["mongod", "--dbpath", str(data), *keyed], tmp_path / "none", None) == 2
    (command,) = re.findall(r"CONTAINER psdb (.*)", capsys.readouterr().err)
    command = command.replace("NAME", "root").replace("passwordPrompt()", '"secret"')
    with container(data, *flags, port=server.port) as server, connect(server) as client:
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        shell = [sys.executable, "-m", "psdb", *shlex.split(command), "--port", str(server.port)]
        subprocess.run(shell, check=True)
    set_variables(monkeypatch, ALIASES)
    with container(data, *keyed, port=server.port) as server, connect(server, **ROOT) as client:
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        assert_protected(server)
        assert client.shop.c.count_documents({}) == 1


def test_the_health_check_has_its_name_of_the_atlas_image(tmp_path, server, monkeypatch):
    (tmp_path / "psdb-healthcheck").symlink_to(health.__file__)
    (tmp_path / "address").write_text(f"127.0.0.1:{server.port}")
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv(health.VARIABLE, str(tmp_path / "address"))
    runner = [Path(health.__file__).with_name("bin") / "runner", "healthcheck"]
    assert subprocess.run(runner).returncode == 0
    (tmp_path / "address").write_text("")  # during initialization
    assert subprocess.run(runner).returncode == 1
