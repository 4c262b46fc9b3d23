"""A shard belongs to the cluster from one time to another."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from psdb_shardsvr.catalog.settings import default_concern
from sim.operations.scripted import DB, A, B, C, scripted
from sim.protocol.steps import Transaction, client_of, drained, fail_point, is_waiting, numbered
from sim.workloads.sharded import CONFIG, PORT

pytestmark = pytest.mark.long


def adding(node, name="new"):
    return {"addShard": f"{name}/{node.name}:{PORT}"}


@scripted
async def test_a_set_that_cannot_reach_a_shard_is_not_added(cluster):
    new = await cluster.other_set("new")
    cluster.fabric.cut(new.name, cluster.primary(B).name)
    assert "cannot reach" in (await cluster.reply("admin", **adding(new))).get("errmsg", "")
    assert new.member.identity.shard_name is None
    cluster.fabric.heal()
    assert (await cluster.admin(**adding(new)))["shardAdded"] == "new"


async def remove(cluster, *names):
    for name in names:
        await cluster.admin(removeShard=name)
        assert (await cluster.admin(removeShard=name))["state"] == "completed"


async def watch(cluster, **options):
    return await cluster.reply(DB, aggregate="c", pipeline=[{"$changeStream": options}], cursor={})


async def resumed(cluster, opened):
    """Return the events of a stream that must ask its driver to resume it."""
    more = await cluster.reply(DB, getMore=opened["cursor"]["id"], collection="c")
    assert more.get("errorLabels") == ["ResumableChangeStreamError"]
    again = await watch(cluster, resumeAfter=opened["cursor"]["postBatchResumeToken"])
    events = []
    for _ in range(3):
        more = await cluster.data(getMore=again["cursor"]["id"], collection="c")
        events += [event["operationType"] for event in more["cursor"]["nextBatch"]]
    return events


@scripted
async def test_a_stream_notices_that_the_only_shard_was_replaced(cluster):
    await remove(cluster, B, C)
    await cluster.data(create="c")
    opened = await watch(cluster)
    await cluster.admin(addShard=cluster.host_of(B), name=B)
    await cluster.admin(movePrimary=DB, to=B)
    await remove(cluster, A)
    await cluster.data(insert="c", documents=[{}])
    assert await resumed(cluster, opened) == ["insert"]


@pytest.mark.parametrize("absent", [[B], [B, C]], ids=["merged", "forwarded"])
@scripted
async def test_a_stream_misses_no_shard_that_joined_before_a_config_outage(cluster, absent):
    await remove(cluster, *absent)
    await cluster.data(create="c")
    opened, other = await watch(cluster), client_of(cluster, second_router=True)
    await other.command("admin", {"addShard": cluster.host_of(B), "name": B})
    await other.command("admin", {"movePrimary": DB, "to": B})
    await other.command(DB, {"insert": "c", "documents": [{}]})
    config = cluster.primary()
    config.cut_power()
    await asyncio.sleep(5)  # the routers notice
    opened = await watch(cluster, resumeAfter=opened["cursor"]["postBatchResumeToken"])
    events = asyncio.ensure_future(resumed(cluster, opened))
    assert await is_waiting(events)
    await config.start()
    assert await events == ["insert"]


@pytest.mark.parametrize("absent", [[], [B, C]], ids=["merged", "forwarded"])
@scripted
async def test_a_driver_resumes_a_stream_throughout_a_config_outage(cluster, absent):
    await remove(cluster, *absent)
    await cluster.data(create="c")
    opened, config = await watch(cluster), cluster.primary()
    config.cut_power()
    await cluster.data(insert="c", documents=[{}])
    for _ in range(2):  # a driver gives up if the `aggregate` that resumes a stream fails
        cursor = opened["cursor"]
        more = await cluster.reply(DB, getMore=cursor["id"], collection="c")
        assert more.get("errorLabels") == ["ResumableChangeStreamError"]
        opened = await watch(cluster, resumeAfter=cursor["postBatchResumeToken"])
        assert opened["ok"]
    await config.start()
    more = await cluster.data(getMore=opened["cursor"]["id"], collection="c")
    assert [event["operationType"] for event in more["cursor"]["nextBatch"]] == ["insert"]


@scripted
async def test_a_stream_omits_what_a_set_did_before_it_joined(cluster):
    await cluster.data(create="c")
    opened, new = await watch(cluster), await cluster.other_set("new")
    await asyncio.sleep(2)  # the set's clock passes the stream's start
    for command in ({"insert": "c", "documents": [{}]}, {"dropDatabase": 1}):
        await cluster.direct(new).command(DB, command)
    await cluster.admin(**adding(new))
    await cluster.data(insert="c", documents=[{}])
    assert await resumed(cluster, opened) == ["insert"]


@scripted(members=2)
async def test_a_secondary_serves_the_data_that_its_set_has_brought(cluster):
    await remove(cluster, C)
    await cluster.direct(cluster.primary(C)).command("own", {"insert": "c", "documents": [{}]})
    await cluster.admin(addShard=cluster.host_of(C), name=C)
    count = {"count": "c", "$readPreference": {"mode": "secondary"}}
    assert (await cluster.inner.command("own", count))["n"] == 1


@pytest.mark.parametrize("is_first", [False, True])
@scripted
async def test_a_joining_set_and_its_cluster_agree_on_settings(cluster, is_first):
    if is_first:
        store = cluster.primary().member.cluster.store
        store.write([], [("databases", DB), *(("shards", name) for name in (A, B, C))])
    direct = cluster.direct(new := await cluster.other_set("new"))
    for command in (
        {
            "setClusterParameter": {
                "changeStreamOptions": {"preAndPostImages": {"expireAfterSeconds": 5}}
            }
        },
        {
            "setQuerySettings": {"find": "c", "filter": {"a": 1}, "$db": DB},
            "settings": {"reject": True},
        },
        {"setDefaultRWConcern": 1, "defaultReadConcern": {"level": "majority"}},
        {"setUserWriteBlockMode": 1, "global": True},
    ):
        await direct.command("admin", command)
    await cluster.admin(**adding(new))
    for client in (cluster.inner, direct):
        ask = partial(cluster.reply, "admin", client)
        (row,) = (await ask(getClusterParameter="changeStreamOptions"))["clusterParameters"]
        assert row["preAndPostImages"] == {"expireAfterSeconds": 5 if is_first else "off"}
        shapes = await ask(aggregate=1, pipeline=[{"$querySettings": {}}], cursor={})
        assert len(shapes["cursor"]["firstBatch"]) == is_first
    assert default_concern(new.member.settings, "defaultReadConcern") == {"level": "local"}
    await cluster.admin(enableSharding="there", primaryShard="new")
    assert (await cluster.reply("there", insert="c", documents=[{}])).get("n") == 1


@scripted(members=2)
async def test_a_set_joins_although_it_cannot_yet_satisfy_the_default_write_concern(cluster):
    await cluster.admin(setClusterParameter={"defaultMaxTimeMS": {"readOperations": 9000}})
    await cluster.admin(setDefaultRWConcern=1, defaultWriteConcern={"w": 2}, writeConcern={"w": 1})
    new = await cluster.other_set("new")
    assert (await cluster.admin(**adding(new)))["shardAdded"] == "new"
    assert default_concern(new.member.settings, "defaultWriteConcern")["w"] == 2


@pytest.mark.parametrize("shard", [B, "config"])
@scripted
async def test_a_cursor_outlives_the_removal_of_its_shard(cluster, shard):
    leave = {"removeShard": B}
    if shard == "config":
        await cluster.admin(transitionFromDedicatedConfigServer=1)
        leave = {"transitionToDedicatedConfigServer": 1}
    await cluster.shard(documents := numbered(range(2000)))
    await cluster.move(0, shard)
    opened = await cluster.data(find="c", sort={"k": 1}, batchSize=2)
    await cluster.move(0, C)
    assert [(await cluster.admin(**leave))["state"] for _ in range(2)] == ["started", "completed"]
    assert await drained(cluster.inner, opened) == documents
    member = (cluster.primary(B) if shard == B else cluster.primary()).member
    await cluster.until(lambda: member.identity.shard_name is None)
    assert member.engine.collections(DB) == []


@pytest.mark.parametrize("command", [{"count": "c"}, {"insert": "c", "documents": [{}]}])
@scripted
async def test_a_router_follows_the_removal_of_a_shard_that_was_stopped(cluster, command):
    await cluster.data(insert="c", documents=[{}])
    stale = client_of(cluster, second_router=True)
    await stale.command(DB, {"count": "c"})
    await cluster.admin(movePrimary=DB, to=B)
    await remove(cluster, A)
    await cluster.primary(A).stop()
    await asyncio.sleep(0.1)  # the router's connections close
    assert (await stale.command(DB, command))["n"] == 1


@scripted
async def test_a_stream_is_resumable_after_its_only_shard_has_crashed(cluster):
    await remove(cluster, B, C)
    cursor = (await watch(cluster))["cursor"]
    await fail_point(
        cluster,
        cluster.primary(A),
        "failCommand",
        failCommands=["getMore"],
        closeConnection=True,
        failInternalCommands=True,
    )
    more = await cluster.reply(DB, getMore=cursor["id"], collection="c")
    assert more.get("errorLabels") == ["ResumableChangeStreamError"]


async def leave_with_cursor(cluster, shard, command):
    await cluster.shard(numbered(range(2000)))
    await cluster.move(0, shard)
    await cluster.data(find="c", batchSize=2)
    await cluster.move(0, C)
    assert [(await cluster.admin(**command))["state"] for _ in range(2)] == ["started", "completed"]


@pytest.mark.parametrize("write", ["insert", "$merge", "transaction"])
@scripted
async def test_a_removed_shard_keeps_what_is_written_to_it(cluster, write):
    await leave_with_cursor(cluster, B, {"removeShard": B})
    direct, documents = cluster.direct(cluster.primary(B)), numbered([5])
    if write == "insert":
        await direct.command(DB, {"insert": "c", "documents": documents})
    elif write == "$merge":
        pipeline = [{"$documents": documents}, {"$merge": "c"}]
        await direct.command(DB, {"aggregate": 1, "pipeline": pipeline, "cursor": {}})
    else:
        transaction = Transaction(cluster, client=direct)
        assert (await transaction.run(find="c"))["cursor"]["firstBatch"] == []
        await transaction.run(insert="c", documents=documents)
        assert (await transaction.commit())["ok"]
    assert cluster.primary(B).member.identity.shard_name is None
    assert (await direct.command(DB, {"find": "c"}))["cursor"]["firstBatch"] == documents


@scripted
async def test_a_removed_shard_joins_another_cluster_without_its_orphans(cluster):
    await leave_with_cursor(cluster, B, {"removeShard": B})
    second = cluster.direct(await cluster.other_set(CONFIG, "second"))
    assert (await second.command("admin", {"addShard": cluster.host_of(B)}))["shardAdded"] == B
    assert await second.find_all("config", {"find": "databases"}) == []
    assert cluster.primary(B).member.engine.collections(DB) == []


@scripted
async def test_a_config_shard_returns_without_its_orphans(cluster):
    await cluster.admin(transitionFromDedicatedConfigServer=1)
    await leave_with_cursor(cluster, "config", {"transitionToDedicatedConfigServer": 1})
    await cluster.admin(transitionFromDedicatedConfigServer=1)
    member = cluster.primary().member
    assert member.engine.collections(DB) == member.sharding.tasks(f"{DB}.c") == []


@scripted
async def test_a_stream_survives_the_conversion_of_its_set_and_a_removal(cluster):
    rows = [("databases", DB), *(("shards", name) for name in (A, B, C))]
    cluster.primary().member.cluster.store.write([], rows)
    direct = cluster.direct(new := await cluster.other_set("new"))
    start = (await direct.command(DB, {"create": "c"}))["operationTime"]
    await direct.command(DB, {"insert": "c", "documents": [{"_id": 1}]})
    await cluster.admin(**adding(new))
    await cluster.admin(**adding(await cluster.other_set("other"), "other"))
    await remove(cluster, "other")
    opened = await watch(cluster, startAtOperationTime=start)
    more = await cluster.data(getMore=opened["cursor"]["id"], collection="c")
    assert [event["documentKey"] for event in more["cursor"]["nextBatch"]] == [{"_id": 1}]
