"""The continuous backup of a simulated sharded cluster. Rerun a failing seed with PSDB_SEED=N."""

from __future__ import annotations

import asyncio
import math
import re

import pytest

from psdb.archive import follower, objects, upkeep
from psdb.archive.history import History, Log, histories_in
from psdb.archive.objects import FORMAT, Header, Piece, Record
from psdb.archive.tails import ForeignLogError, Tail, each, next_cut
from psdb.archive.upkeep import Upkeep
from psdb_store.log.segments import START
from sim.loop import SimLoop
from sim.loop import run as run_loop
from sim.network import Fabric
from sim.workloads.archive_scenario import MemoryStore, Running, WithContinuousBackup, fetch
from sim.workloads.workload import Violation
from sim.world import SimMachine
from support.sim_backups import all_at, items_of, set_all
from support.sim_sharded_scripts import run
from support.slices import seeds


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", seeds("PSDB_BACKUP_SEEDS", 2, 12))
def test_a_restore_to_any_listed_time_equals_the_model(seed):
    scenario = WithContinuousBackup(seed)
    scenario.run()
    assert scenario.restores.count >= 3


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_scenario_merges_prunes_and_follows_a_new_shard():
    missing = {"merged", "pruned", "followed the new shard"}
    for seed in range(100, 105):
        (scenario := WithContinuousBackup(seed)).run()
        if not (missing := missing - scenario.achieved()):
            break
    assert not missing


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_scenario_notices_logs_without_a_common_cut(monkeypatch):
    async def latest_of_any_log(tails):
        await each(tail.read() for tail in tails)
        return max(tail.time for tail in tails) or None

    def run_seeds():
        for seed in range(5):
            WithContinuousBackup(seed).run()

    monkeypatch.setattr(follower, "next_cut", latest_of_any_log)
    with pytest.raises(Violation, match="before its cut"):
        run_seeds()


def test_a_trimmed_log_does_not_hide_a_foreign_one():
    async def run_command(command):
        return {"isForeign": True} if command["member"] == "config" else {"gap": "it is trimmed"}

    tails = [Tail(run_command, name, START, is_routed=True) for name in ("a", "config")]
    with pytest.raises(ForeignLogError):
        asyncio.run(next_cut(tails))


async def _started(trial, store, keep_seconds=None):
    running = Running(trial, store, keep_seconds)
    await asyncio.sleep(5)
    return running


def _last_value(store):
    """Return the latest value that `set_all` has written, among the stored entries."""
    history = History(store, histories_in(store)[0])
    records = (record for log in history.logs for record in history.read_log(log))
    data = b"".join(data for record in records for _, data in record)
    return max(map(int, re.findall(rb'"n":(\d+)', data)), default=None)


@pytest.mark.long
def test_a_write_is_stored_within_five_seconds_and_an_idle_cluster_stores_nothing():
    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        running = await _started(trial, store)
        for value in range(1, 6):
            await asyncio.sleep(trial.rng.random() * 2)
            await set_all(client, value, {"k": 0})
            await asyncio.sleep(5)
            assert _last_value(store) == value
        store.requests.clear()
        await asyncio.sleep(400)  # with pings, no-ops, reports and the refresh of sessions
        assert store.requests.total() == 0
        assert await running.stop()

    run(script)


@pytest.mark.long
def test_the_retention_is_stored_and_prunes_only_behind_an_intact_full_backup():
    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        assert await (await _started(trial, store, keep_seconds=50)).stop()
        running = await _started(trial, store)

        async def fulls_after_writes(value):
            await asyncio.sleep(60)
            await set_all(client, value)
            await asyncio.sleep(12)
            return History(store, histories_in(store)[0]).fulls

        first, second = await fulls_after_writes(1)
        store.objects[histories_in(store)[0], second.part_name(0)] = b"rot"
        *kept, third = await fulls_after_writes(2)
        assert kept == [first, second._replace(parts=second.parts | {0: 3})]
        assert (await fulls_after_writes(3))[0] == third
        assert await running.stop()
        assert await items_of(trial, *fetch(store, third.time)) == all_at(2)
        assert await items_of(trial, *fetch(store, None)) == all_at(3)

    run(script)


@pytest.mark.long
def test_a_new_history_gets_the_retention_and_a_full_backup_at_once(monkeypatch):
    monkeypatch.setattr(upkeep, "_RETRY_SECONDS", (3600, 3600))

    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        store.room = 1000  # so that the first full backup fails
        running = await _started(trial, store, keep_seconds=10**7)
        assert "no space left" in running.said[0]
        store.room = math.inf
        await client.command("admin", {"_psdbBackupReport": store.name, "forget": True})
        await asyncio.sleep(10)
        running.kill()
        assert History(store, histories_in(store)[1]).fulls[0].is_whole
        assert [History(store, name).keep[1] for name in histories_in(store)] == [10**7] * 2

    run(script)


@pytest.mark.long
def test_a_shorter_retention_makes_room_in_a_full_destination():
    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        running = await _started(trial, store, keep_seconds=50)
        await asyncio.sleep(70)
        await set_all(client, 1)
        await asyncio.sleep(12)
        running.kill()
        first, _second = History(store, histories_in(store)[0]).fulls
        store.room = store.size
        await set_all(client, 2, {"k": 0})
        running = await _started(trial, store, keep_seconds=1)
        await asyncio.sleep(5)
        running.kill()
        assert first not in History(store, histories_in(store)[0]).fulls
        assert await items_of(trial, *fetch(store, None)) == all_at(1) | {0: 2}

    run(script)


@pytest.mark.long
@pytest.mark.parametrize("lost", [r"-0+1\.zst", r"-0+2\.zst", "-last"])
def test_the_daily_listing_replaces_a_missing_object(lost, monkeypatch):
    monkeypatch.setattr(upkeep, "_DAY_SECONDS", 40)

    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        running = await _started(trial, store)
        for value in (1, 2):
            await set_all(client, value, {"k": 0})
            await asyncio.sleep(5)
        await set_all(client, 3)
        await asyncio.sleep(5)
        del store.objects[next(key for key in store.objects if re.search(lost, key[1]))]
        if "2" in lost:  # so that it was the last
            del store.objects[max(key for key in store.objects if key[1].startswith("log"))]
        await asyncio.sleep(50)
        running.kill()
        assert await items_of(trial, *fetch(store, None)) == all_at(3)

    run(script)


@pytest.mark.long
def test_the_daily_listing_replaces_the_only_full_backup_of_a_pruned_history(monkeypatch):
    monkeypatch.setattr(upkeep, "_DAY_SECONDS", 40)

    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        running = await _started(trial, store, keep_seconds=1)
        await set_all(client, 1)
        await asyncio.sleep(130)
        assert History(store, histories_in(store)[0]).logs[0].first > 0
        for key in [key for key in store.objects if key[1].startswith("full")]:
            del store.objects[key]
        await set_all(client, 2)
        await asyncio.sleep(50)
        running.kill()
        assert await items_of(trial, *fetch(store, None)) == all_at(2)

    run(script)


@pytest.mark.long
def test_an_emptied_bucket_gets_no_backup_until_the_user_asks():
    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        running = await _started(trial, store)
        await asyncio.sleep(70)
        store.objects.clear()
        await set_all(client, 1)  # whose object is stored before the next listing
        await asyncio.sleep(10)
        assert any("has lost the history" in line for line in running.said)
        running.kill()
        running, strays = await _started(trial, store), dict(store.objects)
        await set_all(client, 2)
        await asyncio.sleep(10)
        assert store.objects == strays
        assert {name.partition("-")[0] for _, name in strays} == {"log"}
        await client.command("admin", {"_psdbBackupReport": store.name, "forget": True})
        await asyncio.sleep(70)
        assert await running.stop()
        assert await items_of(trial, *fetch(store, None, histories_in(store)[1])) == all_at(2)

    run(script)


@pytest.mark.long
def test_a_follower_that_could_not_compare_the_logs_claims_none_of_their_objects(monkeypatch):
    async def unreachable(_tails):
        raise OSError("a shard is down")

    async def script(trial):
        client, store = trial.router_client(), MemoryStore()
        report = {"_psdbBackupReport": store.name}
        assert await (await _started(trial, store)).stop()
        # An earlier copy of the deployment's files has such a record.
        await client.command("admin", report | {"history": histories_in(store)[0], "limit": 1})
        monkeypatch.setattr(follower, "next_cut", unreachable)
        assert not await (await _started(trial, store)).stop()
        assert [row["limit"] for row in (await client.command("admin", report))["backups"]] == [1]

    run(script)


@pytest.mark.long
def test_a_day_of_steady_writes_leaves_few_objects():
    store, loop, most = MemoryStore(), SimLoop(1, seconds_max=100_000), 0
    world = SimMachine(loop, Fabric(loop, 1), "backup", 1).world()
    work = Upkeep(world, None, store, print)
    work.confirmed_at = math.inf
    store.create("h", "full-0001-0-9223372036854775807-0-a-000000-last.zst", b"")

    async def main():
        nonlocal most
        work.continue_with("h", Log(1, 0, 0))
        task = asyncio.ensure_future(work.run())
        for number in range(86_400 // 2):
            record = Record(Header(FORMAT, "1", number, [Piece("member", 2, START)]), [b"x\n"])
            store.create("h", Log(1, number, number).name, objects.encode([record]))
            work.note_object(Log(1, number + 1, number + 1))
            await asyncio.sleep(2)
            most = max(most, len(store.objects))
        task.cancel()

    run_loop(loop, main())
    history = History(store, "h")
    numbers = [one.header.number for log in history.logs for one in history.read_log(log)]
    assert (numbers, most <= 500) == (list(range(86_400 // 2)), True)
