"""Regression tests for bugs that the cluster simulations found, each reduced to a short script."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter
from psdb_shardsvr.writes.upsert_retry import should_retry
from sim.client import RETRYABLE_LABEL, ConnectionLost, SimClient, statement_errors
from sim.cluster import SHARD_ADDRESS, SimCluster
from sim.deployment import Deployment
from sim.loop import SimLoop, running
from sim.script import play


def test_seed_3_an_unreachable_shard_gives_a_retryable_error() -> None:
    """The router returned HostUnreachable (6) without the label, so drivers did not retry."""

    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("db", {"insert": "c", "documents": [{"_id": 1}]})
        cluster.shard.cut_power()
        body: Document = {
            "insert": "c",
            "documents": [{"_id": 2}],
            "lsid": client.lsid,
            "$db": "db",
        }
        plain = await client._send(body, None)
        assert "errorLabels" not in plain
        reply = await client._send({**body, "txnNumber": Int64(1)}, None)
        assert reply["errorLabels"] == [RETRYABLE_LABEL]

    play(script)


def test_seed_36_a_retry_waits_for_the_first_attempt() -> None:
    """Both attempts checked for the statement before either executed it, so it ran twice."""

    async def script(cluster: SimCluster) -> None:
        client, again, builder = (cluster.client(name) for name in "abc")
        await client.command("db", {"insert": "c", "documents": [{"_id": 1, "n": 0}]})
        cluster.shard.hang_disk("journal", 1.0)
        index: Document = {"createIndexes": "c", "indexes": [{"key": {"n": 1}, "name": "n_1"}]}
        building = asyncio.ensure_future(builder.command("db", index))
        await asyncio.sleep(0.1)  # the index is to be committed: writers wait
        update: Document = {
            "update": "c",
            "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}],
            "lsid": client.lsid,
            "txnNumber": Int64(1),
        }
        attempts = [asyncio.ensure_future(one.command("db", update)) for one in (client, again)]
        for attempt in attempts:
            assert (await attempt)["nModified"] == 1
        await building
        reply = await client.command("db", {"find": "c"})
        assert reply["cursor"]["firstBatch"] == [{"_id": 1, "n": 1}]

    play(script)


async def _sharded(cluster: SimCluster) -> None:
    client = cluster.client("maker")
    await client.command("db", {"insert": "c", "documents": [{"_id": 1}]})
    await client.command("admin", {"shardCollection": "db.c", "key": {"_id": 1}})
    await client.close()


async def _ask_shard(cluster: SimCluster, command: Document, *, give_up_after: float) -> None:
    """Send the shard a config server command, and disconnect before the reply."""
    asker = SimClient(
        cluster.fabric.network("config"), SHARD_ADDRESS, 1, timeout_seconds=give_up_after
    )
    await asker.claim()
    identifier = Binary(bytes(16), 4)
    with pytest.raises(ConnectionLost):
        await asker.command("admin", {**command, "id": identifier, "ns": "db.c"})


def test_sharded_seed_463_a_critical_section_is_released_when_its_caller_dies() -> None:
    """The config server died while it awaited the reply, which canceled the handler midway."""

    async def script(cluster: SimCluster) -> None:
        await _sharded(cluster)
        asker = SimClient(cluster.fabric.network("config"), SHARD_ADDRESS, 1)
        await asker.claim()
        identifier = Binary(bytes(16), 4)
        await asker.command("admin", {"_shardsvrBlock": 1, "id": identifier, "ns": "db.c"})
        cluster.shard.hang_disk("journal", 3.0)
        await _ask_shard(cluster, {"_shardsvrUnblock": 1}, give_up_after=1.0)
        reply = await cluster.client().command("db", {"find": "c"})
        assert reply["cursor"]["firstBatch"] == [{"_id": 1}]

    play(script)


def test_an_abandoned_critical_section_is_released() -> None:
    async def script(cluster: SimCluster) -> None:
        await _sharded(cluster)
        cluster.shard.hang_disk("journal", 3.0)
        await _ask_shard(cluster, {"_shardsvrBlock": 1}, give_up_after=1.0)
        reply = await cluster.client().command("db", {"find": "c"})
        assert reply["cursor"]["firstBatch"] == [{"_id": 1}]

    play(script)


def test_sharded_seed_99_a_removed_shard_reports_stale_routing() -> None:
    """The shard had lost its config server and failed with ShardingStateNotInitialized (203)."""

    async def script(cluster: SimCluster) -> None:
        await _sharded(cluster)
        client = cluster.client()
        rows = await client.command("config", {"find": "databases", "filter": {"_id": "db"}})
        version = rows["cursor"]["firstBatch"][0]["version"]
        asker = SimClient(cluster.fabric.network("config"), SHARD_ADDRESS, 1)
        await asker.claim()
        find: Document = {"find": "u", "databaseVersion": version}
        await asker.command("db", find)
        await asker.command("admin", {"_shardsvrClearIdentity": 1})
        with pytest.raises(MongoError) as caught:
            await asker.command("db", find)
        assert caught.value.code == Code.STALE_DB_VERSION

    play(script)


def test_sharded_seed_448_an_upsert_is_retried_on_a_shard_with_orphans() -> None:
    """The shard's ownership filter was mistaken for a part of the query."""
    found = compile_filter({"_id": 1}, CompileContext()).guarded(_Everything())
    error = MongoError(
        Code.DUPLICATE_KEY, "", extra={"keyPattern": {"_id": 1}, "keyValue": {"_id": 1}}
    )
    assert should_retry(found.tree, None, error)


def test_sharded_seed_311_a_retried_move_meets_its_prepared_attempt() -> None:
    """The old owner had forgotten it, and the client got PreparedTransactionInProgress (267)."""

    async def script(deployment: Deployment) -> None:
        await deployment.start()
        client = deployment.client("client")
        await client.command("admin", {"enableSharding": "db", "primaryShard": "shard0"})
        await client.command("admin", {"shardCollection": "db.c", "key": {"k": 1}})
        await client.command("admin", {"moveRange": "db.c", "min": {"k": 5}, "toShard": "shard1"})
        await client.command("db", {"insert": "c", "documents": [{"_id": 1, "k": 0}]})
        earlier = deployment.client("router", deployment.groups["shard1"][0])
        await earlier.claim()
        number = {"lsid": client.lsid, "txnNumber": Int64(1)}
        part = number | {"autocommit": False}
        insert = {"insert": "c", "documents": [{"_id": 1, "k": 9}], "startTransaction": True}
        await earlier.command("db", insert | part)
        await earlier.command("admin", {"_shardsvrPrepareTransaction": 1} | part)
        move = {"update": "c", "updates": [{"q": {"k": 0}, "u": {"$set": {"k": 9}}}]}
        reply = await client.command("db", move | number)
        assert statement_errors(reply) == [Code.INCOMPLETE_TRANSACTION_HISTORY]
        await earlier.command("admin", {"_shardsvrDecideTransaction": 1} | part)
        assert await client.find_all("db", {"find": "c"}) == [{"_id": 1, "k": 0}]

    with running(SimLoop(0)) as loop:
        loop.run_until_complete(script(Deployment(loop, 0, sharded=True)))


class _Everything:
    paths = frozenset({"_id"})
    hides_nothing = False

    def matches(self, _document: Any) -> bool:
        return True
