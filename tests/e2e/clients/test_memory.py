"""Memory leaks: no cyclic garbage, no references to dropped objects, and a stable process size."""

from __future__ import annotations

import json
import platform
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from psdb.testing import ShardedCluster
from support.memory_kit import ProbedServer, Visitors
from support.servers import Server
from support.slices import long

MIB = 2**20


def start(stack: ExitStack, kind: str, directory: Path) -> tuple[str, list[ProbedServer]]:
    """Start a deployment. Return the clients' address and the addresses of the probed servers."""
    if kind == "up":
        path = directory / "up"
        up = stack.enter_context(ProbedServer(["up", "--dbpath", str(path)], path))
        return up.uri, [up]
    path = directory / "member"
    member = ProbedServer(["shardsvr", "--dbpath", str(path)], path)
    if kind == "replica set":
        member.arguments += ["--replSet", "rs0"]
    stack.enter_context(member)
    address = f"127.0.0.1:{member.port}"
    if kind == "member":
        return f"{member.uri}?directConnection=true", [member]
    if kind == "replica set":
        with MongoClient(member.uri, directConnection=True) as client:
            client.admin.command(
                "replSetInitiate", {"_id": "rs0", "members": [{"_id": 0, "host": address}]}
            )
        return f"{member.uri}?replicaSet=rs0", [member]
    config = stack.enter_context(
        Server(["configsvr", "--dbpath", str(directory / "config")], directory / "config")
    )
    router = stack.enter_context(
        ProbedServer(["router", "--configdb", f"127.0.0.1:{config.port}"], directory / "router")
    )
    with MongoClient(router.uri) as client:
        client.admin.command("addShard", address)
    return router.uri, [router, member]


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "size"),
    [
        long("up", 1_000_000),
        long("member", 100_000),
        long("replica set", 100_000),
        ("router", 100_000),
    ],
)
def test_commands_leave_no_cyclic_garbage(kind: str, size: int, tmp_path: Path) -> None:
    """Errors are freed with their reply, and client state with its connection."""
    with ExitStack() as stack:
        uri, servers = start(stack, kind, tmp_path)
        early = stack.enter_context(Visitors(uri))
        early.round(size)  # lazy imports create some garbage
        for server in servers:
            server.garbage()
        with Visitors(uri) as visitors:
            visitors.round(size)
            visitors.round(size)
        for server in servers:
            found = server.garbage()
            report = json.dumps(found, indent=1)
            assert found["text_bytes"] == 0, report
            assert not found["errors"], report
            assert found["objects"] < 100, report


BOUNDED = {
    "Collection.dirty": "documents of config.changelog and config.migrationOutcomes",
    "Collection.ids": "config.migrationOutcomes names the recently dropped databases",
    "Counters.absent": "the statistics of top for 1,000 missing collections",
    "IdIndex._ids": "as Collection.ids",
    "Journal._recent": "the newest 4 MiB of the log",
    "RecentLines.recent": "the last 1024 lines of getLog",
    "RecentLines.warnings": "the last 1024 warnings of getLog",
    "PreparedParts._prepared": "a router's pipelines, within 32 MiB",
    "RequestTemplate": "64 requests of each open connection",
    "RequestTemplate.body": "as RequestTemplate",
    "Record.doc": "as Collection.dirty",
    "ServerConnection.templates": "as RequestTemplate",
    "ShardVersionCheck._admitted": "what 10,000 unsharded collections rest on",
    "SlowQueries._entries": "the last 200 slow operations of getLog",
    "psdb_base.identifiers.namespaces._VALID_NAMES": "1024 legal names",
}
"""Bounded structures that may still refer to a dropped collection."""


def use_and_drop(client: MongoClient[Any], name: str) -> None:
    """Use every feature that keeps state by namespace, then drop the collections."""
    db = client[name]
    client.admin.command("enableSharding", name)
    client.admin.command("shardCollection", f"{name}.sharded", key={"a": 1})
    for place in ("sharded", "dropped", "renamed", "left"):
        things = db[place]
        things.create_index([("a", 1), ("b", 1)])
        things.insert_many([{"a": a, "b": 1} for a in range(10)])
        things.find_one({"a": 1, "b": {"$gt": 0}})
        things.update_many({"b": 1}, {"$set": {"c": 1}})
        things.count_documents({"a": {"$gt": 1}})
    db.create_collection("checked", validator={"a": {"$gt": 0}})
    db.checked.insert_one({"a": 1})
    db.command("create", "view", viewOn="sharded", pipeline=[{"$match": {"a": 1}}])
    list(db.left.aggregate([{"$lookup": {"from": "view", "as": "x", "pipeline": []}}]))
    db.sharded.drop()
    db.dropped.drop()
    db.nothing.find_one({"a": 1})
    db.renamed.rename("after")
    client.drop_database(name)


def retaining_places(server: ProbedServer) -> set[str]:
    """Return the unbounded structures that refer to a dropped namespace."""
    found = server.garbage()
    assert not found["errors"], json.dumps(found, indent=1)
    return found["kept"].keys() - BOUNDED.keys()


@pytest.mark.long
def test_dropped_namespaces_are_not_retained(tmp_path: Path) -> None:
    """No table, cache or list refers to a dropped database or collection."""
    with ExitStack() as stack:
        uri, servers = start(stack, "up", tmp_path)
        with MongoClient(uri) as client:
            for number in range(3):
                use_and_drop(client, f"vanished{number}")
            client.admin.command("fsync", 1)
            # The journal's idle timer holds the context of the request that set it, and the
            # balancer notices a drop only when it wakes.
            deadline = time.monotonic() + 60
            while places := retaining_places(servers[0]):
                assert time.monotonic() < deadline, places
                time.sleep(3)  # that timer needs two seconds in which no probe blocks the server


@pytest.mark.long
def test_memory_does_not_grow_with_repeated_work(fresh_server: Server) -> None:
    """The rounds of `bench/memory.py`, with smaller messages."""
    with Visitors(fresh_server.uri) as visitors:
        for _ in range(3):
            visitors.round(1_000_000)
        before = fresh_server.resident_bytes()
        for _ in range(4):
            visitors.round(1_000_000)
        deadline = time.monotonic() + 20
        while fresh_server.resident_bytes() > before + 32 * MIB:
            assert time.monotonic() < deadline, (before, fresh_server.resident_bytes())
            time.sleep(0.1)


@pytest.mark.long
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other libraries cannot be told to")
def test_dropping_a_collection_releases_its_memory(fresh_server):
    with MongoClient(fresh_server.uri) as client:
        # Code that is imported among the records would keep their arenas in use.
        client.t.first.insert_many({"_id": n} for n in range(3000))
        client.admin.command("fsync")
        client.t.first.drop()
        empty = fresh_server.resident_bytes()
        client.t.c.insert_many({"_id": n, "k": n, "name": f"user {n}"} for n in range(300_000))
        client.admin.command("fsync")
        taken = fresh_server.resident_bytes() - empty
        client.t.c.drop()
        deadline = time.monotonic() + 40
        while (left := fresh_server.resident_bytes() - empty) > taken / 2:
            assert time.monotonic() < deadline, (taken / MIB, left / MIB)
            time.sleep(0.1)


@pytest.mark.long
def test_fast_path_connections_do_not_leak(tmp_path):
    with ExitStack() as stack:
        uri, servers = start(stack, "up", tmp_path)
        for visits in (1, 20):
            servers[0].garbage()
            for _ in range(visits):
                with MongoClient(uri) as client:
                    for _ in range(5):
                        client.t.c.find_one(client.t.c.insert_one({}).inserted_id)
                        client.admin.command("ping")
        assert servers[0].garbage()["objects"] < 20


@pytest.mark.long
def test_a_router_reads_little_ahead_for_a_cursor_that_is_left_open():
    with ShardedCluster() as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "t.c", key={"_id": "hashed"})
        client.t.c.insert_many({"_id": n} for n in range(2000))
        with client.t.c.find(batch_size=2) as cursor:
            for _ in range(10):
                next(cursor)
            idle = client.admin.aggregate([{"$currentOp": {"idleCursors": True}}])
            sent = [one["cursor"]["nDocsReturned"] for one in idle if one["type"] == "idleCursor"]
            assert sent
            assert max(sent) < 100
