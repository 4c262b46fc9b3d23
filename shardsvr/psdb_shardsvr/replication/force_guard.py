"""The checks that keep a forced reconfiguration from discarding a running member's writes.

A force affects more members than it lists. An omitted member whose own configuration has one of the
new addresses learns of the new incarnation from its next heartbeat, and stops. Its writes would be
lost like those of a listed member, so both kinds are compared with the seed. A set that lists none
of the new addresses is not affected: the forced member is a copy, or was removed from that set.

A restarted member does not know how much of its log is committed, so every write in the log counts.
No-ops and configurations do not count, or else an idle set would always appear to be ahead.

Each member is asked on a new connection. One from before a restart of its host would fail, and the
member would count as lost.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_server.diagnostics.findings import Kind, of_refusal
from psdb_shardsvr.replication import identity
from psdb_shardsvr.replication.config import NO_LINEAGE, ReplSetConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_store.engine import Engine
from psdb_store.log.segments import entry_term, is_membership, is_noop
from psdb_wire import refusals
from psdb_wire.identity import WrongServerError

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_REQUEST_SECONDS: Final = 10.0
_READ_ENTRIES: Final = 1000
_READ_BYTES: Final = 2**20


async def config_of(replica_set: ReplicaSet, host: str) -> ReplSetConfig:
    """Return another member's configuration. Unlike a heartbeat, the request has no effect."""
    peers = replica_set.transport.peers
    peers.reconnect(host)
    reply = await peers.request(host, {"replSetGetConfig": 1}, _REQUEST_SECONDS)
    return ReplSetConfig.parse(reply["config"])


async def affected_outsiders(replica_set: ReplicaSet, new: ReplSetConfig) -> list[str]:
    """Return the running members that `new` omits but affects. Raises like `check_comparable`."""
    assert replica_set.config is not None
    seen, found = {row.host for row in new.members}, []

    def overlaps(config: ReplSetConfig) -> bool:
        return any(new.by_host(row.host) for row in config.members)

    async def visit_all(config: ReplSetConfig) -> None:
        hosts = [row.host for row in config.members if row.host not in seen]
        seen.update(hosts)
        await asyncio.gather(*(visit(host, config) for host in hosts))

    async def visit(host: str, named_by: ReplSetConfig) -> None:
        try:
            config = await config_of(replica_set, host)
        except MongoError as error:
            # The proxy of a lost member closes connections too, and must not prevent every force.
            refused = of_refusal(host, error.message)
            is_closed = refused is not None and refused.kind == Kind.REFUSED_CONNECTION
            if overlaps(named_by) and (not is_closed or refusals.REASON in error.message):
                check_comparable(replica_set, host, error)
            return
        if overlaps(config):
            found.append(host)
            await visit_all(config)

    await visit_all(replica_set.config)
    return found


def check_comparable(replica_set: ReplicaSet, host: str, failure: MongoError | None) -> None:
    """Refuse a force if a failed request shows that a member runs, but does not reveal its log."""
    if failure is None or replica_set.is_primary:  # a primary has every committed entry
        return
    assert replica_set.config is not None
    if isinstance(failure, WrongServerError):
        found = failure.found
        is_running = bool(found.member and replica_set.config.by_member_id(found.member))
        is_running &= not found.set_name
    else:
        is_running = failure.code in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED)
        is_running |= of_refusal(host, failure.message) is not None
    if is_running:
        raise MongoError(
            Code.NEW_REPLICA_SET_CONFIGURATION_INCOMPATIBLE,
            f"{host} is running and may have writes that the forced configuration would discard, "
            f"but this member cannot ask it: {failure.message}. Correct that first",
        )


async def check_newcomer(replica_set: ReplicaSet, host: str) -> None:
    """Refuse to add a member that has continued an earlier incarnation, as a copy's original has.

    This precedes the first heartbeat, on which that member would set its files aside.
    """
    config = replica_set.config
    if config is None or (fork := config.fork) is None or config.by_host(host):
        return
    view = PeerView()
    replica_set.transport.peers.reconnect(host)
    replica_set.heartbeats.take(view, await identity.probe(replica_set, host))
    origin = PeerView(lineage=view.lineage, log_position=(fork.term, fork.index))
    if view.set_id and view.lineage < fork.incarnation:
        if await member_ahead(replica_set, origin, {host: view}):
            raise refusal(host, view)


async def member_ahead(replica_set: ReplicaSet, seed: PeerView, views: dict[str, PeerView]) -> str:
    """Return the most recent member that has writes which `seed` lacks, or ""."""
    term, index = seed.log_position
    for host, view in sorted(views.items(), key=lambda pair: pair[1].log_position, reverse=True):
        if view.lineage > seed.lineage:
            return host
        # The force that ended an earlier lineage has already decided against its later writes.
        if view.lineage in (seed.lineage, NO_LINEAGE) and view.log_position > seed.log_position:
            command = {"_replSetWritesAfter": index, "term": term}
            try:
                reply = await replica_set.transport.peers.request(host, command, _REQUEST_SECONDS)
            except MongoError:  # it may have such writes
                return host
            if reply["found"]:
                return host
    return ""


async def has_writes_after(engine: Engine, term: int, index: int) -> bool:
    """Return False only if the log contains a position, and no write after it."""
    journal, end = engine.journal, engine.journal.end.index
    if not journal.first_index <= index <= end:
        return True
    unpin = engine.log_reader.pin(index - 1)
    try:
        if list(map(entry_term, await journal.read(index - 1, 1, end))) != [term]:
            return True
        while index < end:
            lines = await journal.read(index, _READ_ENTRIES, end, _READ_BYTES)
            if not lines or not all(is_noop(line) or is_membership(line) for line in lines):
                return True
            index += len(lines)
    finally:
        unpin()
    return False


def refusal(host: str, view: PeerView) -> MongoError:
    remedy = "Reconfigure the set on that member, and keep it in the configuration"
    if view.is_witness:
        remedy = "Keep that arbiter in the configuration until it has handed them over"
    return MongoError(
        Code.NEW_REPLICA_SET_CONFIGURATION_INCOMPATIBLE,
        f"{host} has writes that the forced configuration would discard. {remedy}. To discard "
        "them deliberately, stop it first",
    )
