"""The balancer does what was configured, or its status says why not."""

from __future__ import annotations

import asyncio

import pytest
from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_configsvr.balancer.loop import ROUND_SECONDS, Balancer
from psdb_server.diagnostics.prometheus import exposition
from sim.operations.scripted import NS, A, B, C, scripted

CHUNK = 10_000


def rows(keys):
    """Return documents of which a hundred fill a chunk."""
    return [{"_id": n, "k": k, "pad": "." * 69} for n, k in enumerate(keys)]


async def fill(cluster, keys, splits=(), **options):
    await cluster.shard(rows(keys), splits, **options)
    await cluster.admin(configureCollectionBalancing=NS, chunkSize=CHUNK / 2**20)


def reasons(status):
    return [(row["min"]["k"], row["violation"], row["reason"][:23]) for row in status["blocked"]]


@pytest.mark.long
@scripted
async def test_zones_apply_to_a_collection_that_is_already_sharded(cluster):
    await cluster.admin(shardCollection=NS, key={"country": 1, "u": 1})
    documents = [{"country": country, "u": u} for country in ("DE", "US") for u in range(5)]
    await cluster.data(insert="c", documents=documents)
    await cluster.admin(addShardToZone=B, zone="EU")
    low, high = ({"country": "DE", "u": bound} for bound in (MinKey(), MaxKey()))
    await cluster.admin(updateZoneKeyRange=NS, min=low, max=high, zone="EU")
    status = await cluster.admin(balancerCollectionStatus=NS)
    assert status["firstComplianceViolation"] == "zoneViolation"
    assert [row["reason"] for row in status["blocked"]] == [
        "The balancer is stopped: run sh.startBalancer"
    ]
    assert (await cluster.balanced())["balancerCompliant"]
    assert await cluster.owned() == {A: 5, B: 5}
    assert [row["min"] for row in await cluster.config("chunks", shard=B)] == [low]
    await cluster.admin(balancerStop=1)
    await cluster.admin(moveChunk=NS, find=low, to=C)  # as in MongoDB, an operator may override it
    assert (await cluster.balanced())["balancerCompliant"]
    assert await cluster.owned() == {A: 5, B: 5}


@pytest.mark.long
@pytest.mark.parametrize("frequent", [0, 30, 999])
@pytest.mark.parametrize("collation", [None, {"locale": "fr"}])
@scripted
async def test_a_frequent_key_is_set_aside_and_the_rest_is_spread(cluster, frequent, collation):
    keys = [frequent] * 400 + list(range(1, 600))
    cluster.rng.shuffle(keys)
    await cluster.data(create="c", collation=collation)
    await fill(cluster, keys, collation={"locale": "simple"})
    assert (await cluster.balanced())["balancerCompliant"]
    owned = await cluster.owned()
    assert sum(owned.values()) == 999
    assert min(owned[B], owned[C]) >= 200
    for chunk in await cluster.config("chunks", jumbo=True):
        assert chunk["min"]["k"] in (frequent, MinKey())
        assert chunk["max"]["k"] == frequent + 1


@pytest.mark.long
@scripted
async def test_a_chunk_that_an_earlier_version_flagged_as_a_whole_is_split(cluster):
    await fill(cluster, [0] * 400 + list(range(1, 600)))
    flag = {"q": {}, "u": {"$set": {"jumbo": True}}}
    await cluster.inner.command("config", {"update": "chunks", "updates": [flag]})
    await cluster.balanced()
    assert len(await cluster.owned()) == 3


@pytest.mark.long
@scripted
async def test_a_drain_continues_past_a_jumbo_chunk(cluster):
    await fill(cluster, [1] * 300 + list(range(2, 50)), [1, 2, 25])
    for k in (1, 2, 25):
        await cluster.move(k, C, forceJumbo=True)
    await cluster.admin(removeShard=C)
    status = await cluster.balanced()
    assert (await cluster.owned())[C] == 300
    assert status["firstComplianceViolation"] == "draining"
    progress = await cluster.admin(removeShard=C)
    assert (progress["remaining"]["chunks"], progress["remaining"]["jumboChunks"]) == (1, 1)
    assert reasons(progress) == reasons(status) == [(1, "draining", "The chunk is jumbo: its")]
    assert len(await cluster.config("changelog", what="moveChunk.error")) == 1
    await cluster.set("balancer", attemptToBalanceJumboChunks=True)
    await cluster.balanced()
    assert (await cluster.admin(removeShard=C))["state"] == "completed"


@pytest.mark.long
@scripted
async def test_a_drain_continues_past_a_chunk_that_fails_and_a_shard_that_is_down(cluster):
    await fill(cluster, range(20), [5, 10, 15])
    for k in (5, 10, 15):
        await cluster.move(k, C, _waitForDelete=True)
    await cluster.data(insert="c", documents=[{"_id": 7, "k": 0}])
    cluster.primary(B).cut_power()
    await cluster.admin(startShardDraining=C)
    await cluster.admin(balancerStart=1)
    await asyncio.sleep(60)
    progress = await cluster.admin(shardDrainingStatus=C)
    assert reasons(progress) == [(5, "draining", "The move to shard shard")]
    assert "same _id" in progress["blocked"][0]["reason"]
    await cluster.heal()
    await cluster.balanced()
    assert await cluster.owned() == {A: 16, B: 5}


@pytest.mark.long
@scripted
async def test_the_last_shard_of_a_zone_cannot_drain(cluster):
    await cluster.shard()
    for shard in (B, C):
        await cluster.admin(addShardToZone=shard, zone="EU")
    await cluster.admin(updateZoneKeyRange=NS, min={"k": 1}, max={"k": 2}, zone="EU")
    await cluster.admin(removeShard=B)
    assert (await cluster.reply("admin", removeShard=C))["code"] == 163
    await cluster.admin(removeShardFromZone=C, zone="EU")
    assert reasons(await cluster.balanced()) == [(1, "zoneViolation", "Every shard of zone EU ")]


@pytest.mark.long
@scripted
async def test_a_mistyped_window_is_ignored_and_reported(cluster):
    await fill(cluster, range(600))
    await cluster.set("balancer", activeWindow={"start": "11pm", "stop": "6am"})
    assert (await cluster.balanced())["balancerCompliant"]
    (warning,) = (await cluster.admin(balancerStatus=1))["warnings"]
    assert warning.startswith("The setting activeWindow is ignored")
    assert sum("21856" in line for line in cluster.primary().machine.log.warnings()) == 1


@pytest.mark.long
@pytest.mark.parametrize("weekly", [False, True])
@scripted
async def test_the_balancer_waits_for_its_window(cluster, weekly):
    await fill(cluster, range(600))
    clock = cluster.primary().machine.clock
    clock.skew_ms += -clock.now_ms() % (7 * 86_400_000)  # Thursday, 00:00
    window = {"start": "0:02", "stop": "00:10"}
    days = [{"day": "Wednesday", "start": "0:00", "stop": "9:00"}, {"day": "Thursday", **window}]
    await cluster.set(
        "balancer", **{"activeWindowDOW": days} if weekly else {"activeWindow": window}
    )
    assert reasons(await cluster.balanced())[0][2] == "The time is outside the"
    await asyncio.sleep(120)
    assert (await cluster.balanced())["balancerCompliant"]


@pytest.mark.long
@scripted
async def test_settings_are_validated_like_those_of_mongodb(cluster):
    for value in (5000, 0, -1, "a", None, float("nan")):
        assert (await cluster.set("chunksize", value=value))["writeErrors"][0]["code"] == 121
    for identifier, values in [
        ("balancer", {"mode": "x"}),
        ("balancer", {"x": 1}),
        ("x", {"x": 1}),
    ]:
        assert (await cluster.set(identifier, **values))["writeErrors"][0]["code"] == 121
    await cluster.set("chunksize", value=1.5)
    await cluster.shard()
    assert (await cluster.admin(balancerCollectionStatus=NS))["chunkSize"] == 1.5


@pytest.mark.long
@scripted
async def test_a_crashed_balancer_is_restarted_and_reported(cluster, monkeypatch):
    await fill(cluster, range(600))
    config, plan, failures = cluster.primary(), Balancer._plan, [ValueError("planted")] * 3
    config.machine.log.expected = frozenset({7200031})

    def failing(*arguments):
        if failures:
            raise failures.pop()
        return plan(*arguments)

    monkeypatch.setattr(Balancer, "_plan", failing)
    assert (await cluster.balanced())["balancerCompliant"]
    status = await cluster.direct(config).command("admin", {"serverStatus": 1})
    tasks = status["backgroundTasks"]
    assert (tasks["failures"], tasks["restarts"]) == (3, 3)
    assert tasks["failed"] == [
        {"name": "Balancer", "failures": 3, "lastError": "ValueError('planted')"}
    ]
    metrics = exposition({"serverStatus": status}, {})
    assert 'mongodb_ss_backgroundTasks_failed_failures{task="Balancer"} 3' in metrics


@scripted
async def test_a_crashed_coordinator_is_resumed(cluster, monkeypatch):
    await cluster.shard(splits=[10])
    donor, failures = cluster.primary(A), [ValueError("planted")]
    donor.machine.log.expected = frozenset({7200031, 23000})
    fetch = donor.member.sharding.fetch_metadata

    async def failing(ns):
        if failures and ns in donor.member.sharding.sections.closed:
            raise failures.pop()
        return await fetch(ns)

    monkeypatch.setattr(donor.member.sharding, "fetch_metadata", failing)
    assert (await cluster.reply("admin", moveChunk=NS, find={"k": 15}, to=B))["code"] == 1
    await cluster.data(insert="c", documents=[{"k": 15}, {"k": 1}])
    assert await cluster.owned() == {A: 1, B: 1}


@pytest.mark.long
@scripted
async def test_a_new_database_goes_to_the_shard_with_the_least_data(cluster):
    await cluster.data(insert="c", documents=[{"pad": "." * 200_000}])
    for number, shard in enumerate([B, B, B, C, C]):
        await cluster.admin(enableSharding=f"tiny{number}", primaryShard=shard)
    for name in ("first", "second"):
        await cluster.inner.command(name, {"create": "c"})
    placed = {row["_id"]: row["primary"] for row in await cluster.config("databases")}
    assert (placed["first"], placed["second"]) == (C, B)


@pytest.mark.long
@scripted
async def test_the_logs_have_the_entries_that_monitoring_reads(cluster):
    await fill(cluster, range(600))
    await cluster.balanced()
    await cluster.admin(reshardCollection=NS, key={"_id": 1}, numInitialChunks=1)
    actions = {row["what"] for row in await cluster.config("actionlog")}
    assert actions == {"balancer.round", "balancer.start", "balancer.stop"}
    sides = await cluster.config("changelog", **{"details.note": "success"})
    assert {row["what"] for row in sides} == {"moveChunk.from", "moveChunk.to"}
    changes = {row["what"] for row in await cluster.config("changelog", ns=NS)}
    assert changes >= {"reshardCollection.start", "reshardCollection.end"}


@scripted
async def test_rounds_without_work_are_counted(cluster):
    for command in ("balancerStart", "balancerStop"):
        await cluster.admin(**{command: 1})
        before = await cluster.admin(balancerStatus=1)
        await asyncio.sleep(11)
        assert (await cluster.admin(balancerStatus=1))["numBalancerRounds"] > before[
            "numBalancerRounds"
        ]


@pytest.mark.parametrize("command", ["balancerStart", "balancerStop"])
@scripted
async def test_the_chunks_of_a_dropped_collection_are_released(cluster, command):
    await cluster.shard(splits=[10])
    balancer = cluster.primary().member.balancer
    await cluster.admin(balancerStart=1)
    await cluster.until(lambda: NS in balancer._placements)
    await cluster.admin(**{command: 1})
    await cluster.data(drop="c")
    await cluster.until(lambda: not balancer._placements, seconds=2 * ROUND_SECONDS)
