"""Arbiters, delayed members and maintenance mode on simulated machines."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from psdb_base.errors import MongoError
from psdb_shardsvr.replication import states, witness
from psdb_store.options import StoreOptions
from sim.cluster import CannotStart
from sim.replicas import address, set_of
from sim.workloads.member_kinds import DEFAULT_CONCERN
from support.sim_members import command, force, ids, insert, standalone
from support.sim_replica_scripts import SMALL, play

ARBITER = {"arbiterOnly": True}
DELAYED = {"secondaryDelaySecs": 30, "priority": 0}


async def fill(replicas, primary, numbers):
    for number in numbers:
        await insert(replicas, primary, number)


async def change(replicas, primary, edit):
    config = set_of(primary).config.document()
    edit(config["members"])
    await command(
        replicas, primary, {"replSetReconfig": config | {"version": config["version"] + 1}}
    )


async def code_of(work):
    with pytest.raises(MongoError) as caught:
        await work
    return caught.value.code


async def concern_error(replicas, primary, w):
    body = {"insert": "w", "documents": [{}], "writeConcern": {"w": w, "wtimeout": 2000}}
    return (await command(replicas, primary, body, "db")).get("writeConcernError", {}).get("code")


# -- arbiters --------------------------------------------------------------------------------------


@pytest.mark.long
@play({}, {}, ARBITER)
async def test_an_arbiter_hands_over_the_writes_of_a_lost_primary(replicas, one, two, arbiter):
    await fill(replicas, one, range(100))
    two.cut_power()
    await fill(replicas, one, range(100, 140))
    one.cut_power()
    arbiter.cut_power()
    await arbiter.start()
    await two.start()
    await replicas.until(lambda: set_of(two).is_primary)
    assert ids(two) == set(range(140))
    await insert(replicas, two, "more")
    assert arbiter.member.engine.databases() == ["local"]
    assert not [path for path in arbiter.machine.disk.files() if path.startswith("/data/data")]


@play({}, {}, ARBITER, options=StoreOptions())
async def test_an_arbiter_keeps_only_what_a_member_lacks(replicas, one, two, arbiter):
    def holds(text):
        disk = arbiter.machine.disk
        return any(text in disk.read(path) for path in disk.files())

    await insert(replicas, one, "shared")
    await asyncio.sleep(3)
    assert not holds(b'"shared"')
    two.cut_power()
    await insert(replicas, one, "lacking")
    await asyncio.sleep(30)
    one.cut_power()
    arbiter.cut_power()
    assert holds(b'"lacking"')
    await arbiter.start()
    await two.start()
    await replicas.until(lambda: set_of(two).is_primary)
    assert ids(two) == {"shared", "lacking"}
    await one.start()
    for number in range(200):  # the journal is never idle
        await insert(replicas, two, number)
        await asyncio.sleep(0.05)
    assert not holds(b'"lacking"')


@pytest.mark.long
@play({}, {}, ARBITER)
async def test_a_numeric_write_concern_does_not_count_an_arbiter(replicas, one, two, arbiter):
    assert [await concern_error(replicas, one, w) for w in (2, 3)] == [None, 100]
    two.cut_power()
    assert [await concern_error(replicas, one, w) for w in (1, "majority", 2)] == [None, None, 64]


@pytest.mark.long
@play({}, {}, ARBITER)
async def test_a_full_arbiter_stops_acknowledging_until_the_member_returns(
    replicas, one, two, arbiter
):
    await fill(replicas, one, range(200))
    journal = arbiter.member.engine.journal
    assert journal.size_bytes < 10_000
    two.cut_power()
    flushed = one.member.engine.log_end
    for _ in range(200):
        if await concern_error(replicas, one, "majority"):
            break
    assert 20_000 < journal.size_bytes < 30_000
    assert journal.first_index <= flushed + 1
    row = (await command(replicas, arbiter, {"replSetGetStatus": 1}))["members"][2]
    assert row["stateStr"] == "ARBITER"
    assert row["infoMessage"].startswith(witness.FULL)
    await one.stop()
    await one.start()  # a new term begins nevertheless, so that the member could be removed
    await replicas.until(lambda: set_of(one).is_primary)
    await two.start()
    await replicas.settled()
    two.cut_power()
    await replicas.until(lambda: set_of(one).is_primary)
    assert await concern_error(replicas, one, "majority") is None


@pytest.mark.long
@play({}, {}, ARBITER)
async def test_removing_the_lost_member_frees_a_full_arbiter(replicas, one, two, arbiter):
    await command(replicas, one, DEFAULT_CONCERN)
    two.cut_power()
    while not await concern_error(replicas, one, "majority"):
        pass
    await change(replicas, one, lambda rows: rows.pop(1))
    assert await concern_error(replicas, one, "majority") is None


@pytest.mark.long
@play({}, {})
async def test_an_arbiter_joins_a_trimmed_log_without_data(replicas, one, two):
    await fill(replicas, one, range(200))
    assert one.member.engine.journal.first_index > 1
    arbiter = replicas.add_machine()
    await arbiter.start()
    row = {"_id": 2, "host": address(arbiter), **ARBITER}
    assert await code_of(change(replicas, one, lambda rows: rows.append(row))) == 103
    await command(replicas, one, DEFAULT_CONCERN)
    await change(replicas, one, lambda rows: rows.append(row))
    await replicas.settled()
    assert set_of(one).config.version == 2
    assert (set_of(arbiter).state, ids(arbiter)) == (states.ARBITER, set())
    assert await code_of(command(replicas, arbiter, {"_psdbBackupBegin": 1})) == 13436


@pytest.mark.long
@play({}, {}, ARBITER)
async def test_a_member_that_is_added_as_the_other_kind_starts_over(replicas, one, two, third):
    await command(replicas, one, DEFAULT_CONCERN)
    await fill(replicas, one, range(50))
    assert await code_of(change(replicas, one, lambda rows: rows[2].pop("arbiterOnly"))) == 103
    for kind, held in (({}, set(range(50))), (ARBITER, set())):
        await change(replicas, one, lambda rows: rows.pop())
        row = {"_id": 2, "host": address(third), **kind}
        await change(replicas, one, lambda rows, row=row: rows.append(row))
        await replicas.settled()
        assert ids(third) == held


@play({}, {}, ARBITER)
async def test_the_directory_of_an_arbiter_is_no_standalone(replicas, one, two, arbiter):
    await arbiter.stop()
    with pytest.raises(CannotStart, match="belongs to an arbiter"):
        async with standalone(arbiter):
            pass


@pytest.mark.long
@play({}, {}, {}, {}, ARBITER)
async def test_a_forced_configuration_keeps_the_entries_of_an_arbiter(replicas, one, *others):
    *lost, behind, arbiter = others
    await command(replicas, one, DEFAULT_CONCERN)
    await replicas.settled()
    behind.cut_power()
    await fill(replicas, one, range(30))
    await replicas.settled()
    for node in (one, *lost):
        node.cut_power()
    await behind.start()
    assert await code_of(force(replicas, behind, [behind])) == 103
    await force(replicas, behind, [behind, arbiter], **{arbiter.name: ARBITER})
    await replicas.until(lambda: set_of(behind).is_primary)
    assert ids(behind) == set(range(30))


# -- delayed members -------------------------------------------------------------------------------


@pytest.mark.long
@play({}, DELAYED, options=replace(SMALL, queue_bytes=1000, recent_bytes=0))
async def test_a_delayed_member_acknowledges_at_once_and_applies_later(replicas, one, delayed):
    began = replicas.loop.time()
    await fill(replicas, one, range(100))
    assert await concern_error(replicas, one, 2) is None
    assert replicas.loop.time() - began < 5
    assert delayed.member.engine.state.applier.queued_bytes < 2000
    await asyncio.sleep(20)
    await insert(replicas, one, "later")
    delayed.cut_power()
    await delayed.start()
    await asyncio.sleep(began + 29 - replicas.loop.time())
    assert (set_of(delayed).state, ids(delayed)) == (states.SECONDARY, set())
    await asyncio.sleep(7)
    assert ids(delayed) == set(range(100))
    await replicas.until(lambda: "later" in ids(delayed))


@pytest.mark.long
@play({}, {}, DELAYED)
async def test_a_delayed_member_hands_over_without_applying(replicas, one, two, delayed):
    two.cut_power()
    await fill(replicas, one, range(20))
    one.cut_power()
    await two.start()
    await replicas.until(lambda: set_of(two).is_primary)
    assert (ids(two), ids(delayed)) == (set(range(20)), set())


@pytest.mark.long
@play({}, {}, DELAYED)
async def test_a_drop_can_be_undone_from_a_delayed_member(replicas, one, two, delayed):
    await fill(replicas, one, range(5))
    await replicas.until(lambda: len(ids(delayed)) == 5)
    await command(replicas, one, {"drop": "c"}, "db")
    await change(replicas, one, lambda rows: rows[2].update(secondaryDelaySecs=3600))
    await asyncio.sleep(100)
    assert len(ids(delayed)) == 5
    await delayed.stop()
    async with standalone(delayed):
        assert (await command(replicas, delayed, {"count": "c"}, "db"))["n"] == 5
        assert await code_of(command(replicas, delayed, {"create": "d"}, "db")) == 20
    await delayed.start()
    await change(replicas, one, lambda rows: rows[2].update(secondaryDelaySecs=0))
    await replicas.settled()
    assert ids(delayed) == set()


@pytest.mark.long
@play({}, {}, options=StoreOptions())
async def test_a_new_delayed_member_starts_with_the_current_data(replicas, one, two):
    await fill(replicas, one, range(300))
    delayed = replicas.add_machine()
    await delayed.start()
    row = {"_id": 2, "host": address(delayed), **DELAYED}
    seen = set()

    def is_secondary():
        seen.add(set_of(delayed).state)
        return states.SECONDARY in seen

    await change(replicas, one, lambda rows: rows.append(row))
    assert await replicas.until(is_secondary) < 5
    assert (ids(delayed), states.REMOVED in seen) == (set(range(300)), False)


@pytest.mark.long
@play({}, DELAYED, options=replace(SMALL, queue_bytes=1000))
async def test_a_delayed_member_that_is_forced_to_lead_applies_its_log(replicas, one, delayed):
    await fill(replicas, one, range(100))
    one.cut_power()
    await force(replicas, delayed, [delayed])
    assert (set_of(delayed).is_primary, ids(delayed)) == (True, set(range(100)))


# -- maintenance mode ------------------------------------------------------------------------------


@play({}, {}, {})
async def test_a_member_in_maintenance_replicates_but_never_serves(replicas, one, two, three):
    def maintenance(node, *, enters):
        return command(replicas, node, {"replSetMaintenance": enters})

    assert await code_of(maintenance(one, enters=True)) == 95
    assert await code_of(maintenance(two, enters=False)) == 96
    await maintenance(two, enters=True)
    await maintenance(two, enters=True)
    read = {"find": "c", "$readPreference": {"mode": "secondary"}}
    assert await code_of(command(replicas, two, read, "db")) == 13436
    row = (await command(replicas, two, {"replSetGetStatus": 1}))["members"][1]
    assert (row["stateStr"], row["maintenanceMode"]) == ("RECOVERING", 2)
    three.cut_power()
    await insert(replicas, one, 1)
    one.cut_power()
    await three.start()
    await replicas.until(lambda: set_of(three).is_primary)
    assert ids(three) == {1}
    for state in (states.RECOVERING, states.SECONDARY):
        await maintenance(two, enters=False)
        assert set_of(two).state == state
