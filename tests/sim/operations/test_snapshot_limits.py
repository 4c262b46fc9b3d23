"""What clients see when snapshots or transactions reach the limit on their memory."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from sim.operations.scripted import DB, A, B, scripted

pytestmark = pytest.mark.long
INCREMENT = {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}]}


async def fill(cluster):
    await cluster.shard([{"_id": k, "k": k, "n": 0, "t": "x" * 100} for k in range(20)], [10])
    await cluster.move(10, B)


async def begin(cluster):
    fields = {"lsid": cluster.inner.lsid, "txnNumber": Int64(99), "autocommit": False}
    await cluster.data(
        insert="c", documents=[{"k": -1}, {"k": 99}], startTransaction=True, **fields
    )
    return fields


@scripted
async def test_idle_readers_fail_and_delay_no_writer(cluster):
    await fill(cluster)
    cluster.primary(A).member.engine.versions.pinned_bytes = 3000
    reply = await cluster.data(
        find="c", filter={"k": {"$lt": 9}}, batchSize=0, readConcern={"level": "snapshot"}
    )
    transaction = await begin(cluster)
    for _ in range(10):
        async with asyncio.timeout(0.5):
            await cluster.data(**INCREMENT)
    assert (await cluster.reply(DB, getMore=reply["cursor"]["id"], collection="c"))["code"] == 239
    reply = await cluster.reply("admin", commitTransaction=1, **transaction)
    assert (reply["code"], reply["errorLabels"]) == (251, ["TransientTransactionError"])
    assert (await cluster.data(distinct="c", key="k"))["values"] == list(range(20))


@pytest.mark.parametrize(
    "write", [INCREMENT, {"insert": "c", "documents": [{"k": 1, "t": "x" * 100}] * 10}]
)
@scripted
async def test_a_transaction_that_exceeds_the_limit_is_aborted(cluster, write):
    await fill(cluster)
    limit = {"setParameter": 1, "transactionTooLargeForCacheThreshold": 20_000 / 2**28}
    await cluster.direct(cluster.primary(A)).command("admin", limit)
    before, transaction = await cluster.data(find="c", sort={"k": 1}), await begin(cluster)
    replies = [await cluster.reply(DB, **write, **transaction) for _ in range(20)]
    codes = [reply.get("writeErrors", [reply])[0].get("code") for reply in replies]
    assert list(dict.fromkeys(codes)) == [None, 388, 251]
    assert codes.index(388) > 10
    assert (await cluster.data(find="c", sort={"k": 1}))["cursor"] == before["cursor"]


async def is_served(cluster, db=DB, **command):
    reply = await cluster.reply(db, **command, maxTimeMS=1000)
    return bool(reply["ok"]) and "writeErrors" not in reply


@scripted
async def test_a_hanging_checkpoint_stops_the_collection_that_outran_it_first(cluster):
    served = partial(is_served, cluster)

    async def accepted(name):
        count = 0
        while count < 100 and await served(insert=name, documents=[{"k": 1, "t": "x" * 10_000}]):
            count += 1
        return count

    await fill(cluster)
    await cluster.data(insert="other", documents=[{}])
    schedule, disk_answers = cluster.primary(A).member.engine.schedule, asyncio.Event()
    schedule._checkpoint, schedule._backlog_bytes_max = disk_answers.wait, 600_000
    schedule.start()
    assert 22 <= await accepted("c") <= 26  # the bound, and a quarter of the reserve
    assert await served(**INCREMENT | {"update": "other"})
    assert await served(findAndModify="other", remove=True)
    assert 6 <= await accepted("other") <= 8  # half of what is left
    disk_answers.set()
    assert await served(**INCREMENT)


@scripted
async def test_a_bulk_write_that_outruns_a_checkpoint_stops_no_single_write(cluster):
    served = partial(is_served, cluster)

    await fill(cluster)
    schedule, disk_answers = cluster.primary(A).member.engine.schedule, asyncio.Event()
    schedule._checkpoint, schedule._backlog_bytes_max = disk_answers.wait, 600_000
    schedule.start()
    documents = [{"k": 1, "t": "x" * 1000}] * 10
    assert 15 <= sum([await served(insert="c", documents=documents) for _ in range(25)]) <= 21
    query = {"k": 1}
    assert not await served(update="c", updates=[{"q": query, "u": [], "multi": True}])
    assert not await served(delete="c", deletes=[{"q": query, "limit": 0}])
    assert await served(insert="c", documents=[query])
    assert await served(update="c", updates=[{"q": query, "u": {"$inc": {"n": 1}}}])
    assert await served(findAndModify="c", query=query, remove=True)
    assert await served(delete="c", deletes=[{"q": query, "limit": 1}])
    disk_answers.set()


@pytest.mark.parametrize("kind", ["load", "lookup", "one match", "transactions", "capped"])
@scripted
async def test_the_writes_that_outran_a_checkpoint_leave_the_reserve_to_others(cluster, kind):
    served = partial(is_served, cluster)

    async def write(number):
        document = {"k": 1, "t": str(number % 10) * 300_000}
        if kind == "load":  # each large document has a log entry of its own
            return await served(insert="hot", documents=[document] * 4)
        if kind in ("lookup", "one match"):
            change = {"$inc": {"n": 1}} if kind == "lookup" else {"$set": document}
            update = {"q": {"_id": {"$gte": 0}}, "u": change, "multi": True}
            return await served(update="hot", updates=[update])
        if kind == "capped":  # the entry also deletes a document
            return await served(insert="hot", documents=[document])
        fields = {"lsid": cluster.inner.lsid, "txnNumber": Int64(99 + number), "autocommit": False}
        return (
            await served(insert="hot", documents=[document], startTransaction=True, **fields)
            and await served(insert="hot", documents=[{}], **fields)
            and await served("admin", commitTransaction=1, **fields)
        )

    await fill(cluster)
    capped = {"capped": True, "size": 400_000} if kind == "capped" else {}
    await cluster.data(create="hot", **capped)
    for number in range(60 if kind == "lookup" else 1):
        await cluster.data(insert="hot", documents=[{"_id": number, "t": "x" * 300_000}])
    await cluster.data(insert="other", documents=[{}])
    if kind == "lookup":  # only a cached plan finds all matches at once
        assert await write(0)
    schedule, disk_answers = cluster.primary(A).member.engine.schedule, asyncio.Event()
    await schedule.finish()
    schedule._checkpoint, schedule._backlog_bytes_max = disk_answers.wait, 6_000_000
    schedule.start()
    for number in range(20):
        if not await write(number):
            break
    assert schedule.is_behind
    assert await served(insert="other", documents=[{}])
    if kind in ("load", "lookup"):
        assert await served(insert="hot", documents=[{}])
    disk_answers.set()


@scripted
async def test_open_transactions_share_the_limit(cluster):
    def session(number):
        lsid = {"id": Binary(bytes([number]) * 16, 4)}
        return {"lsid": lsid, "txnNumber": Int64(1), "autocommit": False}

    async def write(number, size, **fields):
        documents = [{"k": 1, "t": "x" * size}]
        reply = await cluster.reply(
            DB, insert="c", documents=documents, **session(number), **fields
        )
        return reply.get("n") or (reply["code"], reply["errorLabels"])

    await fill(cluster)
    limit = {"setParameter": 1, "transactionTooLargeForCacheThreshold": 20_000 / 2**28}
    await cluster.direct(cluster.primary(A)).command("admin", limit)
    refused = 112, ["TransientTransactionError"]
    for number, size in enumerate((12_000, 5_000, 4_000, 10)):
        assert await write(number, size, startTransaction=True) == 1
    assert [await write(3, 10), await write(0, 5_000)] == [1, 1]  # the smallest and the largest
    assert await write(4, 10, startTransaction=True) == await write(1, 10) == refused
    assert (await cluster.reply("admin", commitTransaction=1, **session(0)))["ok"]
    assert await write(2, 10) == 1


@scripted
async def test_a_transaction_pays_for_its_latest_versions_and_its_diffs(cluster):
    await cluster.shard([{"_id": k, "k": k, "n": 0, "t": "x" * 5000} for k in (0, 10)], [10])
    await cluster.move(10, B)
    limit = {"setParameter": 1, "transactionTooLargeForCacheThreshold": 20_000 / 2**28}
    await cluster.direct(cluster.primary(A)).command("admin", limit)
    transaction = await begin(cluster)
    for _ in range(50):
        assert (await cluster.data(**INCREMENT, **transaction))["nModified"] == 4
    assert (await cluster.reply("admin", commitTransaction=1, **transaction))["ok"]
    found = (await cluster.data(find="c", filter={"t": "x" * 5000}))["cursor"]["firstBatch"]
    assert [document["n"] for document in found] == [50, 50]
