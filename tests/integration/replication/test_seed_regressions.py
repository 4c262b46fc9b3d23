"""Regression tests for bugs that the replica set simulations found, each reduced to a script."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_raft.messages import InstallSnapshot
from psdb_shardsvr.replication import snapshots
from psdb_shardsvr.replication.links import Peers
from psdb_shardsvr.replication.waiters import ReplicationWaiters
from psdb_world.real import real_world
from support.logs import ListLog


def test_seed_18_a_failed_snapshot_is_requested_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The core requested a new snapshot while the failed transfer was still registered."""
    monkeypatch.setattr(snapshots, "_PAUSE_SECONDS_MAX", 0)

    async def main() -> None:
        ended: list[int | None] = []
        third = asyncio.get_running_loop().create_future()

        def finished(member_id: str, index: int | None) -> None:
            ended.append(index)
            if len(ended) < 3:
                sender.send(member_id)
            else:
                third.set_result(None)

        async def refuse(*_: object) -> int:
            raise MongoError(Code.HOST_UNREACHABLE, "gone")

        replica_set: Any = SimpleNamespace(
            driver=SimpleNamespace(
                snapshot_finished=finished, tasks=SimpleNamespace(keep=asyncio.ensure_future)
            ),
            log=ListLog().logger.bind(component="REPL"),
            world=real_world(),
            transport=SimpleNamespace(address=lambda _: "there:1"),
            failed_syncs={},
            peer_views={},
        )
        sender = snapshots.Snapshots(replica_set, replica_set.transport)
        monkeypatch.setattr(sender, "_transfer", refuse)
        sender.send("other")
        async with asyncio.timeout(10):
            await third
        assert ended == [None] * 3

    asyncio.run(main())


def test_seed_18_waiting_for_a_cluster_time_uses_the_current_store(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After a snapshot installation and an election, the entry went to the replaced store."""

    async def main() -> None:
        appended: list[str] = []

        def engine(name: str, seconds: int) -> Any:
            return SimpleNamespace(
                state=SimpleNamespace(last_time=Timestamp(seconds, 1)),
                writer=SimpleNamespace(append_noop=lambda: appended.append(name)),
            )

        storage = SimpleNamespace(engine=engine("old", 1))
        world = SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: 0.0))

        async def progress() -> None:
            storage.engine, replica_set.is_primary = engine("new", 2), True

        replica_set: Any = SimpleNamespace(
            storage=storage, world=world, is_primary=False, leader=None, peers=None
        )
        waiters = ReplicationWaiters(replica_set, replica_set.peers)
        monkeypatch.setattr(waiters, "progress", progress)
        request: Any = SimpleNamespace(op=SimpleNamespace(check=lambda: None))
        await waiters.wait_for_time(request, Timestamp(3, 1))
        assert appended == ["new"]

    asyncio.run(main())


@pytest.mark.parametrize("again", [False, True])
def test_seed_182_a_snapshot_does_not_outlive_its_term(
    monkeypatch: pytest.MonkeyPatch, *, again: bool
) -> None:
    """The sender stepped down during the last piece, and the final message named it as leader."""

    async def main() -> None:
        core = SimpleNamespace(is_leader=True, term=4)
        commands_sent: list[str] = []

        async def request(_host: str, command: dict[str, Any], _seconds: float, **_) -> dict:
            commands_sent.append(next(iter(command)))
            core.term, core.is_leader = 5, again
            return {}

        pinned = SimpleNamespace(
            line=b"{}",
            files=[],
            manifest={},
            release=lambda: None,
            position=SimpleNamespace(index=1),
        )

        async def pin(_: object) -> Any:
            return pinned

        monkeypatch.setattr(snapshots.snapshot, "pin", pin)
        monkeypatch.setattr(snapshots, "membership_of", lambda _: (1, {}))
        peers = Peers(world := real_world(), None, None)
        peers.request = request
        replica_set: Any = SimpleNamespace(
            driver=SimpleNamespace(
                core=core, engine=SimpleNamespace(member=SimpleNamespace(id="a"))
            ),
            transport=SimpleNamespace(peers=peers, address=lambda _: "there:1"),
            world=world,
            config=None,
        )
        sender = snapshots.Snapshots(replica_set, replica_set.transport)
        end = InstallSnapshot(
            group="g", sender="a", to="b", term=5, index=1, index_term=1, config_index=1, config={}
        )
        monkeypatch.setattr(sender, "_message", lambda *_: end)
        with pytest.raises(MongoError) as caught:
            await sender._transfer("b", "there:1")
        assert caught.value.code == Code.NOT_WRITABLE_PRIMARY
        assert commands_sent == ["_replSetSnapshot"]

    asyncio.run(main())
