"""A stable reference to a member's storage engine, which installing a Raft snapshot replaces."""

from __future__ import annotations

from collections.abc import Callable

from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_store.engine import Engine
from psdb_store.options import StoreOptions
from psdb_store.records.collection import Collection
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class Storage:
    """A stable reference to the storage engine, which a snapshot install replaces.

    Components keep this object and read `engine` when they need it. An engine that is held across
    an `await` may no longer be the current one.

    Attributes:
        dbpath: The data directory.
        is_unreplicated: This is the `unreplicated` storage of another.
        fsync_lock: Keeps the directory unchanged, including its `unreplicated` storage.
        options: The engine's settings; they take effect in `open`.
        engine: The current engine; set by `open`.
        on_engine: Called with each engine as it becomes the current one.
        unreplicated: The storage of a replica set member's `local` database, once it is open.

    """

    engine: Engine

    def __init__(self, dbpath: str, *, is_unreplicated: bool = False) -> None:
        self.dbpath = dbpath
        self.is_unreplicated = is_unreplicated
        self.fsync_lock = FsyncLock()
        self.options = StoreOptions()
        self.on_engine: list[Callable[[Engine], None]] = []
        self.unreplicated: Storage | None = None

    async def open(self, world: World, clock: HybridClock) -> None:
        """Open the engine, recovering it from its files."""
        self.install(await Engine.open(world, self.dbpath, clock=clock, options=self.options))

    def install(self, engine: Engine) -> None:
        """Make `engine` the current engine."""
        self.engine = engine
        for notify in self.on_engine:
            notify(engine)

    def holder(self, db: str, name: str) -> Storage:
        """Return the storage that holds a collection, which is this one if it does not exist."""
        other = self.unreplicated
        if other is not None and other.engine.collection(db, name) is not None:
            return other
        return self

    def collection(self, db: str, name: str) -> Collection | None:
        """Return a replicated or unreplicated collection, or None."""
        return self.holder(db, name).engine.collection(db, name)

    def collections(self, db: str) -> list[Collection]:
        """Return the replicated and unreplicated collections of a database."""
        found = self.engine.collections(db)
        if self.unreplicated is None:
            return found
        shown = [c for c in found if self.holder(db, c.name) is self]
        return shown + self.unreplicated.engine.collections(db)
