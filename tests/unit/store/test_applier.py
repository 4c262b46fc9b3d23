"""Log replay: a follower that applies the leader's entries reaches the leader's state."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import msgspec
import pytest

from psdb_base.errors import MongoError
from psdb_store.engine import Engine
from psdb_store.log.lines import PREFIX_BYTES, seal
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import check_consistent, open_engine, put, results_of, run, state_of
from support.store_workload import INDEXES, Workload


async def _lines(engine: Engine, after: int) -> list[bytes]:
    return await engine.journal.read(after, 10_000, engine.log_end)


async def _win(engine: Engine, term: int) -> None:
    await engine.member.advance(term)
    await engine.committed(engine.raft_log.begin_term(term))


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(12), 3))
def test_a_follower_has_the_leaders_state_at_every_commit(seed: int) -> None:
    async def main(world: World) -> None:
        rng = random.Random(seed)
        leader = await open_engine(world, recent_bytes=10**9)
        work = Workload(leader, rng, world.disk)  # type: ignore[arg-type]
        work.note()
        other = msgspec.structs.replace(world, disk=SimDisk(seed))
        follower = await open_engine(other, alone=False, slice_documents=2)
        for _ in range(60):
            await work.step()
            await leader.committed(leader.log_end)
            lines = await _lines(leader, follower.log_end)
            follower.raft_log.receive(lines[: rng.randint(0, len(lines))])
            commit = rng.randint(follower.commit_index, follower.log_end)
            follower.raft_log.advance_commit(commit)
            assert state_of(follower) == work.states.get(commit, {})
            if rng.random() < 0.1:
                await follower.checkpoint()
            if rng.random() < 0.1:
                await follower.close()
                follower = await open_engine(other, alone=False)
                # The leader's lines carry the commit index from the time that they were written.
                follower.raft_log.advance_commit(commit)
                assert state_of(follower) == work.states.get(follower.commit_index, {})
        follower.raft_log.receive(await _lines(leader, follower.log_end))
        follower.raft_log.advance_commit(leader.log_end)
        assert state_of(follower) == state_of(leader)
        assert follower.journal.end == leader.journal.end
        assert follower.state.last_time == leader.state.last_time
        assert results_of(follower) == results_of(leader)
        check_consistent(follower)

    run(main, SimDisk(seed))


def test_winning_an_election_applies_the_rest_and_losing_it_undoes() -> None:
    async def main(world: World) -> None:
        rng = random.Random(3)
        leader = await open_engine(world, recent_bytes=10**9)
        work = Workload(leader, rng, world.disk)  # type: ignore[arg-type]
        c = await leader.create_collection("d", "c", {})
        for spec in INDEXES[:3]:
            await leader.create_index(c, spec)
        work.note()
        for _ in range(20):
            await work.write(c)
        await leader.committed(leader.log_end)
        other = msgspec.structs.replace(world, disk=SimDisk(1))
        follower = await open_engine(other, alone=False)
        lines = await _lines(leader, 0)
        follower.raft_log.receive(lines)
        half = leader.log_end - 10
        follower.raft_log.advance_commit(half)
        winning = asyncio.get_running_loop().create_task(_win(follower, 7))
        await asyncio.sleep(0.01)
        assert follower.log_end == leader.log_end + 1
        assert state_of(follower) == state_of(leader)
        # higher than the reported index, because the lines carry their own
        half = follower.commit_index
        assert half < leader.log_end
        await follower.raft_log.truncate_to(half)
        with pytest.raises(MongoError):
            await winning
        assert state_of(follower) == work.states[half]
        check_consistent(follower)
        # The old leader continues, so the same lines extend the log again.
        follower.raft_log.receive(lines[half:])
        follower.raft_log.advance_commit(leader.log_end)
        assert state_of(follower) == state_of(leader)
        assert follower.journal.end == leader.journal.end

    run(main, SimDisk())


def test_lines_that_do_not_fit_are_refused() -> None:
    async def main(world: World) -> None:
        leader = await open_engine(world)
        await leader.create_collection("d", "c", {})
        other = msgspec.structs.replace(world, disk=SimDisk(1))
        follower = await open_engine(other, alone=False)
        first, second = await _lines(leader, 0)
        for wrong in ([second], [first[:-1]], [first, first], [first, second.replace(b"c", b"d")]):
            end = follower.log_end
            with pytest.raises(MongoError) as refused:
                follower.raft_log.receive(wrong)
            assert refused.value.code == 96
            assert follower.log_end <= end + 1
            await follower.raft_log.truncate_to(0)
        foreign = await open_engine(msgspec.structs.replace(world, disk=SimDisk(2)))
        await foreign.create_collection("x", "y", {})
        theirs: Any = await _lines(foreign, 0)
        follower.raft_log.receive([first])
        with pytest.raises(MongoError, match="breaks the hash chain"):
            follower.raft_log.receive([theirs[1]])

    run(main, SimDisk())


@pytest.mark.long
def test_a_power_cut_during_segment_truncation_leaves_no_gap() -> None:
    """Removals can become durable in any order, which must not leave a gap between segments."""
    images: list[SimDisk] = []
    disk = SimDisk(1)
    kept = 5

    async def cut(world: World) -> None:
        leader = await open_engine(world)
        c = await leader.create_collection("d", "c", {})
        for number in range(30):
            await put(leader, c, {"_id": number, "text": "x" * 200})
            await leader.committed(leader.log_end)
        other = msgspec.structs.replace(world, disk=disk)
        follower = await open_engine(other, alone=False, segment_bytes=500)
        for line in await _lines(leader, 0):
            follower.raft_log.receive([line])
            await follower.journal.settle()
        assert len(follower.journal.segments) > 8
        rng = random.Random(1)
        disk.before = lambda _operation, _path: images.extend(disk.crash(rng) for _ in range(4))
        await follower.raft_log.truncate_to(kept)
        disk.before = None

    async def start(world: World) -> None:
        assert (await open_engine(world, alone=False)).log_end >= kept

    run(cut, SimDisk())
    assert len(images) > 30
    for image in images:
        run(start, image)


@pytest.mark.parametrize("more", [False, True])
def test_an_index_is_built_in_slices_before_its_entry_is_applied(more: bool) -> None:
    async def main(world: World) -> None:
        leader = await open_engine(world, recent_bytes=10**9)
        work = Workload(leader, random.Random(7), world.disk)  # type: ignore[arg-type]
        c = await leader.create_collection("d", "c", {})
        for _ in range(30):
            await work.write(c)
        await leader.create_index(c, INDEXES[0])
        at = leader.log_end
        for _ in range(10):
            await work.write(c)
        await leader.committed(leader.log_end)
        other = msgspec.structs.replace(world, disk=SimDisk(1))
        follower = await open_engine(other, alone=False)
        follower.raft_log.receive(await _lines(leader, 0))
        assert follower.state.applier.next_to_precompute(at - 1) is None
        assert follower.state.applier.next_to_precompute(leader.log_end) == at
        follower.raft_log.advance_commit(at - 1)
        await follower.state.applier.precompute(3)
        if more:  # after a won election, the index must contain the later writes
            await follower.member.advance(5)
            follower.raft_log.begin_term(5)
        follower.raft_log.advance_commit(at)
        assert list(follower.collection("d", "c").indexes) == list(c.indexes)  # type: ignore[union-attr]
        follower.raft_log.advance_commit(leader.log_end)
        check_consistent(follower)
        assert state_of(follower) == state_of(leader)

    run(main, SimDisk(2))


@pytest.mark.parametrize("kind", ["partial", "sequel"])
def test_an_entry_of_an_unsupported_kind_is_rejected_atomically(kind: str) -> None:
    """The effects of an unknown kind may depend on conditions that this member cannot evaluate."""

    async def main(world: World) -> None:
        leader = await open_engine(world)
        c = await leader.create_collection("d", "c", {})
        await put(leader, c, {"_id": 1})
        before, last = (await _lines(leader, 0))[:-1], (await _lines(leader, 0))[-1]
        last = seal(last[PREFIX_BYTES:].replace(b'"write"', b'"%b"' % kind.encode()))[:-1]
        disk = SimDisk(1)
        other = msgspec.structs.replace(world, disk=disk)
        follower = await open_engine(other, alone=False)
        follower.raft_log.receive([*before, last])
        follower.raft_log.advance_commit(len(before))
        with pytest.raises(MongoError, match=f"has kind '{kind}'") as refused:
            follower.raft_log.advance_commit(len(before) + 1)
        assert refused.value.code == 12
        assert follower.collection("d", "c").count == 0  # type: ignore[union-attr]
        with pytest.raises(MongoError):  # the state no longer matches the log
            follower.unit()
        await follower.journal.settle()
        with pytest.raises(MongoError, match=f"has kind '{kind}'"):
            await open_engine(msgspec.structs.replace(world, disk=disk.kill()))

    run(main, SimDisk())
