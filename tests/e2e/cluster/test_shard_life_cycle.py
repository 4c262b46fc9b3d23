"""With authentication, a replica set becomes a shard, gains two more, and is removed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest
from pymongo import MongoClient

from support.manual_cluster import ByHand
from support.replication_kit import free_ports
from support.waiting import wait_until

LOGIN = {"username": "root", "password": "a test password"}
BEFORE = 200


def initiate(cluster, name):
    """Initiate a set. Its first member creates the user, under the localhost exception."""
    hosts = [f"127.0.0.1:{port}" for port in cluster.ports[name]]
    members = [{"_id": n, "host": host} for n, host in enumerate(hosts)]
    with MongoClient(hosts[0], directConnection=True) as first:
        config = {"_id": name, "members": members, "configsvr": name == "config"}
        first.admin.command("replSetInitiate", config)
    with MongoClient(hosts, replicaSet=name) as client:
        client.admin.command("createUser", "root", pwd=LOGIN["password"], roles=["root"])
    return hosts


def write(items, written, is_over):
    while not is_over.wait(0.02):
        n = BEFORE + len(written)
        items.insert_one({"_id": n})
        written.append(n)


def watch(stream, seen, is_over):
    while not is_over.is_set():
        if (event := stream.try_next()) is not None:
            seen.append(event["documentKey"]["_id"])


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_write_or_event_is_lost_while_primaries_are_killed(tmp_path):
    (key := tmp_path / "key").write_text("aSharedTestKey")
    key.chmod(0o600)
    ports = {
        name: free_ports(count) for name, count in [("config", 3), ("a", 3), ("b", 3), ("c", 1)]
    }
    cluster, written, seen = ByHand(tmp_path, ports=ports, flags=("--keyFile", str(key))), [], []
    with ExitStack() as stack:
        stack.enter_context(cluster.running())
        hosts = {name: initiate(cluster, name) for name in ports}
        with MongoClient(hosts["a"], **LOGIN) as direct:
            direct.shop.items.insert_many({"_id": n} for n in range(BEFORE))
        client = stack.enter_context(MongoClient(cluster.router.uri, **LOGIN))
        admin, items = client.admin, client.shop.items
        admin.command("addShard", cluster.host("a"))
        stream, pool = stack.enter_context(items.watch()), stack.enter_context(ThreadPoolExecutor())
        stop_writing, stop_watching = Event(), Event()
        stack.callback(stop_writing.set)
        stack.callback(stop_watching.set)
        writer = pool.submit(write, items, written, stop_writing)
        watcher = pool.submit(watch, stream, seen, stop_watching)

        def wait_for_events(count):
            def has_seen():
                return any(t.done() and t.result() for t in (writer, watcher)) or len(seen) >= count

            wait_until(has_seen, "the events arrive", seconds=120)

        def step(victim, **command):
            def is_done():
                reply = admin.command(command, check=False)
                return reply["ok"] and reply.get("state", "completed") == "completed"

            killing = pool.submit(cluster.kill_primary, victim)
            wait_until(is_done, f"{command} succeeds", seconds=120, interval=0.5)
            killing.result()
            wait_for_events(len(written) + 10)

        step("a", addShard=cluster.host("b"))
        step("config", addShard=cluster.host("c"))
        step("a", shardCollection="shop.items", key={"_id": 1})
        step("b", moveRange="shop.items", min={"_id": BEFORE // 2}, toShard="b")
        step("a", movePrimary="shop", to="c")
        step("config", removeShard="a")
        stop_writing.set()
        writer.result()
        wait_for_events(len(written))
        assert seen == written
        assert [row["_id"] for row in items.find().sort("_id")] == [*range(BEFORE), *written]
