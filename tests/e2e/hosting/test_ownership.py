"""Processes that run as root on a volume that belongs to another user."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import psdb
from psdb.container import entrypoint, user
from psdb.directory import data_directory
from psdb.directory.key_file import write_key
from support.forking import run_psdb
from support.replication_kit import free_ports

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change ownership")
OWNER = "nobody"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    directory = tmp_path_factory.mktemp("template") / "db"
    with psdb.open(directory) as client:
        client.shop.o.insert_one({})
    return directory


@pytest.fixture
def volume(template):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(shutil.copytree(template, Path(name, "db")))


def status(directory):
    return {path: path.lstat() for path in (directory, *directory.rglob("*"))}


def owners(directory):
    return {pwd.getpwuid(one.st_uid).pw_name for one in status(directory).values()}


@pytest.fixture
def enter(monkeypatch):
    """A function that runs the entry point, and returns its exit code and whether it left root."""
    switched = []
    monkeypatch.setattr(user, "NAMES", [OWNER])
    monkeypatch.setattr(user, "_switch_to", switched.append)
    return lambda *line: (
        entrypoint.main(list(map(str, line)), Path("/none"), lambda *_: None),
        bool(switched),
    )


@pytest.mark.long
def test_the_entry_point_takes_over_a_whole_volume(volume):
    script = (
        "import os, sys; from psdb.container import entrypoint, user;"
        f"user.NAMES = [{OWNER!r}];"
        "entrypoint.main(sys.argv[1:], start=lambda *_: print(os.getuid(), os.getgid()))"
    )
    found = subprocess.check_output([sys.executable, "-c", script, "--dbpath", volume], text=True)
    assert found.split() == [str(number) for number in pwd.getpwnam(OWNER)[2:4]]
    assert owners(volume) == {OWNER}


@pytest.mark.parametrize(
    ("damage", "flags", "code", "message"),
    [
        (lambda volume: (volume / "WiredTiger").touch(), [], 100, "mongodump"),
        (lambda volume: (volume / "WiredTiger").touch(), ["--repair"], 100, "mongodump"),
        (lambda volume: shutil.rmtree(volume / "config"), [], 100, "psdb repair"),
        (lambda volume: None, ["--replSet", "rs0"], 2, "psdb up --dbpath"),
    ],
)
def test_a_refused_volume_keeps_its_owner(enter, volume, capsys, damage, flags, code, message):
    damage(volume)
    before = {path: one.st_ctime_ns for path, one in status(volume).items()}
    assert enter("mongod", "--dbpath", volume, *flags) == (code, False)
    assert message in capsys.readouterr().err
    assert {path: one.st_ctime_ns for path, one in status(volume).items()} == before


@pytest.mark.parametrize(("owner", "uid"), [(0, 999), (999, 999), (10001, 10001), (1234, 999)])
def test_a_key_that_the_volumes_user_cannot_read_is_refused(
    enter, volume, monkeypatch, capsys, owner, uid
):
    monkeypatch.setattr(user, "_image_users", lambda: [user.User(999, 999), user.User(10001, 999)])
    subprocess.run(["chown", "-R", str(owner), volume], check=True)
    write_key(key := volume.with_name("key"), os.urandom)
    line = ("mongod", "--dbpath", volume, "--keyFile", key)
    assert enter(*line) == (2, False)
    assert {one.st_uid for one in status(volume).values()} == {owner}
    subprocess.run(capsys.readouterr().err.split("`")[1].split(), check=True)
    assert enter(*line) == (0, True)
    assert {one.st_uid for one in status(volume).values()} == {uid}


def test_only_a_tool_that_may_write_takes_over_a_volume(enter, volume):
    for tool in (["backup", "/copy"], ["journal"], ["repair", "--dry-run"]):
        assert enter("psdb", *tool, "--dbpath", volume) == (0, False)
        assert owners(volume) == {"root"}
    assert enter("psdb", "repair", "--dbpath", volume) == (0, True)
    assert owners(volume) == {OWNER}


@pytest.mark.long
def test_servers_and_tools_leave_their_files_to_the_owner(volume, tmp_path):
    subprocess.run(["chown", "-R", f"{OWNER}:", volume], check=True)
    (port,) = free_ports(1)
    mongod = [sys.executable, "-m", "psdb.container.launcher", "mongod", "--dbpath", volume]
    files = ["--logpath", volume / "mongod.log", "--pidfilepath", volume / "mongod.pid"]
    subprocess.run([*mongod, *files, "--fork", f"--port={port}"], check=True)
    try:
        subprocess.run(
            [sys.executable, "-m", "psdb.container.health", f"127.0.0.1:{port}"], check=True
        )
        assert (
            run_psdb(
                "backup", str(volume / "online"), "--uri", f"mongodb://127.0.0.1:{port}"
            ).returncode
            == 0
        )
    finally:
        subprocess.run([*mongod, "--shutdown"], check=True)
    shutil.rmtree(volume / "shard0" / "journal")
    subprocess.run([*mongod, "--repair"], check=True)
    for tool in (["backup", str(volume / "copies" / "1")], ["journal"], ["repair"]):
        assert run_psdb(*tool, "--dbpath", str(volume)).returncode == 0
    with psdb.open(volume) as client:
        assert client.shop.o.count_documents({}) == 1
    # Backups stay root's, and do not keep the owner's server from starting.
    roots = {path.relative_to(volume) for path, one in status(volume).items() if not one.st_uid}
    assert {path.parts[0] for path in roots} == {"online", "copies"}
    os.seteuid(pwd.getpwnam(OWNER).pw_uid)
    try:
        data_directory.require_whole(volume, "one process")
    finally:
        os.seteuid(0)


@pytest.mark.long
def test_a_cluster_of_processes_leaves_its_files_to_the_owner(tmp_path):
    volume = tmp_path / "db"
    volume.mkdir()
    shutil.chown(volume, OWNER)
    command = [sys.executable, "-m", "psdb", "up", "--replset", "rs0", "--dbpath", volume]
    with subprocess.Popen([*command, "--port=0"], stdout=subprocess.PIPE, text=True) as cluster:
        next(line for line in cluster.stdout if line.startswith("PSDB is ready"))
        cluster.terminate()
    assert owners(volume) == {OWNER}


def start_and_stop(prefix, dbpath, cwd):
    command = [*prefix, sys.executable, "-m", "psdb", "up", "--port=0", "--dbpath", dbpath]
    with subprocess.Popen(command, cwd=cwd, stdout=subprocess.PIPE, text=True) as server:
        assert any(line.startswith("PSDB is ready") for line in server.stdout)
        server.terminate()
    assert server.returncode == 0


@pytest.mark.long
def test_the_owner_is_preserved_through_a_path_with_dots(tmp_path):
    for name in ("db", "work"):
        (tmp_path / name).mkdir()
    shutil.chown(tmp_path / "db", OWNER)
    start_and_stop([], "../db", tmp_path / "work")
    assert owners(tmp_path / "db") == {OWNER}


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("setpriv"), reason="needs setpriv")
def test_a_root_that_cannot_change_owners_starts_in_a_writable_directory(tmp_path):
    (tmp_path / "db").mkdir()
    (tmp_path / "db").chmod(0o777)
    shutil.chown(tmp_path / "db", OWNER)
    start_and_stop(["setpriv", "--bounding-set=-all", "--inh-caps=-all"], "db", tmp_path)


def test_restored_data_does_not_stay_with_root(enter, volume, monkeypatch):
    monkeypatch.setattr(user, "NAMES", ("mongodb", "psdb"))
    monkeypatch.setattr(user, "_image_users", lambda: [user.User(999, 999), user.User(10001, 999)])
    backup, restored = volume.with_name("backup"), volume.with_name("restored")
    assert run_psdb("backup", str(backup), "--dbpath", str(volume)).returncode == 0
    (restored / "lost+found").mkdir(parents=True)
    assert enter("psdb", "restore", backup, "--dbpath", restored) == (0, False)
    assert {one.st_uid for one in status(restored).values()} == {10001}
    assert owners(backup) == {"root"}
