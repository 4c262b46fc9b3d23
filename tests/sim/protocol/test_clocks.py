"""A wrong wall clock decides no order, and suspends no limit."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from psdb.directory.data_directory import DirectoryError
from psdb.recovery import dates
from psdb.recovery.times import cluster_text
from psdb_world.hybrid_clock import timestamp_to_int
from sim.operations.scripted import DB, A, scripted
from sim.protocol.steps import Transaction, client_of, numbered, on_two_shards

pytestmark = pytest.mark.long
HOUR_MS = 3_600_000
YEAR_MS = 365 * 24 * HOUR_MS


@scripted
async def test_the_journal_is_trimmed_after_a_clock_is_set_back(cluster):
    shard = cluster.primary(A)
    journal = shard.member.engine.journal
    journal.options = replace(journal.options, segment_bytes=10_000, oplog_bytes=50_000)
    for shard.machine.clock.skew_ms in (8 * HOUR_MS, 0):
        for _ in range(20):
            await cluster.data(insert="c", documents=[{"text": "x" * 10_000}])
    await cluster.direct(shard).command("admin", {"fsync": 1})
    assert journal.size_bytes < 100_000


async def restart(node, skew_ms):
    await node.stop()
    node.machine.clock.skew_ms = skew_ms
    await node.start()


@scripted(members=3)
async def test_a_router_or_a_secondary_does_not_advance_the_cluster_time(cluster):
    await on_two_shards(cluster)
    secondary = next(node for node in cluster.groups[A] if not node.member.is_primary)
    for node in (*cluster.routers, secondary):
        await restart(node, 8 * HOUR_MS)
    await cluster.until(lambda: secondary.member.replica_set.leader)
    upsert = {"q": {"n": 1}, "u": {"$currentDate": {"at": {"$type": "timestamp"}}}, "upsert": True}
    reply = await client_of(cluster).command(DB, {"update": "c", "updates": [upsert]})
    assert reply["n"] == 1
    assert (
        reply["$clusterTime"]["clusterTime"].time
        < cluster.primary().machine.clock.now_ms() / 1000 + 60
    )


@scripted(members=2)
async def test_a_set_recovers_from_a_write_in_a_wrong_year(cluster):
    members, insert = cluster.groups[A], {"insert": "c", "documents": [{}]}
    for node in members:
        node.machine.clock.skew_ms = 2 * YEAR_MS
    await cluster.direct(cluster.primary(A)).command("own", insert)
    cluster.parameters = lambda: {"maxAcceptableLogicalClockDriftSecs": 3 * YEAR_MS // 1000}
    await asyncio.gather(*(restart(node, 0) for node in members))
    await cluster.until(lambda: any(node.member.is_primary for node in members))
    assert (await cluster.direct(cluster.primary(A)).write("own", insert))["n"] == 1


@scripted
async def test_the_events_of_a_transaction_keep_their_order_across_a_jump(cluster):
    await on_two_shards(cluster, numbered([1]))
    stream = await cluster.data(aggregate="c", pipeline=[{"$changeStream": {}}], cursor={})
    transaction, events = Transaction(cluster), []
    for n in range(12):
        await transaction.run(update="c", updates=[{"q": {"k": 1}, "u": {"k": 1, "n": n}}])
        await asyncio.sleep(0.3)  # the increments start again in each second
    cluster.primary().machine.clock.skew_ms = 8 * HOUR_MS
    await cluster.admin(enableSharding="other")
    await transaction.run(insert="c", documents=numbered([101], n=12))
    assert (await transaction.commit())["ok"]
    while len(events) < 13:
        events += (await cluster.data(getMore=stream["cursor"]["id"], collection="c"))["cursor"][
            "nextBatch"
        ]
    assert [event["fullDocument"]["n"] for event in events] == list(range(13))


@scripted
async def test_the_status_names_the_server_whose_time_is_wrong(cluster):
    async def status():
        reply = await cluster.admin(psdbHealth=1, check=True)
        return reply["writable"], [row["member"].partition(":")[0] for row in reply["findings"]]

    for router in cluster.routers:
        router.machine.clock.skew_ms = 8 * HOUR_MS
    own = (await cluster.admin(psdbHealth=1))["host"].partition(":")[0]
    assert await status() == (True, [own])
    shard = cluster.primary(A)
    shard.machine.clock.skew_ms = 2 * YEAR_MS
    await cluster.direct(shard).command("own", {"insert": "c", "documents": [{}]})
    shard.machine.clock.skew_ms = 0
    assert await status() == (False, [shard.name, own])


@pytest.mark.parametrize("seconds", [2, 22])
@scripted
async def test_a_restore_to_a_date_does_not_replay_a_slow_shard_s_later_write(cluster, seconds):
    await cluster.data(create="c")
    engines = [cluster.primary(name).member.engine for name in cluster.groups]
    ends, start = [engine.log_end for engine in engines], engines[0].clock.number
    cluster.primary(A).machine.clock.skew_ms = -300_000
    inserted = timestamp_to_int((await cluster.data(insert="c", documents=[{}]))["operationTime"])
    await asyncio.sleep(25)
    date_ms = cluster.primary().machine.clock.now_ms()
    await asyncio.sleep(seconds)
    reply = await cluster.data(delete="c", deletes=[{"q": {}, "limit": 0}])
    await asyncio.sleep(25)
    logs = [
        await engine.log_reader.read_lines(end, 1000)
        for engine, end in zip(engines, ends, strict=True)
    ]
    deleted = timestamp_to_int(reply["operationTime"])
    with pytest.raises(
        DirectoryError, match=f"--until {cluster_text(deleted)} excludes every write"
    ):
        dates.cluster_time(date_ms, logs, start, 1 << 63)
    assert inserted < deleted < dates.cluster_time(date_ms + 60_000, logs, start, 1 << 63)


@scripted
async def test_a_jump_does_not_end_the_delay_of_a_range_deletion(cluster):
    await on_two_shards(cluster, numbered([101]))
    await asyncio.sleep(1)
    cluster.primary(A).machine.clock.skew_ms = 8 * HOUR_MS
    await asyncio.sleep(30)
    assert cluster.part(A).count == 1


@scripted(members=2)
async def test_a_secondary_with_a_fast_clock_keeps_its_history(cluster):
    await cluster.data(insert="c", documents=numbered([1]))
    secondary = next(node for node in cluster.groups[A] if not node.member.is_primary)
    secondary.machine.clock.skew_ms = 8 * HOUR_MS
    concern = {"level": "snapshot"}
    find = {"find": "c", "readConcern": concern, "$readPreference": {"mode": "secondary"}}
    concern["atClusterTime"] = (await cluster.data(**find))["cursor"]["atClusterTime"]
    await cluster.data(delete="c", deletes=[{"q": {}, "limit": 0}])
    await asyncio.sleep(70)
    assert (await cluster.data(**find))["cursor"]["firstBatch"] == numbered([1])


@scripted
async def test_the_history_keeps_to_its_size_after_a_clock_is_set_back(cluster):
    await cluster.data(insert="c", documents=numbered([1]))
    await cluster.data(find="c", readConcern={"level": "snapshot"})
    shard = cluster.primary(A)
    versions = shard.member.engine.versions
    versions.history_bytes, shard.machine.clock.skew_ms = 50_000, 8 * HOUR_MS
    for n in range(20):
        await cluster.data(update="c", updates=[{"q": {}, "u": {"n": n, "text": "x" * 10_000}}])
    assert versions.kept_bytes > 50_000
    shard.machine.clock.skew_ms = 0
    await cluster.data(insert="c", documents=numbered([2]))
    assert versions.kept_bytes <= 50_000
