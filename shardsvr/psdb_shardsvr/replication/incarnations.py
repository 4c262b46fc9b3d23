"""Incarnations: how a member follows its replica set across a forced reconfiguration.

A forced reconfiguration starts a new *incarnation* of the set from the log of one member, the
*seed*. Each incarnation is a Raft group of its own. The core drops the messages of other groups, so
a member of the old configuration cannot change the new history.

Heartbeats carry the incarnation. A member that hears of a later one is *superseded*: it durably
stops taking part in its own. It joins the later one when a member of that contacts it:

- If its log is not more up-to-date than the seed's was, the seed had every entry that this member
  knows to be committed (Leader Completeness), and Raft repairs the rest.
- Otherwise it moves its files to `rollback/N` and joins empty.

A member that took writes as a standalone does neither. Its log belongs to no incarnation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_base.documents.values import Document
from psdb_shardsvr.replication import states
from psdb_shardsvr.replication.config import Fork, group_name
from psdb_store.log.hard_state import INCARNATION, SUPERSEDED_BY
from psdb_world.futures import shield

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet


async def on_heartbeat(replica_set: ReplicaSet, status: Document, *, is_request: bool) -> None:
    """React to another member's status. A request implies that the sender wants this member."""
    if not replica_set.set_id or status.get("setId") != replica_set.set_id:
        return
    if int(status.get("latestIncarnation", 0)) > replica_set.incarnation:
        # The sender may time out, but the file and the core must stay in agreement.
        await shield(replica_set.tasks.keep(_follow(replica_set, status, is_request=is_request)))


async def _follow(replica_set: ReplicaSet, status: Document, *, is_request: bool) -> None:
    async with replica_set.incarnation_lock:
        if replica_set.driver is None or replica_set.driver.is_closed:
            return
        await supersede(replica_set, int(status["latestIncarnation"]))
        fork = Fork.parse(status.get("fork"))
        is_latest = fork is not None and fork.incarnation == replica_set.latest_incarnation
        if fork is None or not is_latest or not is_request or not replica_set.is_superseded:
            return
        if replica_set.has_standalone_writes:
            return
        lock = replica_set.storage.fsync_lock  # a heartbeat after the unlock tries again
        if fork.continues(replica_set.lineage, replica_set.log_position):
            await _join(replica_set, fork.incarnation)
        elif status.get("state") == states.PRIMARY and not lock.locks:
            async with lock.background_write():
                await _start_over(replica_set)


async def supersede(replica_set: ReplicaSet, incarnation: int) -> None:
    """Stop taking part in the current incarnation, if `incarnation` is the latest known."""
    driver = replica_set.driver
    if driver is None or incarnation <= replica_set.latest_incarnation:
        return
    replica_set.log.warning(
        7200050, "The replica set configuration is being replaced by force", by=incarnation
    )
    driver.regroup(driver.core.group)
    replica_set.is_fenced = True
    try:
        await driver.settled()
        await replica_set.storage.engine.member.mark(SUPERSEDED_BY, incarnation)
    finally:
        replica_set.is_fenced = False
    replica_set.server.topology_has_changed()


async def _join(replica_set: ReplicaSet, incarnation: int) -> None:
    assert replica_set.driver is not None
    await replica_set.storage.engine.member.mark(INCARNATION, incarnation)
    replica_set.driver.regroup(group_name(replica_set.set_id, incarnation))
    replica_set.transport.keep_links()


async def _start_over(replica_set: ReplicaSet) -> None:
    kept = await replica_set.start_over()
    replica_set.log.warning(
        7200051,
        "This member may have writes that the forced configuration lacks. Its files were moved "
        "aside, and it copies the primary's data",
        directory=kept,
    )
