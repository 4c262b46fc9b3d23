"""Initiation of a restored replica set, whose configuration `psdb restore` has left in a file.

The restored member initiates the set once the other members, which start empty, respond. The
ordinary checks of `replSetInitiate` apply, so it never takes over a member of the original set.

An operator or a script may initiate the set as well. That command replaces the stored configuration
if it comes first, and otherwise succeeds once if the set is already as it requests.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.replication import membership
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_store.files import restored_set

_POLL_SECONDS: Final = 0.2


def start(replica_set: ReplicaSet) -> None:
    """Begin to initiate the set with the stored configuration, if there is one."""
    disk, dbpath = replica_set.world.disk, replica_set.storage.dbpath
    if replica_set.driver is not None:
        restored_set.discard(disk, dbpath)
    elif (document := restored_set.read(disk, dbpath)) is not None:
        replica_set.tasks.keep(_initiate_when_ready(replica_set, document))


async def _initiate_when_ready(replica_set: ReplicaSet, document: Document) -> None:
    reported = ""
    while replica_set.driver is None:
        await asyncio.sleep(_POLL_SECONDS)
        try:
            if await _is_ready(replica_set, ReplSetConfig.parse(document)):
                await membership.initiate(replica_set, document)
        except MongoError as error:
            if error.code != Code.ALREADY_INITIALIZED and error.message != reported:
                reported = error.message
                replica_set.log.warning(
                    7200070, "The restored replica set is not initiated yet", error=reported
                )


async def _is_ready(replica_set: ReplicaSet, config: ReplSetConfig) -> bool:
    """Return whether to attempt the initiation, during which an operator's would have to wait."""
    if replica_set.driver is not None:
        return False
    # On another port, this is a copy for which the original's members must not be contacted.
    _, port = split_address(replica_set.server.host, may_be_unbound=True)
    if all(split_address(row.host)[1] != port for row in config.members):
        hosts = ", ".join(row.host for row in config.members)
        raise MongoError(
            Code.INVALID_REPLICA_SET_CONFIG,
            f"it was restored for {hosts}; start this member there, or run rs.initiate()",
        )
    for row in config.members:
        if not (await replica_set.heartbeats.send(row.host)).healthy:
            raise MongoError(Code.NODE_NOT_FOUND, f"{row.host} does not respond")
    return True


async def initiate(replica_set: ReplicaSet, document: Document | None) -> None:
    """Run `replSetInitiate`. Raises like `membership.initiate`."""
    disk, dbpath = replica_set.world.disk, replica_set.storage.dbpath
    is_restored = restored_set.read(disk, dbpath) is not None
    while is_restored and replica_set.change_in_progress and replica_set.driver is None:  # noqa: ASYNC110 -- it has no event
        await asyncio.sleep(_POLL_SECONDS)
    config = replica_set.config
    if not (is_restored and config and _includes(config.document(), document or {})):
        await membership.initiate(replica_set, document)
    restored_set.discard(disk, dbpath)


def _includes(actual: object, wanted: object) -> bool:
    """Return whether a part of a configuration has every value that was requested."""
    if isinstance(actual, dict) and isinstance(wanted, dict):
        names = wanted.keys() - {"version"}  # each new voter has raised it
        return all(_includes(actual.get(name), wanted[name]) for name in names)
    if isinstance(actual, list) and isinstance(wanted, list):
        return len(actual) == len(wanted) and all(map(_includes, actual, wanted))
    return actual == wanted
