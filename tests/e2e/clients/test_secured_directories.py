"""What was secured stays secured: through restarts, growth, copies, repairs and new members."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest
from pymongo import MongoClient

import psdb
from e2e.cluster.up import Cluster
from psdb.directory.key_file import write_key
from psdb.launch.options.parsing import parse
from support.backup_kit import good
from support.errors import code_of
from support.forking import run_psdb
from support.manual_cluster import SETS, ByHand
from support.releases import LATEST, RELEASES, checkout_of
from support.replication_kit import Replicas, free_ports
from support.servers import Launched, Server
from support.waiting import wait_until

MARK = "auth.required"
LOGIN = {"username": "ada", "password": "p"}
NO_USER = "but no user exists"
TOPOLOGIES = [(), ("--replset", "rs0"), ("--routers", "2")]


def secure(uri):
    """Create the first user through the localhost exception, and store a document."""
    with MongoClient(uri) as client:
        client.admin.command("createUser", "ada", pwd="p", roles=["root"])
    with MongoClient(uri, **LOGIN) as client:
        client.shop.o.insert_one({"_id": "secret"})


def assert_secured(uri, **options):
    with MongoClient(uri, **options) as client:
        assert code_of(client.shop.o.find_one) == 13
        assert code_of(client.admin.command, "createUser", "eve", pwd="p", roles=["root"]) == 13
    with MongoClient(uri, **LOGIN, **options) as client:
        assert client.shop.o.find_one() == {"_id": "secret"}


def assert_open(uri):
    with MongoClient(uri) as client:
        assert client.shop.o.find_one() == {"_id": "secret"}


def refusal(*arguments):
    done = run_psdb(*map(str, arguments), "--port", "0")
    assert done.returncode == 2, done.stdout + done.stderr
    assert "is marked as secured" in done.stderr
    return done.stderr


def printed_commands(output):
    return [
        shlex.split(line, comments=True)[1:] for line in output.splitlines() if line[:2] == "  "
    ]


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """Provide a single process that was killed just after it got its first user."""
    path = tmp_path_factory.mktemp("secured") / "data"
    with Server.up(path, "--auth") as server:
        assert NO_USER in server.log_text()
        assert not list(path.rglob(MARK))
        secure(server.uri)
        server.kill()
    return path


@pytest.fixture
def data(template, tmp_path):
    return shutil.copytree(template, tmp_path / "data")


@pytest.fixture
def key(tmp_path):
    write_key(tmp_path / "key", os.urandom)
    return str(tmp_path / "key")


# -- flags -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", ["up", "shardsvr", "configsvr", "router --configdb c/h:1"])
def test_a_key_file_requires_a_login_unless_that_is_waived(command, tmp_path):
    def auth(*flags):
        return parse([*command.split(), *flags]).auth

    assert auth("--keyFile", "k")
    assert not auth("--keyFile", "k", "--noauth")
    assert not auth("--keyFile", "k", "--transitionToAuth")
    (config := tmp_path / "conf").write_text("security: {authorization: enabled, keyFile: k}")
    assert not auth("-f", str(config), "--noauth")
    with pytest.raises(SystemExit):
        auth("--auth", "--noauth")


def test_a_configuration_file_waives_neither_a_key_nor_a_mark(data, tmp_path):
    (config := tmp_path / "conf").write_text("noauth = true\n")
    assert parse(["shardsvr", "-f", str(config), "--keyFile", "k"]).auth
    refusal("shardsvr", "-f", config, "--dbpath", data / "shard0")


# -- restarts --------------------------------------------------------------------------------------


def test_a_single_process_stays_secured(data):
    with Server.up(data) as server:
        assert_secured(server.uri)
        assert NO_USER not in server.log_text()
    with Server.up(data, "--noauth") as server:
        assert_open(server.uri)
    with Server.up(data) as server:
        assert_secured(server.uri)


def test_no_part_of_it_starts_without_authentication(data, key):
    assert "--noauth" in refusal("shardsvr", "--dbpath", data / "shard0")
    refusal("configsvr", "--dbpath", shutil.copytree(data / "config", data.parent / "copy"))
    refusal("up", "--dbpath", data, "--keyFile", key, "--transitionToAuth")


def test_the_printed_command_removes_every_mark(data):
    message = refusal("up", "--dbpath", data, "--asMongod")
    subprocess.run(shlex.split(re.search("`(rm .*?)`", message)[1]), check=True)
    with Server.up(data) as server:
        assert_open(server.uri)


def test_psdb_open_neither_writes_nor_obeys_a_mark(data, tmp_path):
    with psdb.open(data) as client:
        assert client.shop.o.find_one() == {"_id": "secret"}
    with psdb.open(tmp_path / "new") as client:
        client.admin.command("createUser", "ada", pwd="p", roles=["root"])
    assert not list((tmp_path / "new").rglob(MARK))


@pytest.mark.long
@pytest.mark.parametrize("command", ["up", "shardsvr", "configsvr"])
def test_a_directory_without_a_user_or_a_key_is_marked_only_on_request(tmp_path, command):
    path = tmp_path / "data"
    flags = [command, "--dbpath", str(path), "--auth"]
    with Server(flags, path) as server, MongoClient(server.uri) as client:
        assert code_of(client.admin.command, "createUser", "u", pwd="p", roles=["none"]) == 31
    assert not (path / MARK).exists()
    with Server([*flags, "--markSecured"], path):
        assert (path / MARK).exists()


@pytest.mark.long
@pytest.mark.parametrize("flags", TOPOLOGIES[1:])
def test_several_processes_stay_secured(tmp_path, flags):
    with Cluster(tmp_path / "data", *flags, "--auth") as cluster:
        assert NO_USER in cluster.errors()
        secure(cluster.uri)
    (cluster.dbpath / "cluster.key").chmod(0o660)  # as Kubernetes does with `fsGroup`
    for more, check in (((), assert_secured), (("--noauth",), assert_open), ((), assert_secured)):
        with Cluster(tmp_path / "data", *more) as cluster:
            check(cluster.uri)
    for row in cluster.processes():
        if row["role"] != "router":
            refusal(row["role"], "--dbpath", cluster.dbpath / row["name"])


@pytest.mark.long
def test_a_launcher_marks_only_on_request_and_cannot_waive_a_mark(tmp_path, key):
    path = tmp_path / "data"
    mongod = ["mongod", "--dbpath", str(path)]
    with Launched([*mongod, "--keyFile", key], path) as server:
        secure(server.uri)
    with Launched(mongod, path) as server:
        assert_open(server.uri)
    with Launched([*mongod, "--auth", "--markSecured"], path):
        pass
    for flags, message in (
        ([], "is marked as secured"),
        (["--noauth"], "is marked as secured"),
        (["--noauth", "--keyFile", key], "--noauth cannot be used"),
    ):
        command = [sys.executable, *Launched.program, *mongod, "--port", "0", *flags]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert (done.returncode, message in done.stderr) == (2, True)


@pytest.mark.long
@pytest.mark.parametrize("flags", TOPOLOGIES)
def test_the_first_auth_on_existing_data_asks_for_an_administrator(tmp_path, flags):
    with Cluster(tmp_path / "data", *flags) as cluster:
        cluster.client().shop.o.insert_one({"_id": "secret"})
    command = [sys.executable, "-m", "psdb", "up", "--port=0", "--auth", "--dbpath", cluster.dbpath]
    prompts = {b"first administrator": b"ada\n", b"Password: ": b"p\n", b"it again: ": b"p\n"}
    for answers in (prompts, {}):
        ours, theirs = os.openpty()
        with subprocess.Popen(command, preexec_fn=lambda fd=theirs: os.login_tty(fd)) as server:  # noqa: PLW1509
            os.close(theirs)
            try:
                shown = b""
                while not (ready := re.search(rb"PSDB is ready: (\S+)\s", shown)):
                    shown += os.read(ours, 4096)
                    for prompt in prompts:
                        if prompt in shown:
                            shown = shown.replace(prompt, b"")
                            os.write(ours, answers[prompt])
                assert_secured(ready[1].decode())
            finally:
                server.terminate()
                drain = subprocess.Popen(
                    ["cat"], stdin=ours, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
                )
        drain.wait()
        os.close(ours)


# -- growth, repairs and new members ---------------------------------------------------------------


@pytest.mark.long
def test_a_grown_cluster_is_secured(data):
    with Cluster(data, "--grow", "--replicas", "2") as cluster:
        assert_secured(cluster.uri)
        for address in cluster.addresses("shard0"):
            assert code_of(cluster.direct(address).shop.o.find_one) == 13


@pytest.mark.long
def test_a_repaired_directory_is_secured(data):
    (data / "shard0/member.json").unlink()
    assert "the old files are in" in good("repair", "--dbpath", str(data))
    with Server.up(data) as server:
        assert_secured(server.uri)
    refusal("shardsvr", "--dbpath", data / "shard0")


@pytest.mark.long
def test_a_new_or_emptied_member_with_only_the_key_is_secured(tmp_path, key):
    with Replicas(tmp_path, 3, "--keyFile", key) as replicas:
        first, _, last = replicas.members
        replicas.direct(0).admin.command("replSetInitiate", replicas.configuration(2))
        replicas.primary()
        secure(replicas.uri)
        admin = replicas.client(**LOGIN).admin
        config = admin.command("replSetGetConfig")["config"]
        config["members"] = replicas.configuration()["members"]
        admin.command("replSetReconfig", config | {"version": config["version"] + 1})
        for _ in range(2):
            wait_until(lambda: replicas.direct(2).admin.command("hello").get("secondary"))
            wait_until(replicas.direct(2, **LOGIN).shop.o.find_one)
            assert_secured(last.uri, directConnection=True)
            last.stop()
            refusal("shardsvr", "--dbpath", last.dbpath)
            shutil.rmtree(last.dbpath)
            last.start()
    refusal("shardsvr", "--replSet", "rs0", "--dbpath", first.dbpath)


# -- backups ---------------------------------------------------------------------------------------


@pytest.mark.sweep("running")
@pytest.mark.parametrize("source", ["running", "waived", "stopped", "opened", "released"])
def test_the_restore_of_a_secured_directory_is_secured(data, tmp_path, source):
    backup = ["backup", str(tmp_path / "backup")]
    with ExitStack() as stack:
        if source in ("stopped", "opened"):
            if source == "opened":
                stack.enter_context(psdb.open(data))
            good(*backup, "--dbpath", str(data))
        else:
            server = Server.up(data, "--noauth" if source == "waived" else "--auth")
            if source == "released":
                server.wrapper = checkout_of(RELEASES[LATEST], tmp_path)
            uri = stack.enter_context(server).uri
            good(*backup, "--uri", uri if source == "waived" else uri.replace("//", "//ada:p@"))
    said = good("restore", backup[1], "--dbpath", str(tmp_path / "new"))
    assert printed_commands(said) == [["up", "--dbpath", str(tmp_path / "new"), "--auth"]]
    with Server.up(tmp_path / "new") as server:
        assert_secured(server.uri)
    refusal("shardsvr", "--dbpath", tmp_path / "new/shard0")


@pytest.mark.long
def test_a_restore_is_marked_if_the_backup_or_the_replayed_journal_is(tmp_path):
    path, backup = tmp_path / "data", str(tmp_path / "backup")
    with Server.up(path) as server:
        secure(server.uri)
        good("backup", backup, "--uri", server.uri.replace("//", "//ada:p@"))
    with Server.up(path, "--auth"):
        pass
    for name, flags in (("open", []), ("replayed", ["--replayFrom", str(path)])):
        good("restore", backup, "--dbpath", str(tmp_path / name), *flags)
        assert (tmp_path / name / MARK).exists() == bool(flags)


@pytest.mark.long
def test_the_backup_of_a_launcher_is_marked_although_its_directory_is_not(tmp_path):
    path, backup = tmp_path / "data", str(tmp_path / "backup")
    with Launched(["mongod", "--dbpath", str(path), "--auth"], path) as server:
        secure(server.uri)
        good("backup", backup, "--uri", server.uri.replace("//", "//ada:p@"))
    (command,) = printed_commands(good("restore", backup, "--dbpath", str(tmp_path / "new")))
    with Server(command, tmp_path / "new") as server:
        assert_secured(server.uri)
    refusal("shardsvr", "--dbpath", tmp_path / "new")


@pytest.mark.long
def test_the_printed_commands_start_a_restored_cluster_secured(tmp_path, key):
    original, backup = ByHand(tmp_path / "old", flags=("--keyFile", key)), str(tmp_path / "backup")
    with original.running():
        shards = [word for name in SETS[1:] for word in ("--shard", original.host(name))]
        router = ["--router", f"127.0.0.1:{original.router.port}", "--keyFile", key]
        good("initiate", "--configdb", original.host("config"), *shards, *router)
        secure(original.router.uri)
        good("backup", backup, "--uri", original.router.uri.replace("//", "//ada:p@"))
    ports = dict(zip(SETS, free_ports(3), strict=True))
    addresses = [f"--address={name}/127.0.0.1:{port}" for name, port in ports.items()]
    said = good("restore", backup, "--dbpath", str(tmp_path / "new"), *addresses)
    with ExitStack() as stack:
        for number, command in enumerate(printed_commands(said)):
            port = 0 if command[0] == "router" else int(command[command.index("--port") + 1])
            server = stack.enter_context(Server(command, tmp_path / f"s{number}", port))
        assert_secured(server.uri)
        with MongoClient(port=ports["a"], directConnection=True) as shard:
            assert code_of(shard.admin.command, "createUser", "eve", pwd="p", roles=["root"]) == 13
