"""A member's findings outside replication: its disk space, settings and long-held locks."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_server.diagnostics.findings import ERROR, Finding, Kind
from psdb_shardsvr.catalog.settings import WRITE_BLOCK, Settings, default_concern
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.sharding.critical_sections import CriticalSections
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_store.engine import Engine
from psdb_store.files import delayed_state
from psdb_world.ports import Clock, Disk

_DISK_SHARE: Final = 0.95
_UNLOCKS_MAX: Final = 10
_HELD_SECONDS: Final = 10.0
"""How long a transaction or a critical section may block writes before it is reported."""


def of_space(disk: Disk, engine: Engine, host: str) -> Iterator[Finding]:
    with suppress(OSError):  # the next write reports a failed disk
        used, total = disk.space(engine.dbpath)
        if total and used >= _DISK_SHARE * total and engine.writer.failure is None:
            cause = f"its disk is {used / total:.0%} full, with {total - used >> 20} MiB left"
            remedy = f"Free space on the volume of {engine.dbpath}, or enlarge it"
            yield Finding(Kind.FILLING_DISK, host, cause, remedy)
        for name in filter(str.isdecimal, disk.list(f"{engine.dbpath}/{delayed_state.KEPT}")):
            path = f"{engine.dbpath}/{delayed_state.KEPT}/{name}"
            cause = "it had to copy the current data despite its delay, and has set its own aside"
            remedy = (
                f"Read the earlier data with psdb shell --dbpath {shlex.quote(path)}, and delete "
                "that directory when it is no longer needed"
            )
            yield Finding(Kind.LOST_DELAY, host, cause, remedy)


def of_fsync_lock(lock: FsyncLock, role: ReplicationRole, host: str) -> Iterator[Finding]:
    if lock.locks:
        cause = f"fsyncLock blocks its {'writes' if role.is_primary else 'replication'}"
        remedy = "Unlock it once every copy is complete"
        command = "; ".join(["db.fsyncUnlock()"] * min(lock.locks, _UNLOCKS_MAX))
        yield Finding(Kind.FSYNC_LOCKED, host, cause, remedy, ERROR, command, host)


def of_settings(
    settings: Settings, role: ReplicationRole, identity: ShardIdentity, host: str
) -> Iterator[Finding]:
    """On a primary, report the cluster-wide settings that stop ordinary writes."""
    with suppress(MongoError):  # damaged files have their own finding
        for finding in _blocking_settings(settings, role, host):
            yield finding if identity.is_shard else finding.with_setting_command(host)


def _blocking_settings(settings: Settings, role: ReplicationRole, host: str) -> Iterator[Finding]:
    if settings.get(WRITE_BLOCK):
        cause = "setUserWriteBlockMode blocks writes"
        remedy = (
            "After a cutover by psdb sync, keep the block, and direct the clients to the "
            "destination. Otherwise lift it"
        )
        yield Finding(Kind.WRITES_BLOCKED, host, cause, remedy, ERROR)
    w = default_concern(settings, "defaultWriteConcern").get("w", "majority")
    if w != "majority" and (obstacle := role.write_concern_obstacle(w)):
        cause = f"the default write concern, w: {w}, cannot be met: {obstacle}"
        remedy = "Restore the members that it needs, or let later writes wait only for a majority"
        yield Finding(Kind.UNMET_WRITE_CONCERN, host, cause, remedy, ERROR)


def of_locks(
    engine: Engine, transactions: Transactions, sections: CriticalSections, clock: Clock, host: str
) -> Iterator[Finding]:
    """On a primary, report what has long blocked the writes to some documents or collections."""
    before = clock.monotonic() - _HELD_SECONDS
    idle = [one for one in transactions.idle() if one.work.steps and one.began < before]
    if oldest := min(idle, key=lambda one: one.began, default=None):
        client = f" from {oldest.connection.peer_name}" if oldest.connection else ""
        session = oldest.lsid.document["id"].as_uuid()
        cause = (
            f"a transaction{client}, in session {session}, has been open for "
            f"{clock.monotonic() - oldest.began:.0f} s, and blocks writes to its documents"
        )
        remedy = f"End it in its application, or wait for its limit of {oldest.lifetime_seconds} s"
        yield Finding(Kind.IDLE_TRANSACTION, host, cause, remedy)
    if any(one.known_since < before for one in engine.state.prepared):
        cause = "a prepared transaction has no decision, and blocks access to its documents"
        remedy = "Restore the primaries of the other shards, and the network paths to them"
        yield Finding(Kind.UNDECIDED_TRANSACTION, host, cause, remedy)
    held = sections.barriers | {one: ns for ns, one in sections.closed.items()}
    if names := [ns for one, ns in held.items() if one.seconds > _HELD_SECONDS]:
        cause = f"an unfinished migration or catalog change blocks {', '.join(names)}"
        remedy = "Restore the primaries of the other shards and the config servers; it then ends"
        yield Finding(Kind.CRITICAL_SECTION, host, cause, remedy)
