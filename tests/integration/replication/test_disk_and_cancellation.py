"""Scripted tests of a member whose disk fails or whose work is canceled midway.

The replica set simulations reach the same situations at random.
"""

from __future__ import annotations

import asyncio
import errno
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from psdb_base.errors import Code, MongoError
from psdb_raft.messages import InstallSnapshot, to_fields
from psdb_raft.values import HardState, Install, Truncate
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.replication import snapshots
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_store.engine import Engine
from psdb_store.files import snapshot
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run, state_of


async def _follower(world: World) -> tuple[Engine, Driver]:
    engine = await open_engine(world, alone=False)
    return engine, Driver(world, engine, "g")


async def _send(
    receiver: snapshots.Snapshots, pinned: snapshot.PinnedSnapshot, number: int
) -> None:
    """Bring a snapshot piece by piece, as `Snapshots._transfer` does."""
    await receiver.take("a", number, snapshots.MANIFEST, 0, pinned.line)
    for place, file in enumerate(pinned.files):
        data = await pinned.read(file, 0, file["bytes"])
        await receiver.take("a", number, place, 0, data)
    position = pinned.position
    message = InstallSnapshot(
        group="g",
        sender="a",
        to="b",
        term=1,
        index=position.index,
        index_term=position.term,
        config_index=1,
        config={"members": [], "data": {}},
    )
    await receiver.end("a", number, to_fields(message))


@pytest.mark.parametrize("operation", ["write", "fdatasync", "fsync_dir"])
def test_a_snapshot_that_fills_the_disk_frees_its_space(operation: str) -> None:
    """The sender is notified, no files remain, and the next transfer sends everything."""

    async def main(world: World) -> None:
        leader = await open_engine(world)
        c = await leader.create_collection("d", "c", {})
        await put(leader, c, {"_id": 1})
        await leader.checkpoint()
        pinned = await snapshot.pin(leader)
        disk = SimDisk(2)
        other = msgspec.structs.replace(world, disk=disk)
        engine, driver = await _follower(other)
        stepped: list[Any] = []

        async def settled() -> None:
            stub.engine = await stepped[-1].payload.install()

        stub: Any = SimpleNamespace(
            core=driver.core,
            engine=engine,
            step=stepped.append,
            settled=settled,
            fsync_lock=FsyncLock(),
        )
        replica_set: Any = SimpleNamespace(driver=stub, storage=stub, log=world.log, world=world)
        receiver = snapshots.Snapshots(replica_set, transport=None)  # only the sender needs one
        before = disk.files()

        def fail(done: str, path: str) -> None:
            if done == operation and "/journal" not in path and "member" not in path:
                raise OSError(errno.ENOSPC, "No space left on device", path)

        disk.before = fail
        with pytest.raises(MongoError) as caught:
            await _send(receiver, pinned, 1)
        assert caught.value.code == Code.OUT_OF_DISK_SPACE
        disk.before = None
        assert disk.files() == before
        assert not stepped
        assert engine.writer.failure is None, "the member's own files are whole"
        await _send(receiver, pinned, 2)
        assert [message.index for message in stepped] == [pinned.position.index]
        assert state_of(stub.engine) == state_of(leader)

    run(main, SimDisk(1))


def test_a_disk_failure_during_snapshot_installation_is_fatal() -> None:
    """The old store is closed and may be replaced, so only a restart can recover."""

    async def main(world: World) -> None:
        engine, driver = await _follower(world)
        roles: list[Any] = []
        driver.on_role = roles.append

        async def install(_: InstallSnapshot) -> Engine:
            raise OSError(errno.EIO, "Input/output error")

        driver.on_install = install
        message = InstallSnapshot(
            group="g", sender="a", to="b", term=1, index=9, index_term=1, config_index=1, config={}
        )
        driver.storage.put(Install(message, 1))
        await driver.settled()
        assert engine.writer.failure is not None
        assert engine.writer.refusal is engine.writer.failure
        assert len(roles) == 1, "it takes no part any more, and says so"
        with pytest.raises(MongoError):
            await engine.committed(engine.log_end + 1)
        driver.storage.put(Truncate(0, 1))
        await driver.settled()
        assert engine.log_end == 0

    run(main, SimDisk(1))


class _Held:
    """An operation that the Raft driver awaits and that the test releases."""

    def __init__(self) -> None:
        self.begun: list[Any] = []
        self.waiting: asyncio.Future[None] | None = None

    async def __call__(self, *args: Any) -> None:
        assert self.waiting is None or self.waiting.done(), "two at a time"
        self.begun.append(args)
        self.waiting = asyncio.get_running_loop().create_future()
        await self.waiting

    async def release(self) -> None:
        """Release the operation and let its continuations run."""
        assert self.waiting is not None
        self.waiting.set_result(None)
        for _ in range(5):
            await asyncio.sleep(0)


def test_hard_states_are_saved_in_order() -> None:
    """Concurrent saves could reach the disk out of order and lower the term."""

    async def main(world: World) -> None:
        engine, driver = await _follower(world)
        save, saved = _Held(), []
        engine.member.advance = save  # type: ignore[method-assign, assignment]
        driver.core.saved_hard_state = saved.append  # type: ignore[method-assign]
        for state in (HardState(2, "a"), HardState(3), HardState(4, "b")):
            driver._save(state)
            await asyncio.sleep(0)
        assert save.begun == [(2, "a")]
        await save.release()
        assert saved == [HardState(2, "a")]
        assert save.begun == [(2, "a"), (4, "b")]
        await save.release()
        assert saved == [HardState(2, "a"), HardState(4, "b")]
        driver._save(HardState(5))
        await asyncio.sleep(0)
        driver.close()
        await save.release()
        assert len(saved) == 2, "a member that has stopped hears of nothing"

    run(main, SimDisk(1))


def test_a_failure_to_save_the_hard_state_is_fatal() -> None:
    async def main(world: World) -> None:
        engine, driver = await _follower(world)

        def fail(_operation: str, path: str) -> None:
            if "member" in path:
                raise OSError(errno.EIO, "Input/output error", path)

        world.disk.before = fail  # type: ignore[attr-defined]
        driver._save(HardState(2, "a"))
        for _ in range(20):
            await asyncio.sleep(0.01)
        assert engine.writer.failure is not None
        assert driver.core.saved.term < 2
        world.disk.before = None  # type: ignore[attr-defined]
        await engine.close()
        again = await open_engine(world, alone=False)
        assert again.member.term < 2

    run(main, SimDisk(1))


@pytest.mark.parametrize("who", ["the caller", "the member"])
def test_waiting_for_the_log_to_settle_handles_cancellation(who: str) -> None:
    """Canceling a waiter does not stop the work, and canceling the work ends the wait."""

    async def main(world: World) -> None:
        engine, driver = await _follower(world)
        cut = _Held()
        engine.raft_log.truncate_to = cut  # type: ignore[method-assign, assignment]
        driver.storage.put(Truncate(0, 7))
        waiting = asyncio.get_running_loop().create_task(driver.settled())
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert cut.begun == [(0,)]
        if who == "the caller":
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            await cut.release()
            assert driver.storage.generation == 7
            assert driver.storage.working is None
        else:
            driver.close()
            await waiting
            assert driver.storage.generation == 0

    run(main, SimDisk(1))
