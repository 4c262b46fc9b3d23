"""Members that are copies of others.

A member's id stands in its folder, together with what it has promised. Whoever copies the folder,
to begin a member with data or to bring one up to date, has two members with one id. The copy is
another one: it keeps the data, and takes an id by which it has promised nothing. It learns first.

A copy finds that out at its start, when the original answers at the original's address. Else the
primary tells it, which sees one id at two addresses. Up to then the others answer to the original's
address, so that a copy is never elected and confirms nothing.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_shardsvr.replication.heartbeats import describe

if TYPE_CHECKING:
    from psdb_shardsvr.replication.config import MemberConfig, ReplSetConfig
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_ASK_SECONDS: Final = 1.0
TAKEN: Final = "idTaken"
"""In a primary's heartbeat: the receiver's id, which is another member's."""


async def check(replica_set: ReplicaSet, config: ReplSetConfig) -> None:
    """Before this member listens: take another id if somebody answers to this one's already."""
    engine = replica_set.storage.engine
    own = config.by_member_id(engine.member.id)
    if own is None:
        return
    reply = await _ask(replica_set, own.host)
    if reply.get("memberId") == engine.member.id:
        await _take_new_id(replica_set, own.host)


async def heed(replica_set: ReplicaSet, question: Document) -> None:
    """Take another id if a primary says that this one is another member's."""
    if TAKEN in question:
        # On a slow disk the primary gives up asking; folder and core must still get the same id.
        await asyncio.shield(replica_set.tasks.keep(_become_another(replica_set, question)))


async def _become_another(replica_set: ReplicaSet, question: Document) -> None:
    if question.get(TAKEN) != replica_set.storage.engine.member.id:
        return
    driver = replica_set.driver
    if driver is None or question.get("setId") != driver.core.group:
        return
    if driver.core.is_leader:
        driver.step_down(0, "its id is another member's")
    await _take_new_id(replica_set, str(question.get("host")))
    driver.core.rename(replica_set.storage.engine.member.id)
    driver.schedule()
    replica_set.transport.keep_links()
    replica_set.server.topology_has_changed()


async def _take_new_id(replica_set: ReplicaSet, host: str) -> None:
    replica_set.log.warning(
        7200016,
        "This folder is a copy of another member's: it goes on as a member of its own",
        toldBy=host,
    )
    await replica_set.storage.engine.member.take_id(replica_set.world.random.uuid().hex())


async def original_of(replica_set: ReplicaSet, host: str) -> MemberConfig | None:
    """As primary: return the member of which the one at an address, just heard from, is a copy.

    One server may be reached by two addresses: that is no copy, but a mistake.
    """
    view, config = replica_set.heartbeats.view(host), replica_set.config
    row = None if config is None else config.by_member_id(view.member_id)
    if row is None or row.host == host or not view.member_id:
        return None
    life = replica_set.life
    if row.member_id != replica_set.storage.engine.member.id:
        life = str((await _ask(replica_set, row.host)).get("life", ""))
    return None if view.life == life else row


async def part(replica_set: ReplicaSet, host: str) -> None:
    """As primary: have the member at an address take another id; its next answer has it."""
    view = replica_set.heartbeats.view(host)
    reply = await _ask(replica_set, host, {**describe(replica_set), TAKEN: view.member_id})
    if reply:
        replica_set.heartbeats.take(view, reply)


async def _ask(replica_set: ReplicaSet, host: str, said: Document | None = None) -> Document:
    """Ask a member who it is; an empty answer means that nobody has given one."""
    question = {"_replSetHeartbeat": 1, "set": replica_set.name, **(said or {})}
    try:
        return await replica_set.transport.peers.request(host, question, _ASK_SECONDS)
    except MongoError:
        return {}
