"""`psdb up --backupTo` and `psdb backup --continuous`, with real processes."""

import json
import re
import shutil
import signal
from pathlib import Path
from unittest.mock import patch

import pytest
from pymongo import MongoClient

from e2e.cluster.up import signal_process
from psdb.archive import service
from psdb.archive.stores import open_store
from support import tls_kit
from support.archive_kit import SECRET, Site, s3_server
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.certificates import Authority
from support.forking import run_psdb, start_psdb
from support.recovery_kit import snapshot
from support.servers import Server
from support.undo_kit import Deployment, moment, spread, trim
from support.waiting import wait_until

TOPOLOGIES = {
    "one process": (),
    "replica set": ("--replset", "rs0", "--replicas", "3"),
    "two shards": ("--shards", "2"),
}
ROOT = {"username": "root", "password": "secret"}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def lose(site):
    site.client.close()  # which would otherwise wait for a server to end its sessions
    for pid in reversed(site.server.tree()):
        signal_process(pid, signal.SIGKILL)
    site.server.process.wait()
    shutil.rmtree(site.path)


@pytest.mark.long
@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_a_lost_directory_is_restored(site, topology):
    with site.running(*TOPOLOGIES[topology]) as client:
        if topology == "two shards":
            spread(client.shop.o, "_id", 2)
        site.write(1, 2)
        before = moment()
        with client.start_session() as session, session.start_transaction():
            client.shop.o.delete_many({}, session=session)
        site.write(0, 3)
        assert f"backup to {site.destination}  lag" in good("status", site.server.uri)
        lose(site)
    files = snapshot(Path(site.destination))
    assert {path.stat().st_mode & 0o77 for path in Path(site.destination).rglob("*")} == {0}
    assert site.restored("--until", before) == [1, 2]
    good("restore", site.destination, "--dbpath", str(site.path))
    assert snapshot(Path(site.destination)) == files

    (original,) = site.listing()
    with site.running(*TOPOLOGIES[topology]) as client:
        assert client.shop.o.distinct("_id") == [0, 3]
        site.write(4)
    (copy,) = site.listing().keys() - {original}
    assert files.items() <= snapshot(Path(site.destination)).items()
    assert re.findall(r"--history (\S+)", site.refusal()) == sorted([original, copy])
    assert site.restored("--history", original) == [0, 3]
    assert site.restored("--history", copy) == [0, 3, 4]


@pytest.mark.long
def test_a_shutdown_stores_the_last_writes_and_growth_continues(site):
    with site.running() as client:
        client.shop.o.insert_one({"_id": 1})
    assert (site.restored(), "WARNING" in site.server.errors()) == ([1], False)
    with site.running("--shards", "2", "--grow") as client:
        spread(client.shop.o, "_id", 2)
        good("scale", "--dbpath", str(site.path), "--shards", "3")
        client.admin.command("moveChunk", "shop.o", find={"_id": 2}, to="shard2")
        site.write(2)
    assert site.restored() == [1, 2]


@pytest.mark.long
@pytest.mark.parametrize("topology", ["one process", "two shards"])
def test_every_restore_of_a_secured_deployment_is_secured(site, topology, tmp_path, monkeypatch):
    with site.running(*TOPOLOGIES[topology]):
        site.write(1)
        before = moment()
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", ROOT["username"])
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", ROOT["password"])
    authority = Authority.new(tmp_path)
    authority.issue("server", unit="servers")
    tls = tls_kit.flags(authority, "requireTLS", "--tlsAllowConnectionsWithoutCertificates")
    with site.running(*tls, tlsCAFile=authority.file, **ROOT):
        site.write(2)
    copy, code, said = site.restore("--until", before)
    assert (code, "--auth" in said, (copy / "auth.required").exists()) == (0, True, True)
    assert site.restored() == [1, 2]


@pytest.mark.long
def test_two_processes_with_the_role_backup(site, tmp_path, monkeypatch):
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", ROOT["username"])
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", ROOT["password"])
    (tmp_path / "password").write_text("p\n")
    with site.running(backs_up=False, **ROOT) as client:
        command = ["backup", site.destination, "--continuous", "--uri", site.server.uri]
        login = ["--username", "saver", "--passwordFile", str(tmp_path / "password")]
        client.admin.command("createUser", "saver", pwd="p", roles=["readAnyDatabase"])
        refused = run_psdb(*command, *login)
        assert (refused.returncode, "not authorized" in refused.stderr) == (2, True)
        client.admin.command("updateUser", "saver", roles=["backup"])
        first, second = (start_psdb(command + login, *[tmp_path / "out"] * 2) for _ in range(2))
        try:
            for number in range(3):
                site.write(number)
        finally:
            first.kill()
            client.shop.o.insert_one({"_id": 3})
            second.terminate()
        assert second.wait() == 0, (tmp_path / "out").read_text()
    assert site.restored() == [0, 1, 2, 3]


@pytest.mark.long
def test_a_time_in_a_gap_is_refused(site):
    with site.running("--oplogSize", "1"):
        site.write(1)
    with site.running("--oplogSize", "1", backs_up=False) as client:
        client.shop.o.insert_one({"_id": 2})
        within = moment()
        trim(site, site.path / "shard0")
    with site.running():
        site.write(3)
    assert "has a gap" in site.server.errors()
    assert [len(stretches) for stretches in site.listing().values()] == [2]
    advice = re.search(r"has a gap.*(--until) (\S+)", site.refusal("--until", within))
    assert (site.restored(*advice.groups()), site.restored()) == ([1], [1, 2, 3])


@pytest.mark.long
def test_a_wall_time_never_restores_a_later_write(site):
    with site.running(backs_up=False) as client:
        command = ["backup", site.destination, "--continuous", "--uri", site.server.uri]
        client.shop.o.insert_one({"_id": 1})
        before = moment()
        client.shop.o.insert_one({"_id": 2})
        with patch.object(service.system, "on_stop_signal", lambda stop: stop()):
            good(*command)
    assert "no full backup before" in site.refusal("--until", before)
    first, last = re.findall(r"\((\S+Z)\)", good("backup", site.destination, "--list"))
    assert before < first
    assert [site.restored("--until", time) for time in (first, last)] == [[1, 2]] * 2


@pytest.mark.long
def test_a_shard_that_came_and_went_unseen_is_a_gap(site):
    with site.running("--shards", "2"):
        site.write(1)
    with site.running(backs_up=False) as client:
        good("scale", "--dbpath", str(site.path), "--shards", "3")
        client.shop.o.insert_one({"_id": 2})
        wait_until(lambda: client.admin.command("removeShard", "shard2")["state"] == "completed")
        command = ["backup", site.destination, "--continuous", "--uri", site.server.uri]
        with patch.object(service.system, "on_stop_signal", lambda stop: stop()):
            assert "has a gap" in good(*command)
    ((earlier, later),) = site.listing().values()
    assert [site.restored("--until", time) for time in (earlier[1], later[0])] == [[1], [1, 2]]


@pytest.mark.long
def test_a_forked_server_logs_what_is_unsent(site, tmp_path):
    log = tmp_path / "log"
    flags = ["--dbpath", str(site.path), "--fork", "--logpath", str(log)]
    done = run_psdb("up", "--port", "0", *flags, "--backupTo", site.destination)
    try:
        wait_until(lambda: any(site.listing().values()))
        shutil.rmtree(site.destination)
        with MongoClient(re.search(r"mongodb://\S+", done.stdout)[0]) as client:
            client.shop.o.insert_one({})
    finally:
        signal_process(int(re.search(r"forked process: (\d+)", done.stdout)[1]), signal.SIGTERM)
    wait_until(lambda: "unsent until the next start" in log.read_text())


@pytest.mark.long
@pytest.mark.parametrize("its_log", ["is behind", "differs", "is trimmed"])
def test_an_earlier_copy_of_the_files_begins_its_own_history(site, tmp_path, its_log):
    with site.running():
        site.write(1)
    shutil.copytree(site.path, tmp_path / "earlier")
    with site.running():
        site.write(2)
    (original,), files = site.listing(), snapshot(Path(site.destination))
    if its_log != "is behind":
        with site.running("--oplogSize", "1", path=tmp_path / "earlier", backs_up=False) as client:
            for _ in range(50):
                client.shop.other.insert_one({})
            if its_log == "is trimmed":
                trim(site, tmp_path / "earlier/shard0")
    with site.running("--keep", "1s", path=tmp_path / "earlier"):
        wait_until(lambda: len(site.listing()) == 2)
        site.write(3)
    (copy,) = site.listing().keys() - {original}
    after = snapshot(Path(site.destination))
    assert {path: data for path, data in after.items() if original in str(path)} == files
    assert site.restored("--history", copy) == [1, 3]


@pytest.mark.long
def test_a_restore_names_a_damaged_or_missing_object(site):
    with site.running():
        for number in range(3):
            site.write(number)
    (directory,) = Path(site.destination).iterdir()
    *_, previous, last = sorted(directory.glob("log-*"))
    for file, damage, reached in (
        (last, lambda data: data[:-1], [0, 1]),
        (last, lambda _: previous.read_bytes(), [0, 1]),
        (previous, lambda data: data[:30] + bytes([data[30] ^ 1]) + data[31:], [0]),
        (previous, None, [0]),
    ):
        data = file.read_bytes()
        file.write_bytes(damage(data)) if damage else file.unlink()
        said = site.refusal()
        assert file.name in said
        assert site.restored(*re.search(r"(--until) (\S+)", said).groups()) == reached
        file.write_bytes(data)
    (part := min(directory.glob("full-*"))).unlink()
    assert f"{part} is missing" in site.refusal()


@pytest.mark.long
def test_a_destination_that_has_lost_its_history_stays_untouched(site, tmp_path):
    def destinations():
        return json.loads(good("status", site.server.uri, "--json"))["backups"]

    with site.running():
        site.write(1)
    Path(site.destination).rename(tmp_path / "unmounted")
    with site.running() as client:
        client.shop.o.insert_one({"_id": 2})
        wait_until(lambda: "has lost the history" in site.server.errors())
    assert ("unsent" in site.server.errors(), Path(site.destination).exists()) == (True, False)
    with site.running(backs_up=False):
        assert [row["name"] for row in destinations()] == [site.destination]
        assert "it knows" in tool("backup", "elsewhere", "--forget", "--uri", site.server.uri)[1]
        good("backup", site.destination, "--forget", "--uri", site.server.uri)
    with site.running():
        site.write(3)
    assert site.restored() == [1, 2, 3]
    with site.running("--backupTo", "none", backs_up=False):
        assert destinations() == []


@pytest.mark.long
@pytest.mark.parametrize("flags", [(), ("--shards", "2")])
def test_a_destination_that_has_never_worked_is_refused(tmp_path, flags):
    (tmp_path / "file").touch()
    (tmp_path / "backup.json").touch()
    causes = {"file/backup": "Not a directory", "data/b": "inside --dbpath", "": "single backup"}
    if not flags:
        (tmp_path / "link").symlink_to("data")
        causes["link/b"] = "inside --dbpath"
    for destination, cause in causes.items():
        paths = ["--dbpath", str(tmp_path / "data"), "--backupTo", str(tmp_path / destination)]
        done = run_psdb("up", "--port", "0", *paths, *flags)
        assert (done.returncode, cause in done.stderr, "ready" in done.stdout) == (2, True, False)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("backup -", "standard output"),
        ("backup s3://bucket/x", "needs --continuous"),
        ("backup x --keep 1d", "needs --continuous"),
        ("backup x --list --continuous", "only one of"),
        ("backup x --list --port 1", "omit the server"),
        ("backup x --list", "has no continuous backup"),
        ("backup x --continuous --dbpath y", "needs a running server"),
        ("backup s3://key:hunter2@bucket --list", "AWS_* variables"),
        ("restore x --dbpath y --history z", "has no continuous backup"),
    ],
)
def test_wrong_flags_create_nothing(arguments, cause, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    code, said = tool(*arguments.split())
    assert (bool(code), cause in said, "hunter2" in said) == (True, True, False), said
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize("topology", ["one process", "two shards"])
def test_an_undo_uses_the_stored_journal(site, topology):
    with site.running("--oplogSize", "1", *TOPOLOGIES[topology]) as client:
        site.write(1, 2, 3)
        client.shop.o.delete_many({"_id": {"$lt": 3}})
        own = Deployment(site.path)
        name = own.last(client.shop)
        site.write(4)
        for shard in site.path.glob("shard*/"):
            if any(b'"shop.o"' in one.read_bytes() for one in shard.glob("journal/*")):
                client.admin.command("enableSharding", "filler", primaryShard=shard.name[:6])
                oldest = max(shard.glob("journal/*.jsonl"))
        while oldest.exists():  # slowly, so that the backup has no gap
            client.filler.o.insert_one({"text": "x" * 2_000_000})
            site.write(f"{client.filler.o.count_documents({})}")
            client.admin.command("fsync")
        assert own.undo(name)[0] == 1
        own.undone(name, "--backup", site.destination)
        assert client.shop.o.distinct("_id")[:4] == [1, 2, 3, 4]


@pytest.mark.long
def test_a_standalone_server_is_followed(site, tmp_path):
    server = Server(["shardsvr", "--dbpath", str(site.path)], site.path)
    with server, MongoClient(server.uri) as client:
        command = ["backup", site.destination, "--continuous", "--uri", server.uri]
        process = start_psdb(command, *[tmp_path / "out"] * 2)
        wait_until(lambda: any(site.listing().values()))
        client.shop.o.insert_one({"_id": 1, "text": "x" * 15_000_000})
        process.terminate()
        assert process.wait() == 0, (tmp_path / "out").read_text()
    assert site.restored() == [1]


@pytest.mark.external
def test_s3(tmp_path, monkeypatch):
    site = Site(tmp_path, "s3://backups/my shop")
    with s3_server(tmp_path / "s3", monkeypatch) as s3:
        flags = ("up", "--port", "0", "--dbpath", str(site.path), "--backupTo")
        assert run_psdb(*flags, "s3://no-such-bucket").returncode == 2
        with monkeypatch.context() as wrong:
            wrong.setenv("AWS_SECRET_ACCESS_KEY", f"not-{SECRET}")
            refused = run_psdb(*flags, site.destination)
        assert (refused.returncode, SECRET in refused.stderr) == (2, False)
        with site.running() as client:
            site.write(1)
            before = moment()
            site.write(2)
            s3.send_signal(signal.SIGSTOP)
            client.shop.o.insert_one({"_id": 3})
        s3.send_signal(signal.SIGCONT)
        assert "unsent until the next start" in site.server.errors()
        with site.running():
            site.write(4)
        assert (site.restored("--until", before), site.restored()) == ([1], [1, 2, 3, 4])
        store, (history,) = open_store(site.destination), site.listing()
        with pytest.raises(FileExistsError):
            store.create(history, min(store.list(history)), b"")
        assert SECRET not in site.server.errors() + site.server.output()
