"""Each kind of finding is provoked, and its remedy restores the deployment with all its writes."""

# ruff: noqa: PT019 -- the parameters are members, not fixtures

from __future__ import annotations

import asyncio
import errno
from unittest import mock

import pytest
from bson.binary import Binary
from bson.int64 import Int64
from msgspec.structs import replace

from psdb.archive.follower import Follower
from psdb.directory.backup_files import clear
from psdb_base.errors import MongoError
from psdb_server.commands import cluster_login
from psdb_server.dispatch.command import Request
from psdb_shardsvr.replication import heartbeats
from psdb_store.files.inventory import take_inventory
from psdb_wire import protocol
from sim.client import SimClient
from sim.cluster import DISK_FAILURE_LINES
from sim.hosts.deployment import ARBITER, DELAYED, HIDDEN, Shape, admin, force
from sim.hosts.faults import as_standalone, build_index_alone, name_of, restart
from sim.hosts.incident import remedy
from sim.hosts.scripted import THREE, insert, logged
from sim.workloads.archive_scenario import MemoryStore
from sim.workloads.replica_workload import DB
from sim.world import SimMachine
from support.sim_damage import edit, expect_errors

KEYED = Shape({"rs0": THREE}, key=b"key")
SHARDED = Shape({"rs0": THREE, "config": [{}]}, key=b"key")
TWO_SHARDS = Shape({"rs0": [{}], "second": [{}], "config": [{}]})
WITH_ARBITER = Shape({"rs0": [{}, {}, ARBITER]}, key=b"key", short_logs=True)
SHORT_LOGS = Shape({"rs0": THREE}, short_logs=True)
BRIEFLY_DELAYED = DELAYED | {"secondaryDelaySecs": 60}
TRANSACTION = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}


def stop(*nodes):
    for node in nodes:
        node.cut_power()


async def empty(*nodes):
    for node in nodes:
        node.wipe()
    await restart(*nodes)


async def move(incident, *nodes):
    for node in nodes:
        name = name_of(incident.cluster, node)
        incident.cluster.fabric.names.records |= {name: None, f"new-{name}": node.name}
    await restart(*nodes)


# -- servers that cannot be reached ----------------------------------------------------------------


@remedy("unreachable", "unresolvedName", "wrongServer", shape=SHARDED)
async def test_a_silent_member(incident, _one, _two, three):
    names, name = incident.cluster.fabric.names, name_of(incident.cluster, three)
    stop(three)
    await incident.finding("unreachable", writable=True)
    names.stale["", name] = incident.cluster.groups["config"].nodes[0].name
    await incident.finding("wrongServer")
    names.heal()
    names.records[name] = None
    await incident.finding("unresolvedName")
    await incident.write()
    names.records[name] = three.name
    await three.start()


@remedy("unreachable", shape=SHARDED)
async def test_a_diagnosis_ends_within_five_seconds(incident, _one, two, three):
    now = asyncio.get_running_loop().time
    for node in (three, two):
        stop(node)
        began = now()
        await incident.status()
        assert now() - began < 5
        await incident.finding("unreachable")
    await restart(two, three)


@remedy("partitioned")
async def test_running_members_that_cannot_reach_each_other(incident, *nodes):
    for one in nodes:
        for other in nodes:
            if one is not other:
                incident.cluster.fabric.cut(one.name, other.name)
    await incident.finding("partitioned", writable=False)
    await incident.expect_no_command()
    incident.cluster.fabric.heal()


@remedy("refusedLogin", shape=KEYED)
async def test_a_wrong_key(incident, one, two, three):
    three.machine.keys = (b"another",)
    await restart(three)
    await incident.write()
    await incident.finding("refusedLogin", writable=True)
    await incident.expect_no_command()
    stop(two)
    await incident.expect_no_command()
    three.machine.keys = one.machine.keys
    await restart(two, three)


@remedy("unreachableSet", shape=SHARDED)
async def test_a_stopped_shard(incident, *nodes):
    stop(*nodes)
    await incident.finding("unreachableSet", writable=False)
    await restart(*nodes)


@remedy("wrongAddress", shape=[{}])
async def test_the_only_member_has_moved(incident, one):
    await move(incident, one)
    assert "force" not in (await incident.paste("wrongAddress", writable=False))["command"]


@remedy("wrongAddress")
async def test_a_secondary_has_moved(incident, _one, _two, three):
    await move(incident, three)
    await incident.write()
    assert "force" not in (await incident.paste("wrongAddress", writable=True))["command"]


@remedy("noMajority", shape=[{}, {}, ARBITER])
async def test_all_members_have_moved(incident, *nodes):
    await move(incident, *nodes)
    assert (await incident.paste("noMajority"))["loses"] == "no write of the set"


@remedy("clockSkew")
async def test_a_wrong_clock(incident, _one, two, _three):
    two.machine.clock.skew_ms = -2 * 3_600_000
    await incident.finding("clockSkew")
    two.machine.clock.skew_ms = 0


# -- members that have left ------------------------------------------------------------------------


@remedy("outsideSet", "standaloneWrites")
async def test_a_rolling_build_of_a_unique_index(incident, _one, two, three):
    async with as_standalone(three):
        await incident.finding("outsideSet", writable=True)
        stop(two)
        await incident.expect_no_command()
        await two.start()
    await build_index_alone(three)
    await incident.finding("standaloneWrites", writable=True)
    await incident.write()
    await incident.expect_no_command()
    await empty(three)


@remedy("differingIndexes", shape=SHARDED)
async def test_an_unfinished_rolling_index_build(incident, *_):
    build = {"createIndexes": "docs", "indexes": [{"key": {"v": 1}, "name": "v_1"}]}
    node = next(one for one in incident.group.nodes if one is not incident.group.primary)
    async with as_standalone(node):
        await admin(node, build, DB)
    found = await incident.finding("differingIndexes", writable=True)
    assert found["cause"].endswith(f"it also has v_1 on {DB}.docs")
    await admin(incident.entry, build, DB)


@remedy("standaloneWrites", shape=[{}, {}])
async def test_every_member_has_written_as_a_standalone(incident, *nodes):
    stop(*nodes)
    for node in nodes:
        await build_index_alone(node)
    seed = incident.cluster.node_at((await incident.paste("standaloneWrites"))["runOn"])
    await empty(*(node for node in nodes if node is not seed))


@remedy("removed")
async def test_members_return_after_a_force(incident, one, two, three):
    stop(two, three)
    await force(one, 0)
    await incident.write()
    await three.start()
    await asyncio.sleep(3)
    stop(one)
    await incident.expect_no_command()
    await restart(one, two)
    for _ in range(2):
        assert (await incident.paste("removed", writable=True))["command"].startswith("rs.add(")
        await asyncio.sleep(5)


@remedy("conflictingSets")
async def test_an_emptied_member_is_initiated_again(incident, one, two, three):
    stop(two)
    await empty(three)
    await asyncio.sleep(3)
    incident.seeds = [three]
    assert "initiate" not in str(await incident.status())
    incident.seeds = [three, two, one]
    with incident.trial.referees.ignoring(three):
        await admin(three, {"replSetInitiate": {}})
        await incident.finding("conflictingSets", writable=False)
        await incident.expect_no_command()
        three.wipe()
    await restart(two, three)


@remedy("notInitiated", shape=Shape({"rs0": None}))
async def test_a_standalone_is_restarted_as_a_set(incident, one):
    incident.group.fields = {}
    await restart(one)
    await incident.paste("notInitiated", writable=False)


@remedy("foreignData")
async def test_a_directory_with_other_data(incident, _one, _two, three):
    three.wipe()
    with incident.trial.referees.ignoring(three):
        async with as_standalone(three):
            await insert(three)
    await incident.finding("foreignData", writable=True)
    await empty(three)


@remedy("oldVersion")
async def test_a_new_member_that_cannot_read_the_log(incident, _one, _two, three):
    take = heartbeats.Heartbeats.take

    def take_as_old(self, view, status):
        take(self, view, status if status["setId"] else status | {"entryFormat": 1})

    with mock.patch.object(heartbeats.Heartbeats, "take", take_as_old):
        await empty(three)
        await incident.finding("oldVersion", writable=True)
    await restart(three)


@remedy("oldVersion")
async def test_a_member_whose_protocol_is_too_old(incident, _one, _two, three):
    greet = cluster_login.greet_peer

    def greet_as_old(request):
        return greet(request) | ({protocol.FIELD: 0} if request.node is three.node else {})

    with mock.patch.object(cluster_login, "greet_peer", greet_as_old):
        await restart(three)
        await incident.finding("oldVersion", writable=True)
    await restart(three)


@remedy("misplacedDirectory")
async def test_a_member_on_the_directory_of_another(incident, _one, two, three):
    stop(two, three)
    own = three.machine.disk
    three.wipe(two)
    await three.start()
    await incident.finding("misplacedDirectory")
    stop(three)
    three.machine.disk = own
    await restart(two, three)


# -- sets without a primary ------------------------------------------------------------------------


@remedy("lostVoters", "replacedDirectory", shape=SHARDED)
async def test_emptied_voters_of_a_shard(incident, _one, two, three):
    await empty(two, three)
    await incident.finding("replacedDirectory", writable=False)
    found = await incident.paste("lostVoters")
    assert found["runOn"] == incident.cluster.host(incident.cluster.router)


@remedy("noMajority", shape=[*THREE, HIDDEN | {"votes": 0}])
async def test_only_a_member_without_a_vote_has_the_last_writes(incident, one, two, three, _hidden):
    stop(three)
    await incident.write()
    await asyncio.sleep(1)
    stop(one, two)
    await three.start()
    incident.seeds = [three]
    assert incident.cluster.host(one) in (await incident.paste("noMajority"))["loses"]
    await incident.expect_writes()
    await restart(one, two)


@remedy("noMajority", shape=[*[{}] * 7, HIDDEN | {"votes": 0}])
async def test_seven_voters_leave_no_vote_for_the_survivor(incident, *nodes):
    stop(*nodes[:7])
    await incident.paste("noMajority")
    await incident.expect_writes()
    await empty(*nodes[:6])
    incident.seeds = nodes[:1]


@remedy("noMajority", shape=Shape({"rs0": [{}, {}], "other": [{}]}))
async def test_another_set_has_the_address_of_a_lost_voter(incident, one, two):
    cluster, incident.seeds = incident.cluster, [one]
    stop(two)
    cluster.fabric.names.records[name_of(cluster, two)] = cluster.groups["other"].primary.name
    await incident.paste("noMajority")


@remedy("noMajority", shape=[{}, {}, DELAYED])
async def test_no_survivor_is_electable(incident, one, two, _delayed):
    stop(one, two)
    await incident.paste("noMajority")
    await incident.expect_writes()
    await empty(one, two)


@remedy("noPrimary", shape=SHARDED)
async def test_frozen_members(incident, one, two, three):
    for node in (two, three):
        await admin(node, {"replSetFreeze": 1000})
    await admin(one, {"replSetStepDown": 1000, "force": True})
    await incident.paste("noPrimary", writable=False)


@remedy("noPrimary")
async def test_members_in_maintenance(incident, one, two, three):
    for node in (two, three):
        await admin(node, {"replSetMaintenance": True})
    stop(one)
    await incident.paste("noPrimary", writable=False)
    await incident.expect_writes()
    await one.start()


# -- journals, files and disks ---------------------------------------------------------------------


async def write_until(incident, node, kind):
    """Write until a member has a finding. Return the last write, which may be waiting."""
    while kind not in [one.kind for one in node.node.findings()]:
        write = asyncio.ensure_future(incident.write(1, pad="x" * 1000))
        await asyncio.sleep(1)
    return write


@remedy("fillingArbiter", "lagNearJournalEnd", shape=WITH_ARBITER)
async def test_filling_journals(incident, one, two, _arbiter):
    stop(two)
    for kind in ("lagNearJournalEnd", "fillingArbiter"):
        await write_until(incident, one, kind)
        await incident.paste(kind, writable=True)
    await incident.write(pad="x" * 1000)
    await incident.expect_writes()
    await two.start()


@remedy("fullArbiter", shape=WITH_ARBITER)
async def test_a_full_arbiter(incident, one, two, arbiter):
    stop(two)
    write = await write_until(incident, arbiter, "fullArbiter")
    found = await incident.paste("fullArbiter", writable=False)
    assert found["runOn"] == incident.cluster.host(one)
    await write
    await incident.expect_writes()
    await two.start()


@remedy("needsSync", shape=SHORT_LOGS)
async def test_a_member_behind_the_journal(incident, one, _two, three):
    stop(three)
    await write_until(incident, one, "needsSync")
    await incident.finding("needsSync", writable=True)
    await three.start()


@remedy("failingSync", shape=SHORT_LOGS)
async def test_a_member_without_room_for_a_copy(incident, one, _two, three):
    stop(three)
    for _ in range(5):
        await incident.write(pad="x" * 2000)
    await incident.finding("needsSync")
    three.machine.disk.capacity_bytes = three.machine.disk.used_bytes + 100_000
    await three.start()
    assert "no space" in (await incident.finding("failingSync", writable=True))["cause"]
    await asyncio.sleep(60)
    assert len(logged(one, "Could not send a snapshot")) < 12
    three.machine.disk.capacity_bytes = None


async def lost_delay(incident, one, delayed, is_damaged):
    await incident.write(name="name")
    await insert(one, 7, collection="dropped")
    await asyncio.sleep(BRIEFLY_DELAYED["secondaryDelaySecs"] + 2)
    await delayed.run(delayed.member.engine.checkpoint())
    await admin(one, {"drop": "dropped"}, DB)
    stop(delayed)
    if is_damaged:
        expect_errors(delayed)
        edit(delayed, f"/data/{DB}/docs/", b'"name"}', b'"nome"}')
    else:
        await write_until(incident, one, "needsSync")
    await delayed.start()
    disk, kept = delayed.machine.disk, f"{delayed.member.engine.dbpath}/delayed"
    assert f"{kept}/1" in (await incident.finding("lostDelay"))["remedy"]
    rows = (await take_inventory(disk, f"{kept}/1")).manifest["collections"]
    (row,) = (row for row in rows if row["ns"] == f"{DB}.dropped")
    assert disk.read(f"{kept}/1/{row['files'][0]['path']}").count(b'"rid"') == 7
    clear(disk, kept)


@remedy("lostDelay", shape=Shape({"rs0": [{}, {}, BRIEFLY_DELAYED]}, short_logs=True))
async def test_a_delayed_member_that_needs_a_snapshot(incident, one, _two, delayed):
    await lost_delay(incident, one, delayed, is_damaged=False)


@remedy("lostDelay", shape=[{}, {}, BRIEFLY_DELAYED])
async def test_a_delayed_member_that_heals(incident, one, _two, delayed):
    await lost_delay(incident, one, delayed, is_damaged=True)


@remedy(shape=[{}, {}, BRIEFLY_DELAYED])
async def test_a_new_member_gets_the_log_that_a_delayed_one_may_need(incident, one, two, _delayed):
    engine = one.member.engine
    engine.options = replace(engine.options, replay_bytes=0)
    await one.run(engine.checkpoint())
    await empty(two)
    assert await incident.trial.within(60, lambda: two.member.engine.collection(DB, "docs"))
    assert two.member.engine.journal.first_index == 1


@remedy("noTemporarySpace", shape=[{}])
async def test_an_unusable_temporary_directory(incident, one):
    with mock.patch.object(one.machine.disk, "temporary_space", int):
        await incident.finding("noTemporarySpace", writable=True)


@remedy("damageWithoutSource", "healing")
async def test_a_damaged_file(incident, one, two, three):
    await incident.write(name="name", pad="x" * 200)
    await asyncio.sleep(1)
    await three.run(three.member.engine.checkpoint())
    stop(one, two)
    expect_errors(three)
    edit(three, f"/data/{DB}/docs/", b'"name",', b'"nome",')
    await restart(three)
    await incident.finding("damageWithoutSource")
    await incident.expect_no_command()
    three.machine.disk.sync_seconds = 0.5
    await restart(one, two)
    await incident.finding("healing")
    three.machine.disk.sync_seconds = 0.0


@remedy("fillingDisk", "fullDisk")
async def test_a_disk_fills(incident, _one, _two, three):
    disk = three.machine.disk
    three.machine.log.expected = DISK_FAILURE_LINES
    disk.capacity_bytes = int(disk.used_bytes / 0.96)
    await incident.finding("fillingDisk", writable=True)
    await incident.write(pad="x" * 2000)
    await incident.finding("fullDisk")
    disk.capacity_bytes = None


@remedy("failedDisk")
async def test_a_disk_fails(incident, _one, _two, three):
    three.fail_disk_at(1, errno.EIO)
    await incident.write()
    await incident.finding("failedDisk", writable=True)
    await restart(three)


@remedy("stalledDisk", shape=[{}])
async def test_a_members_disk_hangs(incident, one):
    one.hang_disk("journal", 20)
    await incident.finding("stalledDisk", writable=False)


@remedy("noCommit", shape=Shape({"alone": None}))
async def test_a_standalones_disk_hangs(incident, one):
    one.hang_disk("journal", 20)
    await incident.finding("noCommit", writable=False)


# -- settings and locks ----------------------------------------------------------------------------


@remedy("fsyncLocked", shape=SHARDED)
async def test_a_forgotten_lock(incident, one, *_):
    for _ in range(2):
        await admin(one, {"fsync": 1, "lock": True})
    await incident.paste("fsyncLocked", writable=False)


@remedy("fsyncLocked")
async def test_locked_secondaries(incident, _one, *others):
    for node in others:
        await admin(node, {"fsync": 1, "lock": True})
    await incident.expect_writes()
    await incident.paste("fsyncLocked", writable=True)
    await asyncio.sleep(3)  # for the heartbeats
    await incident.expect_writes()
    await incident.paste("fsyncLocked", writable=True)


@remedy("unmetWriteConcern", shape=Shape({"rs0": None, "config": THREE}))
async def test_a_default_concern_that_a_standalone_shard_cannot_meet(incident, _one):
    await admin(incident.entry, {"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 2}})
    with pytest.raises((AssertionError, MongoError)):
        await insert(incident.entry, collection="other")
    await incident.paste("unmetWriteConcern", writable=False)


async def unmet_write_concern(incident, _one, _two, three):
    await admin(incident.entry, {"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 3}})
    await incident.expect_recovery()
    stop(three)
    assert not (await incident.status())["writable"]
    await incident.paste("unmetWriteConcern", writable=False)
    await incident.expect_writes()
    await three.start()


test_the_default_concern_of_a_set = remedy("unmetWriteConcern")(unmet_write_concern)
test_the_default_concern_of_a_cluster = remedy(
    "unmetWriteConcern", shape=Shape({"rs0": THREE, "config": THREE})
)(unmet_write_concern)


@remedy("differingSettings", shape=Shape({"rs0": [{}], "config": [{}]}))
async def test_settings_that_an_earlier_release_accepted_on_a_shard(incident, one):
    query = {"find": "docs", "filter": {}, "$db": DB}
    commands = (
        {"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": 1}}},
        {"setQuerySettings": query, "settings": {"reject": True}},
        {"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 3}, "writeConcern": {"w": 1}},
    )
    with mock.patch.object(Request, "is_from_server", new=True):
        for command in commands:
            await admin(one, command)
    await incident.paste("differingSettings", writable=False)
    reply = await admin(incident.entry, {"getClusterParameter": "defaultMaxTimeMS"})
    assert reply["clusterParameters"][0]["readOperations"] == 0


@remedy("writesBlocked", shape=TWO_SHARDS)
async def test_a_write_block(incident, _one):
    await admin(incident.entry, {"setUserWriteBlockMode": 1, "global": True})
    await incident.paste("writesBlocked", writable=False)


@remedy("idleTransaction")
async def test_an_idle_transaction(incident, one, *_):
    update = {"update": "docs", "updates": [{"q": {}, "u": {"$set": {"x": 1}}}]}
    await admin(one, update | TRANSACTION | {"startTransaction": True}, DB)
    waiting = asyncio.ensure_future(admin(one, update, DB))
    await incident.finding("idleTransaction")
    assert not waiting.done()
    await admin(one, {"commitTransaction": 1, **TRANSACTION})
    await waiting


def client_of(incident, node):
    network = incident.cluster.fabric.network("application")
    return SimClient(network, (node.name, node.port), 1, timeout_seconds=600)


@remedy("queuedRequests")
async def test_large_writes_behind_a_lock(incident, one, *_):
    one.node.server.admission.running.bytes_max = 500_000
    await admin(one, {"fsync": 1, "lock": True})
    large = {"insert": "docs", "documents": [{"text": "x" * 100_000}]}
    writes = asyncio.gather(*(client_of(incident, one).command(DB, large) for _ in range(3)))
    cause = (await incident.finding("queuedRequests"))["cause"]
    assert f"(2 at present): large writes on {DB}.docs" in cause
    assert cause.endswith("or a lock")
    await incident.paste("fsyncLocked")
    incident.acknowledged += sum(reply["n"] for reply in await writes)


@remedy("waitingWrites")
async def test_a_write_for_all_members_while_one_is_down(incident, one, _two, three):
    stop(three)
    command = {"insert": "docs", "documents": [{}], "writeConcern": {"w": 3}}
    write = asyncio.ensure_future(admin(one, command, DB))
    assert (await incident.finding("waitingWrites"))["cause"].endswith("w: 3")
    await three.start()
    incident.acknowledged += (await write)["n"]


@remedy("slowClients")
async def test_a_client_that_reads_slowly(incident, one, *_):
    await incident.write(1, text="x" * 900_000)
    incident.cluster.fabric.bytes_per_second["application"] = 20_000
    read = asyncio.ensure_future(client_of(incident, one).find_all(DB, {"find": "docs"}))
    assert "application" in (await incident.finding("slowClients"))["cause"]
    incident.cluster.fabric.bytes_per_second.clear()
    await read


@remedy("undecidedTransaction", shape=TWO_SHARDS)
async def test_a_transaction_whose_shards_are_partitioned(incident, one):
    cluster = incident.cluster
    update = {"update": "docs", "updates": [{"q": {}, "u": {"$set": {"x": 1}}, "multi": True}]}
    await admin(cluster.router, update | TRANSACTION | {"startTransaction": True}, DB)
    other = cluster.groups["second"].primary
    commit = asyncio.ensure_future(admin(cluster.router, {"commitTransaction": 1, **TRANSACTION}))
    incident.trial.LOOK_SECONDS = 0.0001
    await incident.trial.within(
        5, lambda: all(n.member.engine.state.prepared for n in (one, other))
    )
    cluster.fabric.cut(one.name, other.name)
    await incident.finding("undecidedTransaction")
    cluster.fabric.heal()
    await asyncio.gather(commit, return_exceptions=True)


@remedy("criticalSection", shape=TWO_SHARDS)
async def test_a_migration_loses_the_config_servers(incident, one):
    router, config = incident.cluster.router, incident.cluster.groups["config"].primary
    chunks = await admin(router, {"find": "chunks", "filter": {"shard": "rs0"}}, "config")
    bounds = {name: chunks["cursor"]["firstBatch"][-1][name] for name in ("min", "max")}
    command = {"moveRange": f"{DB}.docs", "toShard": "second", **bounds}
    moving = asyncio.ensure_future(admin(router, command))
    incident.trial.LOOK_SECONDS = 0.0001
    await incident.trial.within(5, lambda: one.member.sharding.sections.closed)
    stop(config)
    await incident.finding("criticalSection")
    await config.start()
    await asyncio.gather(moving, return_exceptions=True)


@remedy("stoppedBackup")
async def test_a_backup_that_has_stopped(incident, primary, *_others):
    store, stopping = MemoryStore(), asyncio.Event()
    world = SimMachine(incident.trial.loop, incident.trial.fabric, "backup", 1).world()

    async def back_up():
        follower = Follower(world, lambda one: admin(incident.entry, one), store, None, print)
        assert await follower.follow(stopping)

    stopping.set()
    await back_up()
    await restart(primary)
    await asyncio.sleep(240)
    assert (await incident.status())["findings"] == []
    await asyncio.sleep(60)
    assert "lacks the last 5 minutes" in (await incident.finding("stoppedBackup"))["cause"]
    stopping.clear()
    running = asyncio.ensure_future(back_up())
    await incident.expect_recovery()
    stopping.set()
    await running
