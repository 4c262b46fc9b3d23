"""Idle cursor timeouts in virtual time: a cursor lives as long as its session."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from sim.cluster import SimCluster
from sim.script import play
from support.slices import sample

pytestmark = pytest.mark.long

LSID = {"id": Binary(bytes(16), 4)}
MINUTE = 60.0


async def opened(cluster: SimCluster, sharded: bool, **session: Any) -> Document:
    client = cluster.client()
    await client.command("db", {"insert": "c", "documents": [{"_id": n} for n in range(9)]})
    if sharded:
        await client.command("admin", {"shardCollection": "db.c", "key": {"_id": 1}})
    reply = await client.command("db", {"find": "c", "batchSize": 1, "sort": {"_id": 1}, **session})
    return {"getMore": reply["cursor"]["id"], "collection": "c", "batchSize": 1, **session}


@pytest.mark.parametrize("sharded", sample([True, False]))
def test_a_cursor_lives_as_long_as_its_session(sharded: bool) -> None:
    async def script(cluster: SimCluster) -> None:
        more = await opened(cluster, sharded, lsid=LSID)
        await asyncio.sleep(12 * MINUTE)
        assert (await cluster.client().command("db", more))["cursor"]["nextBatch"] == [{"_id": 1}]
        await asyncio.sleep(20 * MINUTE)
        await cluster.client().command("admin", {"refreshSessions": [LSID]})
        await asyncio.sleep(14 * MINUTE)
        assert (await cluster.client().command("db", more))["cursor"]["nextBatch"] == [{"_id": 2}]

    play(script)


@pytest.mark.parametrize("sharded", sample([True, False]))
def test_a_cursor_ends_with_its_session(sharded: bool) -> None:
    async def script(cluster: SimCluster) -> None:
        more = await opened(cluster, sharded, lsid=LSID, noCursorTimeout=True)
        del more["noCursorTimeout"]
        await asyncio.sleep(32 * MINUTE)
        await not_found(cluster, more)

    play(script)


def test_a_cursor_without_a_session_lives_ten_minutes() -> None:
    async def script(cluster: SimCluster) -> None:
        more = await opened(cluster, sharded=False)
        await asyncio.sleep(9 * MINUTE)
        await cluster.client().command("db", more)
        await asyncio.sleep(12 * MINUTE)
        await not_found(cluster, more)

    play(script)


async def not_found(cluster: SimCluster, more: Document) -> None:
    with pytest.raises(MongoError) as caught:
        await cluster.client().command("db", more)
    assert caught.value.code == Code.CURSOR_NOT_FOUND
