"""Detection of members whose data directory is a copy of another member's.

A data directory contains the member id, term and vote. Copying it, to seed or resynchronize a
member, produces two members with one id. The copy keeps the data but takes a new id, under which it
has never voted, and joins as a learner.

A copy detects this itself if the original responds at its configured address. Otherwise the
primary, which sees one id at two addresses, notifies it. Until then, replies go to the original's
address, so the copy can neither win an election nor acknowledge entries.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics.findings import of_refusal
from psdb_shardsvr.replication import placement
from psdb_shardsvr.replication.heartbeats import describe
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_world.futures import shield

if TYPE_CHECKING:
    from psdb_shardsvr.replication.config import ReplSetConfig
    from psdb_shardsvr.replication.member_config import MemberConfig
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_REQUEST_SECONDS: Final = 1.0
_ADDRESS_SECONDS: Final = 3.0
TAKEN: Final = "idTaken"
"""The heartbeat field in which a primary reports that the receiver's id is already in use."""
_TAKEN_FROM: Final = "idTakenFrom"
"""The `life` of that receiver, since a stale name could deliver the heartbeat to the original."""


async def check(replica_set: ReplicaSet, config: ReplSetConfig) -> None:
    """At startup, before listening, take a new id if another server responds with this one."""
    engine = replica_set.storage.engine
    own = config.by_member_id(engine.member.id)
    if own is None:
        return
    reply = await probe(replica_set, own.host)
    if reply.get("memberId") == engine.member.id:
        await _take_new_id(replica_set, own.host)


async def check_address(replica_set: ReplicaSet) -> None:
    """Find out whether this member's configured address leads to it, until it has done so once.

    The other members would notice, but it may be the only one, or all may have moved.
    """
    own, problems = replica_set.own, replica_set.address_problems
    if own is None or problems.get(own.host) == "":
        return
    views = replica_set.peer_views
    if any(view.last_received for view in views.values()):  # a heartbeat has arrived there
        problems[own.host] = ""
        return
    peers = replica_set.transport.peers
    try:
        reply = await peers.request(own.host, {"_replSetHeartbeat": 1}, _ADDRESS_SECONDS)
        problem = "" if reply.get("life") == replica_set.life else "another server answers"
    except MongoError as error:
        if of_refusal(own.host, error.message):  # this may be its own limit or certificate
            return
        problem = f"it is not found: {error.message}"
    problems[own.host] = problem
    peers.reconnect(own.host)


async def check_reply(replica_set: ReplicaSet, host: str, view: PeerView) -> None:
    """Repeat `check` after a heartbeat, since the original may have started after its copy."""
    own, driver = replica_set.own, replica_set.driver
    if own is None or driver is None or driver.core.leader is not None:
        return
    if (host, view.member_id) == (own.host, own.member_id) and view.life != replica_set.life:
        await on_heartbeat(replica_set, {TAKEN: own.member_id, "setId": view.set_id, "host": host})


async def on_heartbeat(replica_set: ReplicaSet, heartbeat: Document) -> None:
    """Take a new id if a primary's heartbeat reports that the current one is in use."""
    if TAKEN in heartbeat:
        # The primary may time out on a slow disk, but the file and the core must get the same id.
        await shield(replica_set.tasks.keep(_change_identity(replica_set, heartbeat)))


async def _change_identity(replica_set: ReplicaSet, heartbeat: Document) -> None:
    if heartbeat.get(TAKEN) != replica_set.storage.engine.member.id:
        return
    if heartbeat.get(_TAKEN_FROM, replica_set.life) != replica_set.life:
        return
    driver = replica_set.driver
    if driver is None or heartbeat.get("setId") != replica_set.set_id:
        return
    if driver.core.is_leader:
        driver.step_down(0, "its id is another member's")
    await _take_new_id(replica_set, str(heartbeat.get("host")))
    driver.core.rename(replica_set.storage.engine.member.id)
    driver.schedule()
    replica_set.transport.keep_links()
    replica_set.server.topology_has_changed()


async def _take_new_id(replica_set: ReplicaSet, host: str) -> None:
    replica_set.log.warning(
        7200016,
        "This data directory is a copy of another member's; taking a new member id",
        toldBy=host,
    )
    await replica_set.storage.engine.member.change_id(replica_set.world.random.uuid().hex())


async def original_of(replica_set: ReplicaSet, host: str) -> MemberConfig | None:
    """On the primary, return the member of which the server at `host` is a copy, if any.

    One process that is reachable at two addresses is a configuration error, not a copy.
    """
    view, config = replica_set.heartbeats.view(host), replica_set.config
    row = None if config is None else config.by_member_id(view.member_id)
    if row is None or row.host == host or not view.member_id:
        return None
    life = replica_set.life
    if row.member_id != replica_set.storage.engine.member.id:
        life = str((await probe(replica_set, row.host)).get("life", ""))
    return None if view.life == life else row


async def is_copy(replica_set: ReplicaSet, host: str, original: MemberConfig) -> bool:
    """On the primary, decide whether the server at `host` must give up the id of `original`.

    Two processes with one id prove a copy. If the original is silent, this may instead be the first
    half of an exchange or a stale name, which get time to pass. A delayed member then keeps its id
    permanently, because the entry of `host` would end its delay.
    """
    here, there = [await probe(replica_set, one) for one in (host, original.host)]
    if original is replica_set.own:
        there = describe(replica_set)
    if here.get("memberId") != original.member_id:
        return False
    if there.get("memberId") == original.member_id:
        return here.get("life") != there.get("life")
    is_lost = not original.delay_seconds and not replica_set.hears_from(original.member_id)
    return is_lost and placement.has_lasted(replica_set, replica_set.heartbeats.view(host))


async def part(replica_set: ReplicaSet, host: str) -> None:
    """On the primary, make the member at `host` take a new id, which its reply contains."""
    view = replica_set.heartbeats.view(host)
    taken = {TAKEN: view.member_id, _TAKEN_FROM: view.life}
    reply = await probe(replica_set, host, describe(replica_set) | taken)
    if reply:
        replica_set.heartbeats.take(view, reply)


async def probe(replica_set: ReplicaSet, host: str, status: Document | None = None) -> Document:
    """Send a heartbeat to `host`. Return an empty document if there is no reply."""
    heartbeat = {"_replSetHeartbeat": 1, "set": replica_set.name, **(status or {})}
    try:
        return await replica_set.transport.peers.request(host, heartbeat, _REQUEST_SECONDS)
    except MongoError:
        return {}
