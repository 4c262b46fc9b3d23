"""A stable reference to a member's storage engine, which installing a Raft snapshot replaces."""

from __future__ import annotations

from collections.abc import Callable

from psdb_store.engine import Engine
from psdb_store.options import StoreOptions
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class Storage:
    """A stable reference to the storage engine, which a snapshot install replaces.

    Components keep this object and read `engine` when they need it. An engine that is held across
    an `await` may no longer be the current one.

    Attributes:
        dbpath: The data directory.
        options: The engine's settings; they take effect in `open`.
        engine: The current engine; set by `open`.
        on_engine: Called with each engine as it becomes the current one.

    """

    engine: Engine

    def __init__(self, dbpath: str) -> None:
        self.dbpath = dbpath
        self.options = StoreOptions()
        self.on_engine: list[Callable[[Engine], None]] = []

    async def open(self, world: World, clock: HybridClock) -> None:
        """Open the engine, recovering it from its files."""
        self.install(await Engine.open(world, self.dbpath, clock=clock, options=self.options))

    def install(self, engine: Engine) -> None:
        """Make `engine` the current engine."""
        self.engine = engine
        for notify in self.on_engine:
            notify(engine)
