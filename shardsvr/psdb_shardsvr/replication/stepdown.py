"""Leadership transfer for `replSetStepDown`, `replSetStepUp` and for shutdown."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_shardsvr.replication.consensus.raft_config import TICK_SECONDS

if TYPE_CHECKING:
    from psdb_shardsvr.replication.consensus.driver import Driver
    from psdb_shardsvr.replication.replica_set import ReplicaSet

STOPPED_SECONDS: Final = 60
"""How long a stopping member refrains from elections, which is enough for it to exit."""
STOPPING: Final = "stopping"
_SUCCESSION_SECONDS: Final = 2.0
_STEP_UP_SECONDS: Final = 10.0


async def step_down(
    replica_set: ReplicaSet,
    seconds: int,
    catch_up_seconds: int,
    *,
    force: bool,
    why: str = "replSetStepDown",
) -> None:
    """Transfer leadership to a caught-up member, and do not campaign for `seconds`.

    `why` is logged as the reason if the member steps down without a transfer.

    Raises:
        MongoError: NotWritablePrimary (10107), or ExceededTimeLimit (262) if no electable member
            caught up within `catch_up_seconds` and `force` is not set.
    """
    driver = replica_set.driver
    if driver is None or not replica_set.is_primary:
        raise MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary so can't step down")
    term = driver.core.term
    ticks = round(seconds / TICK_SECONDS)
    given = await _transfer_within(replica_set, term, catch_up_seconds)
    if driver.core.term == term and driver.core.is_leader:
        if not given and not force:
            raise MongoError(
                Code.EXCEEDED_TIME_LIMIT,
                "No electable secondaries caught up as of "
                f"{replica_set.world.clock.now_ms()}. Please use the replSetStepDown "
                "command with the argument {force: true} to force node to step down.",
            )
        driver.step_down(ticks, why)
    else:
        driver.core.freeze(ticks)
    replica_set.heartbeats.send_now()


async def _transfer_within(replica_set: ReplicaSet, term: int, seconds: float) -> bool:
    """Try to transfer leadership within `seconds`. Return whether this member lost it."""
    driver = replica_set.driver
    assert driver is not None
    try:
        async with asyncio.timeout(seconds):
            while _leads(driver, term):
                if driver.transfer_leadership():
                    await driver.transfer_ended()
                else:
                    await asyncio.sleep(TICK_SECONDS)
    except TimeoutError:
        pass
    return not _leads(driver, term)


def _leads(driver: Driver, term: int) -> bool:
    return driver.core.is_leader and driver.core.term == term


async def before_shutdown(replica_set: ReplicaSet, seconds: int, *, force: bool) -> None:
    """Step down for the `shutdown` command, unless this member is the only voter."""
    driver = replica_set.driver
    if driver is None or not replica_set.is_primary or len(driver.core.config.voters) == 1:
        return
    await step_down(replica_set, STOPPED_SECONDS, seconds, force=force, why=STOPPING)
    await _wait_for_successor(replica_set)


async def _wait_for_successor(replica_set: ReplicaSet) -> None:
    """Wait briefly until the next leader is known, as long as any peer is reachable.

    The successor may need this member's vote to win its election.
    """
    driver = replica_set.driver
    assert driver is not None
    for _ in range(round(_SUCCESSION_SECONDS / TICK_SECONDS)):
        if driver.core.leader is not None or not replica_set.transport.peers.any_is_up:
            return
        await asyncio.sleep(TICK_SECONDS)


async def before_stop(
    replica_set: ReplicaSet,
    seconds: float,
    why: str = STOPPING,
    frozen_seconds: int = STOPPED_SECONDS,
) -> None:
    """Transfer leadership before stopping. Return immediately if there is no candidate."""
    driver = replica_set.driver
    if driver is None or not driver.core.is_leader:
        return
    term = driver.core.term
    try:
        async with asyncio.timeout(seconds):
            while _leads(driver, term) and driver.transfer_leadership():
                await driver.transfer_ended()
    except TimeoutError:
        pass
    if not _leads(driver, term):
        await _wait_for_successor(replica_set)
        return
    driver.step_down(round(frozen_seconds / TICK_SECONDS), why)


async def step_up(replica_set: ReplicaSet) -> None:
    """Become primary, by asking the leader for a transfer or else by an election.

    Raises CommandFailed (125) if this member is not primary after that.
    """
    driver = replica_set.driver
    assert driver is not None
    with suppress(TimeoutError, MongoError):
        async with asyncio.timeout(_STEP_UP_SECONDS):
            if (leader := replica_set.leader) is None:
                driver.core.campaign_now()
            elif not driver.core.is_leader:
                command = {"_replSetTransferLeadership": driver.core.id}
                await replica_set.transport.peers.request(leader.host, command, _STEP_UP_SECONDS)
            while not replica_set.is_primary:  # noqa: ASYNC110 -- Raft advances in ticks
                await asyncio.sleep(TICK_SECONDS)
    if not replica_set.is_primary:
        raise MongoError(Code.COMMAND_FAILED, "Election failed.")
