"""How `psdb undo` reaches the server of a directory, and what it does with a short journal."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from pymongo import MongoClient

import psdb
from psdb.directory import server_file
from psdb_store.log import history
from support import tls_kit
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.certificates import Authority
from support.manual_cluster import ByHand
from support.recovery_kit import insert, snapshot
from support.releases import RELEASES, checkout_of
from support.servers import Server
from support.slices import long
from support.undo_kit import Deployment, deployed, moment, spread, stored
from support.waiting import wait_until

_NOBODY = 65534


def lose(db, documents=5):
    db.o.insert_many({"_id": n} for n in range(documents))
    db.o.delete_many({})


@pytest.mark.parametrize("topology", ["psdb.open", *map(long, ("one process", "standalone"))])
def test_a_stopped_directory_changes_only_after_consent(tmp_path, topology):
    with deployed(tmp_path / "data", topology) as site:
        lose(db := site.client.shop)
        name = site.last(db)
    files = snapshot(site.path)
    assert tool("undo", name, "--dbpath", str(site.path))[0] == 1
    assert snapshot(site.path) == files
    site.undone(name)
    with deployed(site.path, topology) as site:
        assert len(stored(site.client.shop.o)) == 5


@pytest.mark.long
@pytest.mark.parametrize("topology", ["replica set", "two shards"])
def test_a_cluster_must_run_again(tmp_path, topology):
    with deployed(tmp_path / "data", topology) as site:
        lose(db := site.client.shop)
        name = site.last(db)
    code, said = site.undo(name)
    assert (code, "start the deployment" in said) == (1, True), said
    with deployed(site.path, topology) as site, site.client.shop.o.watch() as events:
        site.undone(name)
        assert [events.next()["operationType"] for _ in range(5)] == ["insert"] * 5


@pytest.mark.parametrize("topology", [long("one process"), "standalone", long("replica set")])
@pytest.mark.parametrize("sees_ports", [True, long(False)])
def test_the_server_of_a_copy_is_refused(tmp_path, topology, sees_ports, monkeypatch):
    if not sees_ports:
        monkeypatch.setattr(server_file, "read", lambda _: None)
    with deployed(tmp_path / "data", topology) as site:
        lose(db := site.client.shop)
        name = site.last(db)
    if topology == "replica set":  # a copy would have the same addresses
        with deployed(tmp_path / "copy", topology) as copy:
            lose(copy.client.shop)
    else:
        shutil.copytree(site.path, tmp_path / "copy")
    with deployed(tmp_path / "copy", topology) as copy:
        code, said = site.undo(name, "--uri", copy.uri)
        assert (code, "no server is running" in said) == (1, True)
        with deployed(site.path, topology) as site:
            code, said = site.undo(name, "--uri", copy.uri)
            assert (code, "does not run on" in said) == (1, True), said
            site.undone(name, "--uri", site.uri.replace("127.0.0.1", "localhost"))
            assert [len(stored(one.client.shop.o)) for one in (site, copy)] == [5, 0]


@pytest.mark.parametrize("topology", ["one process", *map(long, ("replica set", "two shards"))])
def test_privileges_apply(tmp_path, topology, monkeypatch):
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "root")
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", "secret")
    login = {"username": "root", "password": "secret"}
    with deployed(tmp_path / "data", topology, "--auth", **login) as site:
        db = site.client.shop
        for role in ("read", "readWrite"):
            roles = [{"role": role, "db": "shop"}]
            site.client.admin.command("createUser", role, pwd="hunter2", roles=roles)
        db.create_collection("o", validator={"_id": {"$gte": 0}})
        lose(db)
        db.o.insert_one({"_id": 0, "is": "new"})
        name, writer = site.last(db), ("-u", "readWrite", "-p", "hunter2")
        for flags in ((), ("-u", "read", "-p", "hunter2")):
            code, said = site.undo(name, *flags)
            assert (code, "log in with --username" in said, len(stored(db.o))) == (1, True, 1)
        code, said = site.undo(name, *writer)
        assert (code, len(stored(db.o)), "hunter2" in said) == (1, 5, False), said
        good(*shlex.split(said.splitlines()[-1])[1:], "-p", "hunter2")
        assert [path.stat().st_mode & 0o777 for path in site.out.iterdir()] == [0o600]
        db.o.drop()
        site.undone(site.last(db), "--uri", site.uri.replace("//", "//readWrite:hunter2@"))
        assert len(stored(db.o)) == 5


@pytest.mark.long
def test_a_cluster_that_was_started_by_hand(tmp_path):
    cluster = ByHand(tmp_path)
    with cluster.running() as client:
        cluster.initiate()
        lose(client.shop)
        members = [f"--dbpath={tmp_path / name}" for name in cluster.servers]
        name = good("undo", *members).splitlines()[1].split()[0]
        code, said = tool("undo", name, *members, "--yes")
        assert (code, "Give a router's --uri" in said) == (1, True), said
        good("undo", name, *members, f"--uri={cluster.router.uri}", "--yes")
        assert len(stored(client.shop.o)) == 5


@pytest.mark.long
def test_tls_with_the_options_in_the_uri(tmp_path):
    authority = Authority.new(tmp_path)
    authority.issue("server", unit="servers")
    flags = tls_kit.flags(authority, "requireTLS", "--tlsAllowConnectionsWithoutCertificates")
    with deployed(tmp_path / "data", "standalone", *flags, tlsCAFile=authority.file) as site:
        for how in (
            f"--uri={site.uri}?tlsCAFile={authority.file}",
            f"--tlsCAFile={authority.file}",
        ):
            lose(db := site.new_database())
            site.undone(site.last(db), how)
            assert len(stored(db.o)) == 5


@pytest.mark.skipif(sys.platform == "win32", reason="it needs a pseudo-terminal")
@pytest.mark.parametrize(("answer", "expected"), [("y", 5), long("", 0)])
def test_a_terminal_is_asked(tmp_path, answer, expected):
    with deployed(tmp_path / "psdb-data", "psdb.open") as site:
        lose(db := site.client.shop)
        keyboard, terminal = os.openpty()
        os.write(keyboard, f"{answer}\n".encode())
        command = [sys.executable, "-m", "psdb", "undo", site.last(db)]
        done = subprocess.run(
            command, cwd=tmp_path, stdin=terminal, capture_output=True, check=False
        )
        os.close(keyboard), os.close(terminal)
        assert b"Undo it?" in done.stdout + done.stderr
        assert (done.returncode, len(stored(db.o))) == (not expected, expected)


@pytest.fixture
def short(tmp_path):
    """A directory whose journal lacks its first three documents, and a backup that has them."""
    with psdb.open(tmp_path / "original") as client:
        client.shop.o.create_index("v")
        client.other.create_collection("capped", capped=True, size=4096).insert_one({"_id": 0})
        client.other.create_collection("view", viewOn="capped")
    insert(tmp_path / "original", range(3))
    good("backup", str(tmp_path / "first"), "--dbpath", str(tmp_path / "original"))
    good("restore", str(tmp_path / "first"), "--dbpath", str(tmp_path / "data"))
    insert(tmp_path / "data", [3])
    good("backup", str(tmp_path / "backup"), "--dbpath", str(tmp_path / "data"))
    insert(tmp_path / "data", [4])
    with deployed(tmp_path / "data", "psdb.open") as site:
        yield site


@pytest.mark.parametrize("mistake", ["delete", long("update"), long("drop"), long("transaction")])
def test_a_backup_supplies_what_the_journal_lacks(short, tmp_path, mistake):
    db = short.client.shop
    db.o.update_many({}, {"$set": {"v": 1}})
    before = sorted(stored(db.o))
    if mistake == "update":
        db.o.update_many({}, {"$set": {"v": 2}})
    elif mistake == "transaction":
        with short.client.start_session() as session, session.start_transaction():
            db.o.delete_many({}, session=session)
    else:
        db.o.drop() if mistake == "drop" else db.o.delete_many({})
    code, said = short.undo(name := short.last(db))
    assert (code, db.o.count_documents({"v": 1})) == (1, 0 if mistake == "transaction" else 2)
    assert "3 documents without a history" in said
    assert "The journal reaches back to" in said
    good("backup", str(tmp_path / "late"), "--dbpath", str(short.path))
    code, said = short.undo(name, "--backup", str(tmp_path / "late"))
    assert (code, "use an earlier one" in said) == (1, True)
    short.undone(name, "--backup", str(tmp_path / "backup"))
    assert sorted(stored(db.o)) == before
    assert "v_1" in db.o.index_information()


@pytest.mark.long
def test_a_backup_supplies_the_definitions_that_an_earlier_undo_lacked(short, tmp_path):
    db = short.client.other
    db.capped.insert_one({"_id": 1})
    before = stored(db.capped), db.capped.options(), db.view.options()
    short.client.drop_database(db)
    name = short.last(db)
    assert short.undo(name)[0] == 1
    assert db.list_collection_names() == ["capped"]
    for _ in range(2):
        short.undone_but("not under its own name", name, "--backup", str(tmp_path / "backup"))
        assert (
            stored(db.capped_restored),
            db.capped_restored.options(),
            db.view.options(),
        ) == before
        assert "capped_restored2" not in db.list_collection_names()


@pytest.mark.long
@pytest.mark.parametrize("command", ["journal", "restore", "undo"])
def test_a_server_may_trim_its_journal_meanwhile(tmp_path, monkeypatch, command):
    with deployed(tmp_path / "data", "standalone", "--oplogSize", "4") as site:
        db, entries_after = site.client.shop, history.entries_after
        lose(db)
        name, (first,) = site.last(db), site.path.glob("journal/*.jsonl")
        until = good("journal", str(site.path)).splitlines()[1].split()[0]

        def trim_after_a_pass(*arguments):
            yield from entries_after(*arguments)
            while first.exists():
                db.large.insert_one({"text": "x" * 1_000_000})
                site.client.admin.command("fsync")

        monkeypatch.setattr(history, "entries_after", trim_after_a_pass)
        if command == "journal":
            assert until in good("journal", str(site.path))
        elif command == "undo":
            site.undone(name)
            assert len(stored(db.o)) == 5
        else:
            new = tmp_path / "new"
            good("restore", f"--dbpath={new}", f"--replayFrom={site.path}", f"--until={until}")
            with deployed(new, "standalone") as restored:
                assert len(stored(restored.client.shop.o)) == 5
        assert not first.exists()


@pytest.mark.long
@pytest.mark.parametrize("topology", ["one process", "two shards"])
@pytest.mark.parametrize("is_adopted", [False, True])
def test_a_period_on_an_external_shard_is_refused(tmp_path, topology, is_adopted):
    far = Server(["shardsvr", "--dbpath", str(tmp_path / "far")], tmp_path / "far")
    with far, MongoClient(far.uri) as direct, deployed(tmp_path / "data", topology) as site:
        db, admin, since = site.client.shop, site.client.admin, f"--since={moment()}"
        (direct if is_adopted else site.client).shop.o.insert_many({"_id": n} for n in range(3))
        admin.command("addShard", f"127.0.0.1:{far.port}", name="far", foreign=True)
        admin.command("movePrimary", "shop", to="far")
        during = f"--since={moment()}"
        db.o.delete_one({"_id": 0})
        site.client.other.o.insert_one({})
        both = "--namespace=shop.o", "--namespace=other"
        site.undone_but("shop.o;" if is_adopted else "shop was on an external", during, *both)
        admin.command("movePrimary", "shop", to="shard0")
        after = f"--since={moment()}"
        db.o.delete_one({"_id": 1})
        for start in (since, during):
            site.undone_but("shop was on an external shard until", start, *both)
        assert db.o.distinct("_id") == [2]
        site.undone(after, *both)
        site.undone(since, "--namespace=other")
        assert (sorted(db.o.distinct("_id")), stored(site.client.other.o)) == ([1, 2], [])


@pytest.mark.long
def test_a_server_without_marks_is_refused_until_its_upgrade(tmp_path):
    site = Deployment(tmp_path / "data")
    server = Server.up(site.path)
    server.wrapper = checkout_of(RELEASES["0.10.0"], tmp_path)
    with server, MongoClient(server.uri) as client:
        lose(client.shop)
        name = site.last(client.shop)
        site.undone_but("the server runs PSDB 0.10.0", name, f"--uri={server.uri}")
        assert stored(client.shop.o) == []
    with deployed(site.path, "one process") as site:
        site.undone(name)
        assert len(stored(site.client.shop.o)) == 5


@pytest.mark.long
@pytest.mark.parametrize("version", ["7.0", "8.0"])
def test_a_server_that_presents_an_older_version(tmp_path, version):
    with deployed(tmp_path / "data", "two shards", "--mongodb-version", version) as site:
        db = site.client.shop
        db.o.insert_many({"_id": n, "v": 0} for n in range(3))
        before = stored(db.o)
        db.o.update_many({}, {"$inc": {"v": 1}})
        name, primary = site.last(db), site.client.config.databases.find_one("shop")["primary"]
        other = "shard1" if primary == "shard0" else "shard0"
        site.client.admin.command("movePrimary", "shop", to=other)
        site.undone(name)
        assert stored(db.o) == before
        db.o.drop()
        assert "dropped since" in site.undo(name)[1]


@pytest.mark.long
@pytest.mark.parametrize("topology", ["psdb.open", "standalone", "two shards"])
def test_the_backup_that_was_restored_supplies_the_history(tmp_path, topology):
    backup = str(tmp_path / "backup")
    with deployed(tmp_path / "original", topology) as site:
        site.client.shop.o.insert_many({"_id": n} for n in range(4))
        if topology == "two shards":
            spread(site.client.shop.o, "_id", 2)
    good("backup", backup, f"--dbpath={site.path}")
    good("restore", backup, f"--dbpath={tmp_path / 'data'}")
    with deployed(tmp_path / "data", topology) as site:
        site.client.shop.o.delete_many({})
        site.undone_but("The backup that was restored", name := site.last(site.client.shop))
        site.undone(name, "--backup", backup)
        assert len(stored(site.client.shop.o)) == 4


@pytest.mark.long
def test_a_command_that_began_before_the_journal_is_not_reported_as_undone(tmp_path):
    with deployed(tmp_path / "data", "two shards", "--oplogSize", "4") as site:
        db = site.client.shop
        db.create_collection("o", changeStreamPreAndPostImages={"enabled": True})
        spread(db.o, "_id", 0)
        db.o.insert_many({"_id": n, "text": "x" * 100_000} for n in range(200))
        db.o.delete_many({})  # its pre-images fill more than a segment

        def is_trimmed():
            site.client.admin.command("fsync")
            journals = (path.read_bytes() for path in site.path.glob("shard*/journal/*.jsonl"))
            return sum(data.count(b'{"op":"d","ns":"shop.o"') for data in journals) < 200

        wait_until(is_trimmed, "the first deletions are trimmed")
        site.undone_but("may no longer have the first", site.last(db))
        assert 0 < len(stored(db.o)) < 200


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux" or os.geteuid(), reason="it needs root on Linux")
@pytest.mark.parametrize("program", ["shardsvr", "up"])
def test_root_without_capabilities_finds_the_server_of_another_user(program):
    """As in the image, where `docker exec` runs as root but cannot see the server's sockets."""
    with TemporaryDirectory(dir="/tmp") as directory:  # only root can enter the suite's own
        shutil.chown(directory, _NOBODY)
        site = Deployment(Path(directory, "data"))
        server = Server([program, f"--dbpath={site.path}"], site.path)
        server.wrapper = "setpriv", f"--reuid={_NOBODY}", f"--regid={_NOBODY}", "--clear-groups"
        if subprocess.call([*server.wrapper, sys.executable, "-c", "import psdb"], cwd=directory):
            pytest.skip("another user cannot read this installation")
        with server, MongoClient(server.uri) as client:
            lose(client.shop)
            confined = ["setpriv", "--bounding-set=-sys_ptrace", sys.executable, "-m", "psdb"]
            flags = f"--dbpath={site.path}", f"--out={site.out}", "--yes"
            subprocess.run([*confined, "undo", site.last(client.shop), *flags], check=True)
            assert len(stored(client.shop.o)) == 5
        assert {path.stat().st_uid for path in site.path.rglob("*")} == {_NOBODY}


@pytest.mark.long
def test_the_file_of_a_server_counts_only_beside_its_own_lock(tmp_path):
    with deployed(tmp_path / "data", "standalone") as site:
        site.client.admin.command("fsync", lock=True)
        shutil.copytree(site.path, tmp_path / "copy")
        site.client.admin.command("fsyncUnlock")
        good("backup", str(tmp_path / "backup"), f"--uri={site.uri}")
        assert f"mongodb://{server_file.read(site.path).addresses[0]}" in site.uri
        assert server_file.read(tmp_path / "copy") is None
    assert list(tmp_path.rglob(server_file.FILE)) == [tmp_path / "copy" / server_file.FILE]


@pytest.mark.long
def test_the_backup_of_another_deployment_is_refused(short, tmp_path):
    insert(tmp_path / "other", range(3))
    good("backup", str(tmp_path / "foreign"), "--dbpath", str(tmp_path / "other"))
    short.client.shop.o.delete_many({})
    code, said = short.undo(short.last(short.client.shop), "--backup", str(tmp_path / "foreign"))
    assert (code, "does not continue the backup" in said) == (1, True)


@pytest.mark.parametrize(
    "topology", ["psdb.open", *map(long, ("standalone", "replica set", "two shards"))]
)
def test_a_restore_needs_no_backup(tmp_path, topology):
    with deployed(tmp_path / "data", topology) as site:
        db = site.client.shop
        db.o.insert_many({"_id": n, "text": "x" * 10_000} for n in range(20))
        if topology == "two shards":
            spread(db.o, "_id", 10)
        if topology == "standalone":  # more than one segment
            db.large.insert_many({"text": "x" * 1_000_000} for _ in range(20))
        before = sorted(stored(db.o))
        db.o.drop()
        until = good("journal", str(site.path)).splitlines()[1].split()[0]
        flags = f"--dbpath={tmp_path / 'new'}", f"--replayFrom={site.path}"
        code, said = tool("restore", *flags, "--until=2001-01-01")
        assert (code, "no entry before" in said) == (1, True), said
        good("restore", *flags, f"--until={until}")
    with deployed(tmp_path / "new", topology) as site:
        assert sorted(stored(site.client.shop.o)) == before


@pytest.mark.long
def test_a_restore_names_what_it_lacks(short, tmp_path):
    new = f"--dbpath={tmp_path / 'new'}"
    for flags, message in (((), "name a BACKUP"), ((f"--replayFrom={short.path}",), "beginning")):
        code, said = tool("restore", new, *flags, *["--until=2001-01-01"] * len(flags))
        assert (code, message in said, (tmp_path / "new").exists()) == (1, True, False), said


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--yes"], "--yes needs the NAME"),
        (["1767225600:3", "--last", "0"], "--last applies only to the list"),
        (["--last", "-1"], "negative"),
        (["--since", "2026-01-01"], "--since needs --namespace"),
        (["--until", "2026-01-01"], "--until needs --since"),
        (["1767225600:3", "--since", "2026-01-01"], "omit it, or the NAME"),
        (["--since=2026-01-01", "--namespace=a", "--operation=drop"], "does not reverse a drop"),
        (["1767225600:3", "--ignoreField", "_id"], "besides _id"),
        ([], "is not a data directory"),
    ],
)
def test_bad_arguments(tmp_path, words, message):
    if "-1" in words:
        insert(tmp_path, [1])
    code, said = tool("undo", "--dbpath", str(tmp_path), *words)
    assert (code, message in said) == (1, True), said


@pytest.mark.long
@pytest.mark.parametrize("topology", ["replica set", "two shards"])
def test_other_servers_at_the_listed_ports_are_refused(tmp_path, topology):
    """Outside a cluster's container, the ports in its `cluster.json` may be those of another."""
    with deployed(tmp_path / "a", topology) as site, deployed(tmp_path / "b", topology) as other:
        lose(other.client.shop)
        lose(db := site.client.shop)
        name = site.last(db)
        shutil.copy(other.path / "cluster.json", site.path)
        for flags, refusal in (([], "a known address"), (["--uri", other.uri], "does not run on")):
            code, said = site.undo(name, *flags)
            assert (code, refusal in said) == (1, True), said
        assert not stored(other.client.shop.o)
