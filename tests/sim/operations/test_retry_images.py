"""A retried `findAndModify` returns its first document, whichever member answers by then."""

from __future__ import annotations

import asyncio
from itertools import product

import pytest
from msgspec.structs import replace

from psdb_shardsvr.migration import donor
from psdb_store.log.applier import LARGE_ENTRY_BYTES, Applier
from sim.operations.scripted import DB, NS, A, B, scripted
from support.retries import GET_OR_CREATE, INCREMENT, TEXT, life_cycle, retryable


async def write_all(cluster):
    for command, value in life_cycle():
        assert (await cluster.data(**command))["value"] == value


async def retry_all(cluster):
    """The order is reversed, so that executing the commands again would give other results."""
    for command, value in reversed(life_cycle()):
        assert (await cluster.data(**command))["value"] == value
    assert (await cluster.data(find="c"))["cursor"]["firstBatch"] == []


async def elected(cluster, shard):
    group = cluster.groups[shard]
    await cluster.until(lambda: any(one.node and one.member.is_primary for one in group))


async def crash(cluster, shard):
    for node in cluster.groups[shard]:
        node.cut_power()
    for node in cluster.groups[shard]:
        await node.start()
    await elected(cluster, shard)


@scripted
async def test_after_a_crash(cluster):
    await write_all(cluster)
    await retry_all(cluster)
    await crash(cluster, A)
    await retry_all(cluster)


@pytest.mark.long
@scripted(members=3)
async def test_after_a_failover(cluster):
    await write_all(cluster)
    cluster.primary(A).cut_power()
    await elected(cluster, A)
    await retry_all(cluster)


@pytest.mark.long
@scripted(members=3)
async def test_after_an_initial_sync(cluster):
    for node in cluster.groups[A]:
        node.store_options = replace(node.store_options, oplog_bytes=0, segment_bytes=1000)
    await crash(cluster, A)
    await write_all(cluster)
    engine = cluster.primary(A).member.engine
    await engine.checkpoint()
    fresh = next(node for node in cluster.groups[A] if not node.member.is_primary)
    fresh.wipe()
    await fresh.start()
    await cluster.until(lambda: fresh.member.engine.commit_index >= engine.log_end)
    assert fresh.member.engine.journal.first_index > len(life_cycle())
    while not fresh.member.is_primary:
        await cluster.reply("admin", cluster.direct(fresh), replSetStepUp=1)
    await retry_all(cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        {"moveChunk": NS, "find": {"k": 1}, "to": B},
        {"movePrimary": DB, "to": B},
        {"moveCollection": NS, "toShard": B},
        {"reshardCollection": NS, "key": {"_id": 1}, "numInitialChunks": 1}
        | {"shardDistribution": [{"shard": B}]},
    ],
    ids=lambda change: next(iter(change)),
)
@scripted
async def test_after_a_change_of_placement(cluster, change):
    if "moveChunk" in change or "reshardCollection" in change:
        await cluster.shard()
    await write_all(cluster)
    await cluster.admin(**change)
    await crash(cluster, B)
    await retry_all(cluster)


@scripted
async def test_writes_during_a_migration(cluster, monkeypatch):
    catch_up, written = donor.MigrationSource._catch_up, asyncio.Event()
    cloned = asyncio.Event()

    async def wait_for_writes(self, part):
        cloned.set()
        await written.wait()
        await catch_up(self, part)

    monkeypatch.setattr(donor.MigrationSource, "_catch_up", wait_for_writes)
    await cluster.shard()
    move = {"moveChunk": NS, "find": {"k": 1}, "to": B}
    moving = asyncio.create_task(cluster.direct(cluster.routers[0]).command("admin", move))
    await cloned.wait()
    await write_all(cluster)
    written.set()
    await moving
    await retry_all(cluster)


async def logged_bytes(cluster, command):
    journal = cluster.primary(A).member.engine.journal
    before = journal.end.index
    await cluster.data(**command)
    return sum(map(len, journal.recent(before, journal.end.index)))


@scripted
async def test_an_entry_holds_only_the_change(cluster):
    await cluster.data(insert="c", documents=[{"_id": 1, "text": TEXT}])
    changes = [INCREMENT, INCREMENT | {"new": True}, GET_OR_CREATE] * 4 + [{"remove": True}]
    for number, change in enumerate(changes):  # repeated requests take the fast path
        command = retryable(1, number, findAndModify="c", query={"_id": 1}, **change)
        assert 0 < await logged_bytes(cluster, command) < 1000
        assert (await cluster.data(**command))["value"]["text"] == TEXT


@scripted
async def test_unusual_images_after_a_crash(cluster):
    await cluster.data(create="capped", capped=True, size=100_000, max=1)
    await cluster.data(insert="capped", documents=[{"_id": 0}])
    await cluster.data(createIndexes="c", indexes=[{"key": {"t": "text"}, "name": "t"}])
    large, exact = {"_id": 2, "pad": "x" * 2_000_000}, {"_id": 3, "v": {"a": 1, "$date": 1}}
    await cluster.data(insert="c", documents=[{"_id": 1, "t": "old"}, large, exact, {"_id": 4}])
    await cluster.primary(A).member.engine.checkpoint()
    update = {"q": {"_id": 4}, "u": {"$set": {"n": 1}}}
    opening = retryable(99, update="c", updates=[update], startTransaction=True, autocommit=False)
    await cluster.data(**opening)
    scored = {"update": {"$set": {"t": "new"}}, "fields": {"s": {"$meta": "textScore"}}}
    cases = [
        ("capped", {"_id": 1}, GET_OR_CREATE, {"_id": 1, "n": 0, "text": TEXT}),
        ("c", {"$text": {"$search": "old"}}, scored, {"_id": 1, "t": "new", "s": 1.1}),
        ("c", {"_id": 2}, GET_OR_CREATE, large),
        ("c", {"_id": 2}, INCREMENT, large | {"n": 1}),
        ("c", {"_id": 3}, INCREMENT, exact | {"n": 1}),
        ("c", {"_id": 4}, GET_OR_CREATE, {"_id": 4}),
    ]
    for _ in range(2):
        for session, (name, query, change, value) in enumerate(cases):
            command = retryable(session, findAndModify=name, query=query, new=True, **change)
            assert (await cluster.data(**command))["value"] == value
        await crash(cluster, A)


@scripted
async def test_a_retry_cannot_ask_for_the_other_image(cluster):
    await cluster.data(insert="c", documents=[{"_id": 1}])
    for new, code in ((False, 40611), (True, 40612)):
        command = retryable(code, findAndModify="c", **INCREMENT)
        await cluster.data(**command, new=new)
        assert (await cluster.reply(DB, **command, new=not new))["code"] == code


@scripted
async def test_the_images_of_many_sessions_start_a_checkpoint(cluster):
    node = cluster.primary(A)
    node.store_options = replace(
        node.store_options, checkpoint_log_bytes=500_000, checkpoint_seconds=1000
    )
    await crash(cluster, A)
    await cluster.data(insert="c", documents=[{"_id": 1, "text": "x" * 100_000}])
    checkpointer = node.member.engine.checkpointer
    count = checkpointer.count
    for number in range(30):
        await cluster.data(**retryable(0, number, findAndModify="c", **GET_OR_CREATE))
    assert checkpointer.count == count
    for session in range(1, 15):
        await cluster.data(**retryable(session, findAndModify="c", **GET_OR_CREATE))
    await cluster.until(lambda: checkpointer.count > count)


@scripted
async def test_a_projection_of_a_large_document_equals_that_of_its_retry(cluster):
    document = {"z": {"a": 1, "b": 2}, "list": [{"i": i} for i in range(2000)], "n": 0}
    projections = [{"n": 1, "z.b": 1}, {"_id": 0, "n": 1}, {"list": 0}, {"m": "$n"}, {"_id": 1}]
    for key, (fields, new) in enumerate(product(projections, (False, True))):
        await cluster.data(insert="c", documents=[{"_id": key} | document])
        options = {"query": {"_id": key}, "fields": fields, "new": new} | INCREMENT
        command = retryable(key, findAndModify="c", **options)
        first, again = await cluster.data(**command), await cluster.data(**command)
        assert list(first["value"].items()) == list(again["value"].items())


@pytest.mark.long
@scripted(members=3)
async def test_a_batch_of_entries_is_limited_by_the_size_of_its_images(cluster):
    """A lagging member waits for its checkpoints only between batches."""
    document = {"_id": 1, "text": "x" * (LARGE_ENTRY_BYTES // 2)}
    await cluster.data(insert="c", documents=[document])
    engine = cluster.primary(A).member.engine
    start = engine.journal.end
    commands = [retryable(session, findAndModify="c", **GET_OR_CREATE) for session in range(4)]
    for command in commands:
        await cluster.data(**command)
    applier = Applier(engine.catalog, engine.sessions, engine.state.prepared, start)
    for line in await engine.log_reader.read_lines(start.index, len(commands)):
        applier.add(line)
    assert applier.within_bytes(applier.end) == start.index + 2
    await cluster.data(findAndModify="c", remove=True)
    cluster.primary(A).cut_power()
    await elected(cluster, A)
    assert (await cluster.data(**commands[0]))["value"] == document
