"""Seed data: the root user and documents that a container creates before its set is initiated.

Every container of a replica set runs the same initialization, so each member has data before
`replSetInitiate`. The initiating member's data becomes that of the set, and the other members
discard theirs when they join, as MongoDB's initial sync does. Only a data directory with the seed
marker is ever discarded; a member with any other data refuses to join.
"""

from __future__ import annotations

from psdb_store.engine import Engine
from psdb_store.files import manifest, seed_marker, snapshot


def is_discardable(engine: Engine) -> bool:
    """Return whether the engine holds only seed data."""
    marker = f"{engine.dbpath}/{seed_marker.NAME}"
    return not engine.state.memberships and engine.world.disk.exists(marker)


async def discard(engine: Engine) -> Engine:
    """Atomically replace the store with an empty one that has the same member id."""
    line = manifest.line_of(manifest.empty()).rstrip(b"\n")
    empty = await snapshot.IncomingSnapshot(engine, line).install()
    empty.world.disk.remove(f"{empty.dbpath}/{seed_marker.NAME}")
    empty.world.disk.fsync_dir(empty.dbpath)
    return empty
