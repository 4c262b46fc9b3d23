"""`psdb sync` between real deployments, under writes and member failures."""

from __future__ import annotations

import datetime
import itertools
import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from bson import Binary, Int64, MaxKey, MinKey, ObjectId, Timestamp
from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, PyMongoError

from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.other_engines import other_engine
from support.replication_kit import free_ports
from support.waiting import wait_until

pytestmark = pytest.mark.long

DOCUMENTS = 3000
WAIT_SECONDS = 60
Client = MongoClient[dict[str, Any]]
KEYS = [
    MinKey(),
    None,
    1,
    Int64(2),
    2.5,
    "a",
    "b",
    {"a": 1},
    Binary(b"1", 5),
    ObjectId(),
    False,
    True,
    datetime.datetime(2020, 1, 1),
    Timestamp(1, 1),
    MaxKey(),
]


class Sync:
    """The tool, with its state in a directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "psdb", "sync", *arguments, "--state", str(self.directory)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str) -> tuple[int, str]:
        process = self.start(*arguments)
        out, errors = process.communicate(timeout=WAIT_SECONDS)
        return process.returncode, out + errors

    def phase(self) -> str:
        code, out = self.run("status", "--json")
        return str(json.loads(out)["phase"]) if code == 0 else out

    def wait_until_all_is_copied(self) -> None:
        wait_until(lambda: self.phase() == "following", strict=True)


@contextmanager
def writers(client: Client) -> Iterator[None]:
    """Keep writing until the `with` block ends. Rejected writes are ignored."""
    stop = threading.Event()

    def write() -> None:
        for number in itertools.count():
            if stop.is_set():
                return
            try:
                client.shop.items.update_one({"_id": number % DOCUMENTS}, {"$inc": {"n": 1}})
                client.shop.items.delete_one({"_id": number * 7 % DOCUMENTS})
                client.shop.items.insert_one({"_id": DOCUMENTS + number, "n": 0})
                # Two documents pass a unique value on.
                holder, other = number % 2, 1 - number % 2
                client.shop.users.update_one({"_id": holder}, {"$set": {"mail": f"free {holder}"}})
                client.shop.users.update_one({"_id": other}, {"$set": {"mail": "taken"}})
                if number == 40:
                    client.shop.old.rename("new")
                    client.shop.late.create_index("n")
                stop.wait(0.01)  # no faster than the slowest target
            except DuplicateKeyError, PyMongoError:
                time.sleep(0.05)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def fill(client: Client) -> None:
    shop = client.shop
    shop.items.insert_many([{"_id": number, "n": 0, "x": "x" * 50} for number in range(DOCUMENTS)])
    shop.users.create_index("mail", unique=True)
    shop.users.insert_many([{"_id": 0, "mail": "taken"}, {"_id": 1, "mail": "free 1"}])
    shop.old.insert_many([{"n": number} for number in range(100)])
    shop.keys.insert_many([{"_id": key} for key in KEYS])
    shop.command("create", "threes", viewOn="items", pipeline=[{"$match": {"n": 3}}])


def contents(client: Client) -> dict[str, Any]:
    return {
        name: sorted(map(repr, client.shop[name].find()))
        for name in client.shop.list_collection_names()
        if not name.startswith("system.")
    }


@pytest.mark.long
def test_a_replica_set_moves_to_a_cluster_and_back(tmp_path: Path) -> None:
    sync = Sync(tmp_path / "state")
    with ReplicaSet() as source, ShardedCluster() as target:
        old, new = source.client(), target.client()
        fill(old)
        with writers(old):
            first = sync.start("--from", source.uri, "--to", target.uri)
            wait_until(lambda: sync.phase() in {"copying", "following"}, strict=True)
            first.kill()
            first.communicate()
            second = sync.start("resume")
            sync.wait_until_all_is_copied()
            with source.kill_primary():
                source.wait_for_primary()
                old.shop.items.insert_one({"_id": "after the failover"})
            code, out = sync.run("commit")
            assert code == 0, out + str(second.communicate())
            assert second.wait(WAIT_SECONDS) == 0
        second.communicate()
        assert sync.run("verify")[0] == 0
        assert contents(new) == contents(old)
        assert new.shop.users.index_information()["mail_1"]["unique"]

        with pytest.raises(PyMongoError, match="blocked"):
            old.shop.items.insert_one({})
        new.shop.items.insert_one({"_id": "later"})  # written after the switch
        back = sync.start("--reverse")
        wait_until(lambda: old.shop.items.find_one({"_id": "later"}) is not None, strict=True)
        assert sync.run("commit", "--writesStopped")[0] == 0
        assert back.wait(WAIT_SECONDS) == 0
        back.communicate()
        assert contents(new) == contents(old)


def test_a_source_without_writers_is_copied_once(tmp_path: Path) -> None:
    sync = Sync(tmp_path / "state")
    with Standalone() as source, Standalone() as target:
        fill(source.client())
        arguments = ("--from", source.uri, "--to", target.uri)
        code, out = sync.run(*arguments, "--writesStopped", "--mask", "shop.users:mail")
        assert code == 0, out
        assert sync.run("verify")[0] == 0
        assert target.client().shop.users.find_one({"_id": 0})["mail"] != "taken"
        target.client().shop.items.update_one({"_id": 1}, {"$set": {"n": 1}})
        code, out = sync.run("verify")
        assert code == 1
        assert "_id 1" in out
        code, out = Sync(tmp_path / "other").run(*arguments, "--writesStopped")
        assert code == 1
        assert "already" in out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("status",), "there is no sync"),
        (("--from", "mongodb://127.0.0.1:1/"), "--to URI"),
        (("--from", "mongodb://127.0.0.1:1/", "--to", "mongodb://127.0.0.1:1/"), "the same"),
    ],
)
def test_invalid_arguments_are_reported(
    tmp_path: Path, arguments: tuple[str, ...], message: str
) -> None:
    code, out = Sync(tmp_path).run(*arguments)
    assert code == 1
    assert message in out


@contextmanager
def following(sync, *arguments):
    with sync.start(*arguments) as process:
        try:
            wait_until(
                lambda: process.poll() is not None or sync.phase() == "following", strict=True
            )
            yield
        finally:
            process.kill()
            print(process.communicate())


def test_changes_made_while_the_sync_is_stopped_are_applied(tmp_path):
    sync = Sync(tmp_path)
    with ReplicaSet(members=1) as source, Standalone() as target:
        shop, copy = source.client().shop, target.client().shop
        shop.users.create_index("mail", unique=True, partialFilterExpression={"active": True})
        shop.users.insert_many(
            [
                {"_id": 0, "mail": "a", "active": True},
                {"_id": 1, "mail": "b", "active": True},
                {"_id": 2, "mail": "a"},
                {"_id": 3, "mail": "b"},
            ]
        )
        shop.open.insert_one({})
        shop.create_collection("heat", timeseries={"timeField": "at"})
        source.client().gone.c.insert_one({})
        target.client().gone.own.insert_one({"_id": "not of the source"})
        with following(sync, "--from", source.uri, "--to", target.uri, "--exclude", "*.secret"):
            pass
        for key, mail in ((0, "c"), (1, "a"), (0, "b")):
            shop.users.update_one({"_id": key}, {"$set": {"mail": mail}})
        shop.open.rename("secret")
        shop.heat.insert_one({"at": datetime.datetime(2020, 1, 1)})
        source.client().drop_database("gone")
        code, out = sync.run("commit")
        assert code == 0, out
        assert [one["mail"] for one in copy.users.find().sort("_id")] == ["b", "a", "a", "b"]
        assert list(copy.heat.find()) == list(shop.heat.find())
        assert not {"open", "secret"} & set(copy.list_collection_names())
        assert target.client().gone.list_collection_names() == ["own"]


SIDES = ("one process", "replica set", "two shards")


def side(stack, kind, directory):
    """Start a deployment; return its URI and a function that kills and restarts its primary."""
    if kind in ("ferretdb", "mongod"):
        directory.mkdir()
        host = stack.enter_context(other_engine(kind, directory))
        return f"mongodb://{host.rpartition('/')[2]}/", lambda: None
    if kind == "one process":
        return stack.enter_context(one_process(directory))
    if kind == "replica set":
        members = stack.enter_context(ReplicaSet())
        return members.uri, lambda: members.kill_primary().end()
    cluster = stack.enter_context(ShardedCluster())
    return cluster.uri, lambda: cluster.lose_shard("shard1").end()


@contextmanager
def one_process(directory):
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "psdb", "up", "--port", str(port), "--dbpath", str(directory)]
    processes = [subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)]

    def end():
        processes[-1].kill()
        processes[-1].wait()

    def crash():
        end()
        processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))

    try:
        yield f"mongodb://127.0.0.1:{port}/", crash
    finally:
        end()


@pytest.mark.soak
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("source", "target"),
    [
        *itertools.product(SIDES, (*SIDES, "ferretdb")),
        ("mongod", "two shards"),
        ("two shards", "mongod"),
    ],
)
def test_every_pair_under_writes_and_kills(tmp_path, source, target):
    sync = Sync(tmp_path / "state")
    with ExitStack() as stack:
        old_uri, crash_old = side(stack, source, tmp_path / "old")
        new_uri, crash_new = side(stack, target, tmp_path / "new")
        old, new = (stack.enter_context(MongoClient(uri)) for uri in (old_uri, new_uri))
        if source == "two shards":
            old.admin.command("shardCollection", "shop.items", key={"_id": "hashed"})
        fill(old)
        arguments = ["--from", old_uri, "--to", new_uri]
        if target == "ferretdb":
            code, out = sync.run(*arguments)
            assert (code, contents(new)) == (1, {}), out
            assert "shop.threes" in out
            assert "shop.keys" in out
            arguments.append("--withoutRefused")
        with writers(old):
            with sync.start(*arguments) as first:
                wait_until((sync.directory / "job.json").exists, strict=True)
                first.kill()
            with following(sync, "resume"):
                crash_old()
                crash_new()
                code, out = sync.run("commit")
                assert code == 0, out
        code, out = sync.run("verify")
        assert code == 0, out
        left_out = {"keys", "threes"} if target == "ferretdb" else set()
        assert contents(new) == {k: v for k, v in contents(old).items() if k not in left_out}
