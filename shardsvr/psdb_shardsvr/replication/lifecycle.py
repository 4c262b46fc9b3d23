"""Startup and shutdown of replication, which involve the protocols built on `ReplicaSet`."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_shardsvr.replication import identity, membership, stepdown
from psdb_shardsvr.replication.replica_set import ReplicaSet

_HANDOVER_SECONDS: Final = 5.0


async def start(replica_set: ReplicaSet) -> None:
    """Resume the role that the log gives this member, and start the heartbeats."""
    replica_set.heartbeats.on_reply = partial(membership.on_heartbeat, replica_set)
    await replica_set.start(partial(identity.check, replica_set))


async def stop(replica_set: ReplicaSet) -> None:
    """Hand leadership over if possible, then stop taking part in the set."""
    await stepdown.before_stop(replica_set, _HANDOVER_SECONDS)
    await replica_set.stop()
