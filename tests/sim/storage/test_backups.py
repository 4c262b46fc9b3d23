"""Backups and point-in-time recovery of a simulated sharded cluster.

Rerun a failing seed with PSDB_SEED=N.
"""

from __future__ import annotations

import asyncio

import pytest
from bson.int64 import Int64

from psdb.directory.data_directory import DirectoryError
from psdb.recovery import journal_listing
from psdb.recovery.times import Limit
from psdb_base.errors import MongoError
from psdb_server.peers.gossip import Gossip
from psdb_shardsvr.migration.donor import MigrationSource
from psdb_world.hybrid_clock import timestamp_to_int
from sim.client import ConnectionLost
from sim.workloads.backup_scenario import WithBackups
from sim.workloads.backups import sources_of, take_backup
from sim.workloads.replica_workload import DB
from sim.workloads.sharded import CONFIG, ITEMS
from sim.workloads.workload import Violation
from support.sim_backups import ITEMS_NS, all_at, move_upper_half, restored_items, set_all
from support.sim_sharded_scripts import run
from support.slices import seeds


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", seeds("PSDB_BACKUP_SEEDS", 2, 12))
def test_a_restore_to_any_time_equals_the_model(seed):
    scenario = WithBackups(seed)
    scenario.run()
    assert scenario.restores.count == 3


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_cut_without_gossip_is_detected(monkeypatch):
    """The config servers' clocks are behind, so they log a migration before the shards do."""

    async def script(trial, gossips=True):
        client = trial.router_client()
        stored = await take_backup(trial, client)
        if not gossips:
            monkeypatch.setattr(Gossip, "stamp", lambda self, request, body: request)
            monkeypatch.setattr(Gossip, "observe", lambda self, reply: None)
        for node in trial.nodes:
            node.machine.clock.skew_ms = 120_000 if node in trial.groups[CONFIG] else 600_000
        await move_upper_half(trial, client)
        monkeypatch.undo()
        await asyncio.sleep(25)
        config = (await trial.leader_of(CONFIG)).member.engine
        assert await restored_items(trial, stored, config.state.last_at) == all_at(0)

    with pytest.raises(Violation, match="not on the shard that owns it"):
        run(lambda trial: script(trial, gossips=False))
    run(script)


async def now(client):
    """Return the first cluster time after everything that a client has done."""
    return timestamp_to_int((await client.command("admin", {"ping": 1}))["operationTime"]) + 1


def listed(trial, nodes=None):
    return journal_listing.operations_in(
        journal_listing.latest_logs(sources_of(nodes or trial.nodes))
    )


@pytest.mark.long
@pytest.mark.parametrize("when", ["before", "after"])
def test_a_backup_does_not_wait_for_the_commit_of_a_migration(monkeypatch, when):
    async def script(trial):
        commit, taken = MigrationSource._commit, []
        is_reached, is_taken = asyncio.Event(), asyncio.Event()

        async def held(source):
            if when == "after":
                await commit(source)
            is_reached.set()
            await is_taken.wait()
            if when == "before":
                await commit(source)

        monkeypatch.setattr(MigrationSource, "_commit", held)
        moving = asyncio.ensure_future(move_upper_half(trial, trial.router_client()))
        await is_reached.wait()
        async with asyncio.timeout(1):
            taken.append(await take_backup(trial, trial.router_client()))
        is_taken.set()
        await moving
        monkeypatch.undo()
        assert await restored_items(trial, taken[0]) == all_at(0)

    run(script)


@pytest.mark.long
def test_a_router_that_dies_in_a_backup_leaves_nothing_locked():
    async def script(trial):
        dying, surviving = trial.router_client(), trial.router_client()
        await move_upper_half(trial, surviving)
        router = next(node for node in trial.routers if node.name == dying.inner._address[0])
        for node in trial.groups["shard1"]:
            trial.fabric.cut(router.name, node.name, both=True)
        backing_up = asyncio.ensure_future(take_backup(trial, dying))
        await asyncio.sleep(1)
        pinned = (await trial.leader_of("shard0")).member.backups._open
        assert pinned
        router.cut_power()
        async with asyncio.timeout(1):
            await set_all(surviving, 1)
        with pytest.raises(ConnectionLost):
            await backing_up
        await asyncio.sleep(720)
        assert not pinned

    run(script, first=1)


@pytest.mark.long
def test_a_time_that_the_journals_do_not_prove_is_refused():
    async def script(trial):
        client = trial.router_client()
        await move_upper_half(trial, client)
        stored = await take_backup(trial, client)
        lagging = next(one for one in trial.groups["shard0"] if not one.member.is_primary)
        await asyncio.sleep(1)
        lagging.cut_power()
        await set_all(client, 1)
        until = await now(client)
        await set_all(client, 2)
        later = await now(client)
        await asyncio.sleep(25)
        others = [*trial.groups[CONFIG][:1], *trial.groups["shard1"][:1]]
        for nodes, time, message in (
            (trial.nodes, stored.time - 20, "is not after the backup"),
            (others, until, "journal of shard0 is missing"),
            ([*others, lagging], until, "journal of shard0 is known only until"),
        ):
            with pytest.raises(DirectoryError, match=message):
                await restored_items(trial, stored, time, nodes)
        current = await trial.leader_of("shard0")
        assert await restored_items(trial, stored, until, [*others, current]) == all_at(1)

        current.cut_power()
        path = max(path for path in current.machine.disk.files() if "/journal/" in path)
        data = current.machine.disk.read(path)
        at = data.rindex(b'"n":2')
        current.machine.disk.put(path, data[:at] + b"#" + data[at + 1 :])
        with pytest.raises(DirectoryError, match="shard0 does not continue the backup without"):
            await restored_items(trial, stored, later, [*others, current])

    run(script)


@pytest.mark.long
def test_entries_that_were_rolled_back_are_not_restored():
    async def script(trial):
        client = trial.router_client()
        (database,) = await client.inner.find_all("config", {"find": "databases"})
        stored = await take_backup(trial, client)
        deposed = await trial.leader_of(database["primary"])
        for node in trial.groups[database["primary"]]:
            if node is not deposed:
                trial.fabric.cut(deposed.name, node.name, both=True)
        writing = asyncio.ensure_future(set_all(client, "lost"))
        await asyncio.sleep(0.3)
        deposed.cut_power()
        assert any(b'"lost"' in data for data in deposed.machine.disk.files().values())
        with pytest.raises((ConnectionLost, MongoError)):
            await writing
        leader = await trial.leader_of(database["primary"])
        term = (await leader.member.engine.log_reader.read(0, 10_000))[-1]
        await asyncio.sleep(1)
        assert await restored_items(trial, stored, timestamp_to_int(term.time)) == all_at(0)
        assert not listed(trial)

    run(script)


@pytest.mark.long
def test_shards_that_come_and_go_after_the_backup():
    async def script(trial):
        client = trial.router_client()
        await trial.surely(client, {"balancerStart": 1})
        await trial.surely(client, {"movePrimary": DB, "to": "shard0"})

        async def remove():
            reply = await client.command("admin", {"removeShard": "shard1"})
            return reply["state"] == "completed"

        with_both = await take_backup(trial, client)
        await trial.until("shard1 is removed", remove)
        await set_all(client, 1)
        without = [*trial.groups[CONFIG], *trial.groups["shard0"]]
        assert await restored_items(trial, with_both, await now(client), without) == all_at(1)

        with_one = await take_backup(trial, client)
        await trial.empty("shard1")
        await trial.surely(client, {"addShard": trial.host_of("shard1"), "name": "shard1"})
        await move_upper_half(trial, client)
        await set_all(client, 2)
        until = await now(client)
        with pytest.raises(DirectoryError, match="journal of shard1 is missing"):
            await restored_items(trial, with_one, until, without)
        assert await restored_items(trial, with_one, until) == all_at(2)

    run(script, first=1)


ACCIDENTS = {
    "update": (
        DB,
        {"update": "items", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}]},
    ),
    "delete": (DB, {"delete": "items", "deletes": [{"q": {}, "limit": 0}]}),
    "drop": (DB, {"drop": "items"}),
    "dropDatabase": (DB, {"dropDatabase": 1}),
    "renameCollection": ("admin", {"renameCollection": ITEMS_NS, "to": f"{DB}.other"}),
    "dropIndexes": (DB, {"dropIndexes": "items", "index": ["a_1", "b_1"]}),
}


@pytest.mark.long
@pytest.mark.parametrize("name", [*ACCIDENTS, "transaction"])
def test_a_command_on_two_shards_is_listed_once_and_undone(name):
    async def script(trial):
        client = trial.router_client()
        await move_upper_half(trial, client)
        indexes = [{"key": {field: 1}, "name": f"{field}_1"} for field in "ab"]
        await client.command(DB, {"createIndexes": "items", "indexes": indexes})
        stored = await take_backup(trial, client)
        await set_all(client, 7)
        if name == "transaction":
            fields = {"lsid": client.lsid, "txnNumber": Int64(1), "autocommit": False}
            await client.command(DB, {**ACCIDENTS["delete"][1], **fields, "startTransaction": True})
            await client.command("admin", {"commitTransaction": 1, **fields})
        else:
            await client.command(*ACCIDENTS[name])
        await asyncio.sleep(1)
        earlier, accident = listed(trial)
        assert (earlier.name, earlier.documents) == ("update", ITEMS)
        assert accident.name == {"transaction": "delete"}.get(name, name)
        assert accident.namespaces == [DB if name == "dropDatabase" else ITEMS_NS]
        assert not accident.is_approximate
        limits = [accident.at]
        if name in ("drop", "renameCollection"):  # the times that a single shard shows
            (shown,) = [
                one for shard in trial.shards for one in listed(trial, trial.groups[shard])[1:]
            ][:1]
            limits += [shown.at, Limit(shown.wall_ms, is_wall=True)]
        for until in limits:
            assert await restored_items(trial, stored, until) == all_at(7), until

    run(script, first=1)
