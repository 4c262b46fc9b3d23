"""Scripted races with MongoDB 8.3's results, and seeds of the interleaving tester."""

from __future__ import annotations

import asyncio
import functools
from contextvars import Context

import pytest
from bson.int64 import Int64

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import CHECK, pace
from psdb_shardsvr.maintenance import out_leftovers
from psdb_store.options import StoreOptions
from psdb_wire.channel import LocalChannel
from sim.deployment import SHARDS, Deployment
from sim.interleavings.scenario import InterleavingScenario
from sim.loop import SimLoop, run
from support.stall_kit import message_of
from support.thresholds import shrunk

EARLY_YIELDS = {
    "psdb_base.limits.YIELD_DOCUMENTS": 1,
    "psdb_base.scheduling.pausing.PAUSE_STEPS": 100,
    "psdb_shardsvr.planning.execution.PULL_MAX": 4,
    "psdb_shardsvr.writes.units.DOCUMENTS_MAX": 2,
}


def racing(*, sharded=False, thresholds=EARLY_YIELDS):
    """Turn a coroutine into a test, whose `db` is a `Race`."""

    def decorate(script):
        @functools.wraps(script)
        def test(db, **arguments):
            loop = SimLoop(1)
            options = StoreOptions(slice_documents=1)
            deployment = Deployment(loop, 1, sharded=sharded, store_options=options)

            async def main():
                await deployment.start()
                loop.iteration_seconds = 0.0001
                await script(Race(deployment), **arguments)

            with shrunk(thresholds):
                run(loop, main())

        return test

    return decorate


class Race:
    def __init__(self, deployment):
        self.deployment = deployment

    async def run(self, body, db="d"):
        """Run a command on a connection of its own."""
        return await self.deployment.client("client").command(db, body)

    async def start(self, body, seconds=0.003):
        """Return the task of a command that has been running for some time."""
        task = asyncio.ensure_future(self.run(body, "admin" if "renameCollection" in body else "d"))
        await asyncio.sleep(seconds)
        assert not task.done()
        return task

    async def insert(self, documents):
        await self.run({"insert": "c", "documents": list(documents)})

    async def update(self, query, fields):
        await self.run(
            {"update": "c", "updates": [{"q": query, "u": {"$set": fields}, "multi": True}]}
        )

    async def delete(self, query, **options):
        return await self.run({"delete": "c", "deletes": [{"q": query, "limit": 0}], **options})

    async def read_around(self, options, *writes):
        """Return the results of a `find`, with writes between its first batch and the others."""
        cursor = (await self.run({"find": "c", **options}))["cursor"]
        for write in writes:
            await write
        more = await self.run({"getMore": Int64(cursor["id"]), "collection": "c"})
        return cursor["firstBatch"] + more["cursor"]["nextBatch"]


@pytest.fixture
def db():
    """Stands for the `Race` that `racing` passes."""


async def take_jobs(db, upsert):
    await db.insert({"_id": n, "state": "ready", "p": n * 7 % 40} for n in range(40))
    take = {"findAndModify": "c", "query": {"state": "ready"}, "sort": {"p": 1}, "upsert": upsert}

    async def work():
        return [(await db.run(take | {"update": {"$set": {"state": "taken"}}})) for _ in range(5)]

    replies = [
        reply for part in await asyncio.gather(*(work() for _ in range(4))) for reply in part
    ]
    assert sorted(reply["value"]["p"] for reply in replies) == list(range(20))


@pytest.mark.sweep("True")
@pytest.mark.parametrize("upsert", [False, True])
@racing()
async def test_workers_take_each_job_once(db, upsert):
    await take_jobs(db, upsert)


@pytest.mark.long
@racing(sharded=True)
async def test_workers_without_the_shard_key_take_each_job_once(db):
    await db.run({"shardCollection": "d.c", "key": {"_id": "hashed"}}, "admin")
    await take_jobs(db, upsert=True)


@racing()
async def test_a_unique_build_sees_every_duplicate_key_of_a_document(db):
    await db.insert([*({"_id": n, "u": [n]} for n in range(100)), {"_id": "x", "u": [1]}])
    index = {"key": {"u": 1}, "name": "u", "unique": True}
    building = await db.start({"createIndexes": "c", "indexes": [index]}, 0.014)
    k = 2
    while not building.done():
        await db.update({"_id": "x"}, {"u": [k, k + 1]})
        await db.delete({"_id": k})
        k += 2
    assert building.exception().code == 11000


@racing()
async def test_validate_reports_duplicate_keys(db):
    await db.insert([{"u": 1}, {"u": 1}])
    await db.run({"createIndexes": "c", "indexes": [{"key": {"u": 1}, "name": "u"}]})
    db.deployment.primaries[0].engine.collection("d", "c").indexes["u"].unique = True
    assert not (await db.run({"validate": "c"}))["valid"]


@pytest.mark.long
@pytest.mark.parametrize("limit", [1, 2, 3])
@racing(thresholds=EARLY_YIELDS | {"psdb_base.scheduling.pausing.LARGE_BYTES": 10_000})
async def test_a_delete_that_times_out_leaves_an_index_build_intact(db, limit):
    await db.insert([{"_id": "big", "u": list(range(20_000))}])
    await db.insert({"_id": n, "u": -n} for n in range(1, 300))
    building = await db.start({"createIndexes": "c", "indexes": [{"key": {"u": 1}, "name": "u"}]})
    await asyncio.gather(db.delete({"_id": "big"}, maxTimeMS=limit), return_exceptions=True)
    await building
    assert (await db.run({"validate": "c"}))["valid"]


@racing(thresholds={})
async def test_a_blocking_sort_returns_the_versions_that_it_sorted(db):
    await db.insert({"_id": n, "k": n} for n in range(10))
    found = await db.read_around(
        {"sort": {"k": 1}, "limit": 6, "batchSize": 2},
        db.update({"_id": 4}, {"k": -1}),
        db.delete({"_id": 5}),
    )
    assert [doc["k"] for doc in found] == [0, 1, 2, 3, 4, 5]


@racing(thresholds=EARLY_YIELDS | {"psdb_query.stages.spilling._OUT_RECORDS": 2})
async def test_a_spilled_sort_outlives_the_connection_that_opened_its_cursor(db):
    await db.insert({"_id": n, "k": -n, "padding": "x" * 200} for n in range(40))
    await db.run({"setParameter": 1, "internalQueryMaxBlockingSortMemoryUsageBytes": 1500}, "admin")
    opener = db.deployment.client("opener")
    cursor = (await opener.command("d", {"find": "c", "sort": {"k": 1}, "batchSize": 1}))["cursor"]
    await opener.close()
    more = await db.run({"getMore": Int64(cursor["id"]), "collection": "c"})
    assert [doc["k"] for doc in more["cursor"]["nextBatch"]] == list(range(-38, 1))


@racing(thresholds={})
async def test_a_limit_is_filled_after_deletes(db):
    await db.insert({"_id": n, "s": n % 3} for n in range(300))
    options = {"filter": {"s": 1}, "limit": 50, "batchSize": 5}
    found = await db.read_around(options, db.delete({"_id": {"$gte": 16, "$lt": 60}}))
    assert [doc["_id"] for doc in found] == [*range(1, 16, 3), *range(61, 196, 3)]


@pytest.mark.parametrize("limit", [1, 5])
@racing()
async def test_a_top_k_sort_is_full_while_its_first_documents_are_deleted(db, limit):
    await db.insert({"_id": n, "k": n} for n in range(200))
    finding = await db.start({"find": "c", "sort": {"k": 1}, "limit": limit}, 0.002)
    await db.delete({"_id": {"$lt": 5}})
    assert not finding.done()
    assert len((await finding)["cursor"]["firstBatch"]) == limit


@pytest.mark.long
@racing(sharded=True, thresholds={})
async def test_a_sort_on_two_shards_returns_the_versions_that_it_sorted(db):
    await db.run({"shardCollection": "d.c", "key": {"_id": "hashed"}}, "admin")
    await db.insert({"_id": n, "k": n} for n in range(600))
    found = await db.read_around(
        {"sort": {"k": 1}, "limit": 400, "batchSize": 2},
        db.update({"_id": 300}, {"k": 10**6}),
        db.delete({"_id": {"$gte": 310, "$lt": 330}}),
    )
    assert [doc["k"] for doc in found] == list(range(400))


@pytest.mark.long
@racing(sharded=True)
async def test_contended_single_writes_without_the_shard_key_all_succeed(db):
    await db.run({"shardCollection": "d.c", "key": {"_id": "hashed"}}, "admin")
    await db.insert({"_id": n, "state": "ready"} for n in range(40))
    query = {"state": "ready"}
    update = {"update": "c", "updates": [{"q": query, "u": {"$set": {"state": "taken"}}}]}
    delete = {"delete": "c", "deletes": [{"q": query, "limit": 1}]}

    async def work():
        return [(await db.run(write))["n"] for write in [update, delete] * 4]

    assert await asyncio.gather(*(work() for _ in range(4))) == [[1] * 8] * 4
    assert (await db.run({"count": "c", "query": query}))["n"] == 8


@racing(thresholds={})
async def test_merged_index_scans_return_only_matches(db):
    await db.insert({"_id": n, "s": "ab"[n % 2], "k": n} for n in range(20))
    await db.run({"createIndexes": "c", "indexes": [{"key": {"s": 1, "k": 1}, "name": "s_k"}]})
    options = {"filter": {"s": {"$in": ["a", "b"]}}, "sort": {"k": 1}, "batchSize": 2}
    found = await db.read_around(options, db.update({}, {"s": "z"}))
    assert [doc["s"] for doc in found] == ["a", "b"]


@racing(thresholds={})
async def test_a_near_cursor_stays_in_order_when_a_document_moves(db):
    await db.insert({"_id": n, "p": [n, 0]} for n in range(6))
    await db.run({"createIndexes": "c", "indexes": [{"key": {"p": "2d"}, "name": "p"}]})
    options = {"filter": {"p": {"$near": [0, 0]}}, "batchSize": 1}
    found = await db.read_around(options, db.update({"_id": 3}, {"p": [9, 0]}))
    distances = [doc["p"][0] for doc in found]
    assert distances == sorted(distances)
    assert len(found) == 6


@pytest.mark.long
@pytest.mark.parametrize("delay", range(0, 24, 3))
@racing(sharded=True)
async def test_a_sorted_write_without_the_shard_key_never_takes_a_later_document(db, delay):
    await db.run({"shardCollection": "d.c", "key": {"_id": "hashed"}}, "admin")
    await db.insert({"_id": n, "k": n} for n in range(4))
    take = {"findAndModify": "c", "sort": {"k": 1}, "update": {"$set": {"taken": True}}}
    taking = asyncio.ensure_future(db.run(take))
    await asyncio.sleep(delay / 10_000)
    await db.update({"_id": 0}, {"k": 9})
    assert (await taking)["value"]["k"] in (0, 1)


@racing(sharded=True)
async def test_a_multikey_index_does_not_support_the_shard_key(db):
    await db.run({"shardCollection": "d.c", "key": {"k": 1}}, "admin")
    await db.run({"createIndexes": "c", "indexes": [{"key": {"k": 1, "t": 1}, "name": "k_t"}]})
    await db.insert([{"k": 1, "t": [1, 2]}])
    hide = {"collMod": "c", "index": {"name": "k_1", "hidden": True}}
    for command, code in ((hide, 72), ({"dropIndexes": "c", "index": "k_1"}, 370)):
        with pytest.raises(MongoError) as failure:
            await db.run(command)
        assert failure.value.code == code


@pytest.mark.parametrize("change", [{"drop": "c"}, {"renameCollection": "d.c", "to": "d.e"}])
@pytest.mark.parametrize(
    "write",
    [
        {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"v": 1}}, "multi": True}]},
        {"update": "c", "updates": [{"q": {"v": 399}, "u": {"$inc": {"v": 1}}}]},
        {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
    ],
)
@racing()
async def test_a_write_fails_if_its_collection_goes_away(db, write, change):
    await db.insert({"_id": n, "v": n} for n in range(400))
    writing = await db.start(write, 0.002)
    await db.run(change, "d" if "drop" in change else "admin")
    assert [error["code"] for error in (await writing)["writeErrors"]] == [175]


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        {"createIndexes": "t", "indexes": [{"key": {"u": 1}, "name": "u", "unique": True}]},
        {"collMod": "t", "validator": {"u": 1}},
    ],
)
@racing()
async def test_out_does_not_discard_a_change_to_its_target(db, change):
    await db.run({"create": "t"})
    await change_during_out(db, change)


@pytest.mark.long
@racing(sharded=True)
async def test_out_does_not_discard_a_change_to_a_target_on_another_shard(db):
    await db.run({"enableSharding": "d", "primaryShard": SHARDS[0]}, "admin")
    await db.run({"create": "t", "validator": {"u": {"$ne": 0}}})
    await db.run({"moveCollection": "d.t", "toShard": SHARDS[1]}, "admin")
    await change_during_out(db, {"collMod": "t", "validator": {"u": {"$ne": 1}}})
    await db.run({"aggregate": "c", "pipeline": [{"$out": "t"}], "cursor": {}})
    assert (await db.run({"count": "t"}))["n"] == 400


async def start_out(db):
    """Return the task of a `$out` of 4,000 documents, once it has written some of them."""
    await db.run({"insert": "t", "documents": [{"_id": "old"}]})
    await db.insert({"_id": n} for n in range(4000))
    copying = await db.start({"aggregate": "c", "pipeline": [{"$out": "t"}], "cursor": {}})
    while not any(c.count for c in temporary_collections(db)):
        await asyncio.sleep(0.0001)
    return copying


def temporary_collections(db):
    members = db.deployment.primaries
    return [c for one in members for c in one.engine.collections("d") if "agg_out" in c.name]


@racing(thresholds={})
async def test_a_restart_drops_the_temporary_collection_of_out(db):
    kept = ["tmp.agg_out.0123", "tmp.agg_out.undo.01234567-0123-0123-0123-0123456789ab"]
    copying = await start_out(db)
    db.deployment.entry.cut_power(keeps_cache=True)
    await asyncio.gather(copying, return_exceptions=True)
    await db.deployment.entry.start()
    await asyncio.sleep(30)
    assert temporary_collections(db) == []
    for name in kept:
        await db.run({"create": name})
    db.deployment.entry.cut_power(keeps_cache=True)
    await db.deployment.entry.start()
    await asyncio.sleep(30)
    assert sorted(c.name for c in temporary_collections(db)) == kept
    assert (await db.run({"count": "t"}))["n"] == 1


@racing(sharded=True, thresholds={})
async def test_out_on_a_router_fails_if_its_temporary_collection_is_dropped(db):
    await db.run({"enableSharding": "d", "primaryShard": SHARDS[0]}, "admin")
    await db.run({"shardCollection": "d.c", "key": {"_id": "hashed"}}, "admin")
    copying = await start_out(db)
    await out_leftovers.drop(db.deployment.primaries[0].engine)
    with pytest.raises(MongoError, match="was dropped"):
        await copying
    assert temporary_collections(db) == []
    assert (await db.run({"count": "t"}))["n"] == 1


@racing()
async def test_the_cluster_time_of_a_new_set_is_not_ahead_of_its_clock(db):
    reply = await db.run({"hello": 1})
    assert reply["operationTime"].time <= int(reply["localTime"]) // 1000


async def change_during_out(db, change):
    await db.insert({"_id": n} for n in range(400))
    copying = await db.start({"aggregate": "c", "pipeline": [{"$out": "t"}], "cursor": {}})
    while not any("agg_out" in c.name for c in db.deployment.primaries[0].engine.collections("d")):
        await asyncio.sleep(0.0001)
    await db.run(change)
    with pytest.raises(MongoError) as failure:
        await copying
    assert failure.value.code == 125
    assert (await db.run({"count": "t"}))["n"] == 0


@racing()
async def test_a_stream_from_a_writes_operation_time_has_that_write(db):
    await db.insert({"_id": n} for n in range(100))
    statement = {"q": {"_id": {"$mod": [100, 0]}}, "u": {"$set": {"v": 1}}, "multi": True}
    writing = await db.start({"update": "c", "updates": [statement]}, 0.001)
    while not writing.done():
        await db.run({"insert": "other", "documents": [{}]})
    stage = {"$changeStream": {"startAtOperationTime": writing.result()["operationTime"]}}
    reply = await db.run({"aggregate": "c", "pipeline": [stage], "cursor": {}})
    assert [event["documentKey"] for event in reply["cursor"]["firstBatch"]] == [{"_id": 0}]


@pytest.mark.long
@racing(sharded=True)
async def test_a_snapshot_includes_the_commit_that_its_router_has_acknowledged(db):
    await db.insert([{"_id": 0}])
    client = db.deployment.client("client")  # it does not gossip cluster times
    session = {"lsid": client.lsid, "autocommit": False}
    for number in (1, 2, 3):
        session["txnNumber"] = Int64(number)
        begin = {"startTransaction": True, "readConcern": {"level": "snapshot"}}
        reply = await client.command("d", {"find": "c", **session, **begin})
        assert len(reply["cursor"]["firstBatch"]) == number
        await client.command("d", {"insert": "c", "documents": [{"_id": number}], **session})
        await client.command("admin", {"commitTransaction": 1, **session})


@racing()
async def test_an_interrupted_operation_can_apply_a_committed_entry(db):
    def fail(_steps):
        raise MongoError(11601, "operation was interrupted")

    engine, applied = db.deployment.primaries[0].engine, []
    index = engine.writer.append_noop()
    engine.versions.tail[-1].on_commit = lambda: applied.append(pace(10**6, may_stop=True))
    CHECK.set(fail)
    engine.raft_log.advance_commit(index)
    assert applied


@racing()
async def test_an_abandoned_request_does_not_interrupt_the_one_that_collects_it(db):
    member = db.deployment.primaries[0]
    channel = LocalChannel(member.handle, lambda: 1)
    waiting = message_of({"find": "c", "readConcern": {"level": "linearizable"}})
    request, context = channel.request(waiting), Context()
    context.run(CHECK.set, lambda _steps: pytest.fail("the check of another request"))
    context.run(request.send, None)
    request.close()
    assert CHECK.get() is None


async def queued(db, *commands):
    """Let commands wait in order for the catalog's lock, and return their error codes or None."""
    async with db.deployment.primaries[0].engine._changes.lock:
        tasks = [await db.start(command, 0.2) for command in commands]
    results = await asyncio.gather(*tasks, return_exceptions=True)
    return [None if isinstance(result, dict) else result.code for result in results]


@pytest.mark.parametrize("command", ["create", "collMod"])
@racing()
async def test_two_changes_of_views_cannot_form_a_cycle(db, command):
    for name in "uv" if command == "collMod" else "":
        await db.run({"create": name, "viewOn": "c"})
    changes = [{command: name, "viewOn": source, "pipeline": []} for name, source in ("uv", "vu")]
    assert await queued(db, *changes) == [None, 5]
    assert (await db.run({"find": "u"}))["cursor"]["firstBatch"] == []


@pytest.mark.parametrize(
    ("command", "indexes"),
    [
        ({"collMod": "c", "validationAction": "warn"}, 2),
        ({"collMod": "c", "index": {"name": "a", "hidden": True}}, 2),
        ({"dropIndexes": "c", "index": "a"}, 1),
        ({"createIndexes": "c", "indexes": [{"key": {"b": 1}, "name": "b"}]}, 3),
    ],
)
@racing()
async def test_a_catalog_change_applies_to_the_replacement_of_its_collection(db, command, indexes):
    for name in ("c", "next"):
        await db.run({"createIndexes": name, "indexes": [{"key": {"a": 1}, "name": "a"}]})
    replace = {"renameCollection": "d.next", "to": "d.c", "dropTarget": True}
    assert await queued(db, replace, command) == [None, None]
    assert len((await db.run({"listIndexes": "c"}))["cursor"]["firstBatch"]) == indexes


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_generated_interleavings(seed):
    assert InterleavingScenario(seed).run().operations
