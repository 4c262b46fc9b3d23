"""No deployment is open by accident: key files, the localhost exception, warnings and passwords."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from psdb.client.target import Target
from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb.launch.child_arguments import command_line
from psdb.launch.options.parsing import parse
from psdb.status.rendering import render
from psdb.status.report import collect
from psdb.terminal.passwords import without_passwords
from support import processes
from support.servers import Server
from support.waiting import wait_until

WARNING = "Users exist, but authentication is not enforced"


@pytest.mark.parametrize(("security", "flags", "auth"), [
    ("keyFile: k", [], True),
    ("keyFile: k, authorization: disabled", [], True),  # as in MongoDB
    ("keyFile: k, transitionToAuth: true", [], False),
    ("keyFile: k", ["--transitionToAuth"], False),
    ("javascriptEnabled: true", ["--keyFile", "k"], True),
])  # fmt: skip
def test_a_key_file_in_the_configuration_implies_authentication(
    tmp_path: Path, security: str, flags: list[str], auth: bool
) -> None:
    (tmp_path / "conf").write_text(f"security: {{{security}}}", encoding="utf-8")
    for config in (["--config", str(tmp_path / "conf")], [f"-f{tmp_path / 'conf'}"]):
        assert parse(["shardsvr", *config, *flags]).auth is auth


def test_x509_cluster_authentication_in_the_configuration_implies_it_too(tmp_path: Path) -> None:
    tls = "{mode: requireTLS, CAFile: ca, certificateKeyFile: pem}"
    text = f"{{security: {{clusterAuthMode: x509}}, net: {{tls: {tls}}}}}"
    (tmp_path / "conf").write_text(text, encoding="utf-8")
    assert parse(["shardsvr", "--config", str(tmp_path / "conf")]).auth


def test_a_server_warns_about_root_variables_that_it_does_not_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "ada")
    with Server(["shardsvr", "--dbpath", str(tmp_path / "data")], tmp_path / "data") as server:
        assert "WARNING: psdb shardsvr ignores MONGO_INITDB_ROOT_*" in server.log_text()


def create_user_code(cluster: Cluster, address: str) -> int | None:
    try:
        cluster.direct(address).admin.command("createUser", "eve", pwd="p", roles=["root"])
    except OperationFailure as error:
        return error.code
    return 0


@pytest.mark.long
@pytest.mark.parametrize("from_environment", [True, False])
def test_psdb_up_closes_the_localhost_exception(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, from_environment: bool
) -> None:
    if from_environment:
        monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "ada")
        monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", "p")
    with Cluster(tmp_path / "data", "--auth", "--replicas", "2") as cluster:
        if not from_environment:
            cluster.client().admin.command("createUser", "ada", pwd="p", roles=["root"])
        cluster.client(username="ada", password="p").test.c.insert_one({})
        shard = cluster.addresses("shard0")[0]
        old_pid = cluster.pids()[shard]
        cluster.signal(shard, signal.SIGKILL)
        wait_until(lambda: cluster.pids().get(shard, old_pid) != old_pid, "the restart")
        for process in cluster.processes():
            assert create_user_code(cluster, f"127.0.0.1:{process['port']}") == 13, process


def test_only_existing_members_of_a_replica_set_keep_the_exception(tmp_path: Path) -> None:
    layout = Layout.plan(tmp_path, Shape("rs0", replicas=2), 1000, int)

    def bypass(*flags: str) -> list[str | None]:
        options = parse(["up", "--auth", "--keyFile", "k", "--replset", "rs0", *flags])
        children = [parse(command_line(options, layout, member)) for member in layout.processes]
        return [(child.parameters or {}).get("enableLocalhostAuthBypass") for child in children]

    assert bypass() == [None, None]
    (tmp_path / "rs0-0/journal").mkdir(parents=True)
    assert bypass() == [None, "false"]
    assert bypass("--setParameter", "enableLocalhostAuthBypass=true") == ["true", "true"]


def startup_warnings(uri: str, **login: str) -> str:
    with MongoClient(uri, **login) as client:
        return "".join(client.admin.command("getLog", "startupWarnings")["log"])


@pytest.mark.long
@pytest.mark.parametrize("command", ["shardsvr", "up"])
def test_unenforced_users_are_reported(tmp_path: Path, command: str) -> None:
    flags = [command, "--dbpath", str(tmp_path / "data")]
    with Server(flags, tmp_path / "data") as server, MongoClient(server.uri) as client:
        assert collect(Target.parse(f"127.0.0.1:{server.port}"))["unprotected"] == []
        client.admin.command("createUser", "ada", pwd="p", roles=["root"])
    assert WARNING not in server.log_text()
    with Server(flags, tmp_path / "data") as server, Dashboard(server.uri) as dashboard:
        address = f"127.0.0.1:{server.port}"
        assert WARNING in startup_warnings(server.uri)
        assert f"psdb: WARNING: {WARNING}" in server.log_text()
        assert f"WARNING: {WARNING}" in render(collect(Target.parse(address)))
        wait_until(lambda: dashboard.ask("news").get("unprotected") == [address], "the banner")
    with Server([*flags, "--auth"], tmp_path / "data") as server:
        assert WARNING not in startup_warnings(server.uri, username="ada", password="p")
        command_line = [
            sys.executable,
            "-m",
            "psdb",
            "status",
            "--json",
            server.uri,
            "-uada",
            "-pp",
        ]
        assert json.loads(subprocess.check_output(command_line))["unprotected"] == []


@pytest.mark.long
def test_unenforced_users_are_reported_by_a_multi_process_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path / "data", "--routers", "2") as cluster:
        cluster.client().admin.command("createUser", "ada", pwd="p", roles=["root"])
    assert WARNING not in cluster.errors()
    with cluster:
        assert WARNING in cluster.errors()
        for uri in (cluster.uri, cluster.addresses("config")[0]):
            wait_until(lambda uri=uri: WARNING in startup_warnings(uri), "the warning")


@pytest.mark.parametrize(("argument", "redacted"), [
    ("-pS", "-p<password>"),
    ("-p=S", "-p=<password>"),
    ("ada:S@h:1", "ada:<password>@h:1"),
    ("mongodb://a@b.c:S@S@h/", "mongodb://a@b.c:<password>@h/"),
    ("--uri=mongodb+srv://ada:S/S@h/", "--uri=mongodb+srv://ada:<password>@h/"),
    ("mongodb://h:1/?tlsCertificateKeyFilePassword=S@S&tls=true",
     "mongodb://h:1/?tlsCertificateKeyFilePassword=<password>&tls=true"),
    ("h/?tls=true&TLSCERTIFICATEKEYFILE%50ASSWORD=S",
     "h/?tls=true&TLSCERTIFICATEKEYFILE%50ASSWORD=<password>"),
    ("mongodb://h/?authMechanismProperties=AWS_SESSION_TOKEN:S",
     "mongodb://h/?authMechanismProperties=<password>"),
    ("mongodb://ada@h:1/?tls=true", "mongodb://ada@h:1/?tls=true"),
    ("--port=1", "--port=1"),
])  # fmt: skip
def test_passwords_are_redacted_in_every_spelling(argument: str, redacted: str) -> None:
    assert without_passwords([argument]) == [redacted]


@pytest.mark.long
def test_the_process_title_has_no_password(server: Server) -> None:
    with Dashboard(
        f"{server.uri}?tlsCertificateKeyFilePassword=hush", "-uada", "-phush", cold=True
    ) as tool:
        title = processes.command_line(tool.pid)
    assert "dashboard" in title
    assert "hush" not in title


def test_the_key_and_the_layout_are_synced_before_they_are_renamed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[str] = []

    def record(descriptor):
        paths, opened = (tmp_path, *tmp_path.iterdir()), os.fstat(descriptor)
        synced.extend(path.name for path in paths if os.path.samestat(path.stat(), opened))

    for call in ("sync_data", "sync_directory"):
        monkeypatch.setattr(f"psdb_world.platforms.system.{call}", record)
    Layout.plan(tmp_path, Shape(shards=2), 1000, int).write(os.urandom)
    assert synced[-4:] == ["cluster.key.tmp", tmp_path.name, "cluster.json.tmp", tmp_path.name]
