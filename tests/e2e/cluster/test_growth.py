"""`psdb up --grow`, and starts without topology flags."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest
from bson import Binary, Int64
from pymongo import MongoClient

import psdb
from e2e.cluster.up import Cluster
from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb_world.files.file_lock import is_locked
from support import tls_kit
from support.certificates import Authority
from support.errors import code_of
from support.forking import run_psdb
from support.recovery_kit import snapshot
from support.releases import RELEASES, checkout_of
from support.replication_kit import consecutive_ports
from support.servers import RawClient, Server
from support.slices import long
from support.waiting import wait_until

ORDERS = [{"_id": n, "customer": f"c{n % 7}"} for n in range(300)]
GROW = ("--grow", "--shards", "2", "--replicas", "2")
ROOT_USER = {"username": "root", "password": "secret"}
STEPS = [
    "rename cluster.json",
    *("rename config-0", "rename member.json", "rewrite config-0"),
    *("rename shard0-0", "rename member.json", "rewrite shard0-0"),
    *["rename deployment.json"] * 3,
    *("rename cluster.key", "rename cluster.json"),
    *["replSetInitiate"] * 3,
    "addShard",
    "rename deployment.json",
]
"""The changes of a growth to the shape `GROW`; see `interrupted_growth.py`."""
FINISHED = STEPS.index("replSetInitiate")
"""The number of steps after which the layout has its usual format."""


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The directory of a single process, with documents and a user."""
    path = tmp_path_factory.mktemp("growth") / "data"
    with Server.up(path) as server, MongoClient(server.uri) as client:
        client.shop.orders.insert_many(ORDERS)
        client.admin.command("createUser", "root", pwd="secret", roles=["root"])
    return path


@pytest.fixture
def data(original, tmp_path):
    return shutil.copytree(original, tmp_path / "data")


def orders(client):
    return list(client.shop.orders.find().sort("_id"))


def refusal(dbpath, *flags):
    """Return the exit code and the message of a `psdb up` that must change no file."""
    before = snapshot(dbpath)
    done = run_psdb("up", "--dbpath", str(dbpath), "--port", "0", *flags)
    assert snapshot(dbpath) == before
    return done.returncode, done.stderr


# -- what stays ------------------------------------------------------------------------------------


def fill(client):
    shop, admin = client.shop, client.admin
    shop.orders.create_index("customer")
    shop.create_collection("first", viewOn="orders", pipeline=[{"$match": {"_id": 0}}])
    shop.create_collection("readings", timeseries={"timeField": "at"})
    shop.readings.insert_one({"_id": 1, "at": datetime(2020, 1, 1)})
    index = {"definition": {"mappings": {"dynamic": True}}}
    shop.command("createSearchIndexes", "orders", indexes=[index])
    privilege = {"resource": {"db": "shop", "collection": "first"}, "actions": ["find"]}
    shop.command("createRole", "viewer", privileges=[privilege], roles=[])
    shop.command("createUser", "ann", pwd="ann", roles=["viewer"])
    admin.command("setDefaultRWConcern", defaultReadConcern={"level": "majority"})
    client.config.settings.insert_one({"_id": "chunksize", "value": 7})
    client.far.things.insert_one({"_id": 1})


def described(client):
    shop = client.shop
    search = [{"$search": {"text": {"query": "c3", "path": "customer"}}}, {"$count": "n"}]
    return {
        "collections": sorted(shop.list_collections(), key=lambda row: row["name"]),
        "indexes": list(shop.orders.list_indexes()),
        "documents": [orders(client), *(list(shop[name].find()) for name in ("first", "readings"))],
        "found": wait_until(lambda: list(shop.orders.aggregate(search)), "the index is built"),
        "concern": client.admin.command("getDefaultRWConcern")["defaultReadConcern"],
        "size": client.config.settings.find_one("chunksize"),
        "id": client.config.version.find_one(),
        "external": (client.config.shards.find_one("far"), list(client.far.things.find())),
    }


@pytest.mark.long
def test_everything_stays(data, tmp_path):
    port = consecutive_ports(8)
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1)}
    increment = {"update": "counts", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}]}

    def retry():
        client = RawClient(("127.0.0.1", port))
        assert client.command(increment | session | {"$db": "shop"})["nModified"] == 1
        client.close()

    # It runs at a port that a new member would otherwise get.
    far = Server(["shardsvr", "--dbpath", str(tmp_path / "far")], tmp_path / "far", port + 1)
    with ExitStack() as stack:
        with far, Server.up(data, port=port) as server, MongoClient(server.uri) as client:
            fill(client)
            client.admin.command("addShard", f"127.0.0.1:{far.port}", name="far", foreign=True)
            client.admin.command("movePrimary", "far", to="far")
            client.shop.counts.insert_one({"_id": 1, "n": 0})
            with client.shop.counts.watch() as stream:
                retry()
                token = stream.next()["_id"]
            client.shop.counts.insert_one({"_id": 2})
            before = described(client)
            server.kill()
        cluster = stack.enter_context(Cluster(data, *GROW, port=port))
        stack.enter_context(far)
        client = cluster.client()
        assert cluster.port == port
        assert described(client) == before
        retry()
        client.shop.counts.insert_one({"_id": 3})
        assert client.shop.counts.find_one(1)["n"] == 1
        with client.shop.counts.watch(resume_after=token) as stream:
            assert [stream.next()["documentKey"]["_id"] for _ in range(2)] == [2, 3]
        script = "\n".join(line for line in cluster.output().splitlines() if line.startswith("  "))
        assert run_psdb("shell", "--port", str(port), "--eval", script).returncode == 0
        assert client.config.collections.find_one("shop.orders")["key"] == {"customer": "hashed"}
    with Cluster(data, "--auth") as cluster:
        ann = cluster.client(username="ann", password="ann", authSource="shop")
        assert list(ann.shop.first.find()) == ORDERS[:1]
        assert code_of(lambda: orders(ann)) == 13
        assert len(cluster.pids()) == 6


@pytest.mark.long
def test_a_grown_cluster_loses_no_write_with_its_primary(data):
    with Cluster(data, "--grow", "--shards", "2", "--replicas", "3", "--auth") as cluster:
        client, written, stop = cluster.client(**ROOT_USER), [], threading.Event()
        client.admin.command("shardCollection", "shop.orders", key={"_id": 1})
        client.admin.command("moveRange", "shop.orders", min={"_id": 150}, toShard="shard1")

        def write():
            while not stop.is_set():
                number = 1000 + len(written)
                document = {"_id": number if number % 2 else -number}  # the shards take turns
                client.shop.orders.insert_one(document)
                written.append(document)

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)

            def wait_for_writes():
                goal = len(written) + 20
                wait_until(lambda: len(written) > goal or writer.done(), "writes succeed")

            try:
                for name in ("shard0", "shard1"):
                    wait_for_writes()
                    cluster.signal(
                        cluster.wait_for_primary(cluster.addresses(name)), signal.SIGKILL
                    )
                wait_for_writes()
            finally:
                stop.set()
            writer.result()
        assert orders(client) == sorted(ORDERS + written, key=lambda row: row["_id"])


# -- interruptions ---------------------------------------------------------------------------------


def kill_after(count, dbpath, flags):
    program = Path(__file__).with_name("interrupted_growth.py")
    command = [sys.executable, "-P", program, str(count), "up", "--dbpath", dbpath, "--port", "0"]
    done = subprocess.run([*command, *flags], capture_output=True, text=True, timeout=90)
    assert done.returncode == -signal.SIGKILL, done.stderr
    locks = list(dbpath.glob("*/psdb.lock"))
    wait_until(lambda: not any(is_locked(str(lock)) for lock in locks), "the servers have ended")
    for lock in locks:  # a refused repair removes the process id too
        lock.write_bytes(b"")
    return [line[6:] for line in done.stdout.splitlines() if line.startswith("step: ")]


def steps(auth):
    return [*STEPS[:FINISHED], *["rename auth.required"] * auth, *STEPS[FINISHED:]]


def interruptions():
    usual = {(2, False), (FINISHED - 1, True), (FINISHED + 2, False), (len(STEPS), True)}
    cases = [(count + 1, auth) for auth in (False, True) for count in range(len(steps(auth)))]
    return [case if case in usual else long(*case) for case in cases]


@pytest.mark.long
@pytest.mark.timeout(240)
@pytest.mark.parametrize(("count", "auth"), interruptions())
def test_the_same_command_finishes_a_growth_that_was_killed(data, count, auth):
    flags = (*GROW, *["--auth"] * auth)
    assert kill_after(count, data, flags) == steps(auth)[:count]
    with pytest.raises(psdb.OpenError, match="multi-process cluster"):
        psdb.open(data)
    if count < FINISHED:
        with pytest.raises(psdb.OpenError, match="psdb up --grow"):
            psdb.open(data, read_only=True)
    else:
        with psdb.open(data, read_only=True) as client:
            assert orders(client) == ORDERS
    for repetition in range(2):
        with Cluster(data, *flags) as cluster:
            client = cluster.client(**ROOT_USER)
            assert orders(client) == ORDERS
            client.admin.command("movePrimary", "shop", to=f"shard{1 - repetition}")
            assert not auth or code_of(lambda: orders(cluster.client())) == 13


@pytest.mark.long
@pytest.mark.parametrize("count", [2, long(1), long(5), long(FINISHED - 1)])
def test_an_unfinished_growth_is_refused_by_all_but_psdb_up(data, count, tmp_path):
    kill_after(count, data, GROW)
    assert "also has shard0-1" in refusal(data, "--replicas", "1")[1]
    before = snapshot(data)
    assert "psdb up --grow" in run_psdb("repair", "--dbpath", str(data)).stderr
    release = [*checkout_of(RELEASES["0.8.0"], tmp_path), sys.executable, "-m", "psdb"]
    for arguments, reason in (
        (["up", "--port=0"], "multi-process cluster"),
        (["up", "--port=0", *GROW[1:]], "unfinished-growth"),
        (["export", "-d", "shop", "-c", "orders"], "unfinished-growth"),
        (["repair"], "unfinished-growth"),
    ):
        command = [*release, *arguments, "--dbpath", data]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert done.returncode
        assert reason in done.stderr
    assert snapshot(data) == before
    with Cluster(data) as cluster:
        assert orders(cluster.client()) == ORDERS


@pytest.mark.long
def test_a_set_starts_whose_first_entry_reached_only_one_member(tmp_path):
    data, first = tmp_path / "data", consecutive_ports(2)
    Layout.plan(data, Shape("rs0", 2), first, int).write(os.urandom)
    one, other = (
        Server(["shardsvr", "--replSet=rs0", f"--dbpath={path}"], path, first + number)
        for number, path in enumerate((data / "rs0-0", data / "rs0-1"))
    )
    with one, other, MongoClient(one.uri, directConnection=True) as client:
        empty = shutil.copytree(other.dbpath, tmp_path / "empty")
        rows = [{"_id": number, "host": f"127.0.0.1:{first + number}"} for number in range(2)]
        client.admin.command("replSetInitiate", {"_id": "rs0", "members": rows})
        one.kill()
    shutil.rmtree(other.dbpath)
    empty.rename(other.dbpath)
    (journal,) = one.dbpath.glob("journal/*.jsonl")
    before, mark, after = journal.read_bytes().partition(b'"membership"')
    journal.write_bytes(before + mark + after[: after.index(b"\n") + 1])
    with Cluster(data) as cluster:
        cluster.client().shop.orders.insert_one({})


# -- refusals --------------------------------------------------------------------------------------


def test_without_the_flag_the_refusal_prints_the_command(data):
    code, message = refusal(data, "--shards", "2")
    (line,) = (line for line in message.splitlines() if line.startswith("  "))
    words = ["psdb", "up", "--dbpath", str(data), "--port", "0", "--shards", "2", "--grow"]
    assert (code, shlex.split(line), "no way back" in message) == (2, words, True)


@pytest.mark.long
def test_a_refused_growth_changes_nothing(data, tmp_path):
    assert "needs a count above 1" in refusal(data, "--grow")[1]
    assert "single-process cluster" in refusal(data, "--grow", "--replset", "rs0")[1]
    assert "cannot use the key file" in refusal(data, *GROW, "--keyFile", str(tmp_path / "no"))[1]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert refusal(data, *GROW, "--port", str(listener.getsockname()[1]))[0] == 48
    (data / "shard1-1").mkdir()
    assert "shard1-1 already exists" in refusal(data, *GROW)[1]
    (data / "shard1-1").rmdir()
    (file,) = data.glob("shard0/data/shop/orders/*.jsonl")
    file.write_bytes(file.read_bytes().replace(b'"c3"', b'"c4"'))
    assert "psdb repair" in refusal(data, *GROW)[1]


@pytest.mark.long
def test_flags_that_keep_the_servers_apart_are_refused_before_the_growth(data, tmp_path):
    assert "add 127.0.0.1 to --bind_ip" in refusal(data, *GROW, "--bind_ip", "127.0.0.2")[1]
    authority = Authority.new(tmp_path)
    flags = (*GROW, *tls_kit.flags(authority, "preferTLS"))
    named = authority.authority.issue_cert("db.example.com")
    named.private_key_and_cert_chain_pem.write_to_path(tmp_path / "server.pem")
    assert "must be valid for that address" in refusal(data, *flags)[1]
    authority.issue("server", unit="servers")
    authority.restrict_to_servers("server")
    assert "add --tlsClusterFile" in refusal(data, *flags)[1]
    with Cluster(
        data, *flags, "--tlsClusterFile", authority.issue("peer", unit="servers")
    ) as grown:
        assert orders(grown.client()) == ORDERS


@pytest.mark.long
def test_a_directory_without_data_does_not_grow(tmp_path):
    done = run_psdb("up", "--dbpath", str(tmp_path / "mistyped"), "--port", "0", *GROW)
    assert (done.returncode, "has no data to grow" in done.stderr) == (2, True)


@pytest.mark.long
def test_growth_needs_room_for_the_copies(data):
    # A sparse file stands for data of which the disk cannot hold another copy.
    with (data / "shard0" / "large").open("wb") as file:
        file.truncate(shutil.disk_usage(data).total)
    done = run_psdb("up", "--dbpath", str(data), "--port", "0", *GROW)
    assert done.returncode != 0
    assert "lower --replicas" in done.stderr
    assert not (data / "cluster.json").exists()
    with Cluster(data, "--grow", "--routers", "2"):
        pass
    layout = (data / "cluster.json").read_bytes()
    done = run_psdb("up", "--dbpath", str(data), "--port", "0", "--replicas", "2")
    assert "lower --replicas" in done.stderr
    assert (data / "cluster.json").read_bytes() == layout


@pytest.mark.long
@pytest.mark.parametrize("read_only", [False, True])
def test_a_directory_in_use_does_not_grow(data, read_only):
    with psdb.open(data, read_only=read_only) as client:
        done = run_psdb("up", "--dbpath", str(data), "--port", "0", *GROW)
        assert (done.returncode, "Unable to lock" in done.stderr) == (100, True)
        assert orders(client) == ORDERS
    assert not (data / "cluster.json").exists()


@pytest.mark.long
def test_a_new_shard_does_not_take_the_name_of_an_external_one(data, tmp_path):
    far = Server(["shardsvr", "--dbpath", str(tmp_path / "far")], tmp_path / "far")
    with far, Server.up(data) as server, MongoClient(server.uri) as client:
        client.admin.command("addShard", f"127.0.0.1:{far.port}", name="shard1", foreign=True)
    assert "the name shard1 is that of 127.0.0.1" in refusal(data, *GROW)[1]


@pytest.mark.long
def test_a_grown_directory_keeps_its_shape(data):
    with Cluster(data, "--grow", "--replicas", "2"):
        assert "Unable to lock" in run_psdb("up", "--dbpath", str(data), *GROW).stderr
    with psdb.open(data, read_only=True) as client:
        assert orders(client) == ORDERS
    assert "also has shard0-1" in refusal(data, "--replicas", "1", "--shards", "2")[1]
    assert "multi-process cluster" in refusal(data, "--replicas", "1")[1]
    assert "also has router-0" in refusal(data, "--replset", "rs0")[1]
    with Cluster(data, "--shards", "2") as cluster:
        assert len(cluster.addresses("shard1")) == 2
        assert orders(cluster.client()) == ORDERS
    (data / "cluster.json").unlink()
    for flags in ((), GROW):
        assert "cluster.json of this multi-process cluster is missing" in refusal(data, *flags)[1]
