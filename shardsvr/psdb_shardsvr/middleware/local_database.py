"""The `local` database of a replica set member, which is durable but not replicated.

Its collections live in a second storage engine, in the subdirectory `local`, which the first
write creates. Reads find them through `Storage.collection`. A command that changes them runs on a
view of the member whose components are wired to that engine, in any replica set state.

A collection of `local` that is in the replicated engine (written by version 0.1.0, or by a
standalone server that later joined a set) stays there, on every member, until it is dropped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import LOCAL
from psdb_server.auth.targets import targets_of
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.node import Node
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication.oplog.local_collections import VIRTUAL, check_write
from psdb_store.files import departure
from psdb_store.log.hard_state import LOCAL_LOG_END
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

_LOG_BYTES: Final = 1024 * 1024
"""Log that is kept after a checkpoint. Nothing reads it."""


def uses_engine(command: Command) -> bool:
    """Return whether a command must run on the engine that holds its collection."""
    return command.writes_locally or command.uses_files


class LocalDatabase:
    """Opens the unreplicated engine, and runs commands on it.

    Args:
        view_on: Returns a view of the member that works on another storage.
    """

    def __init__(self, world: World, storage: Storage, view_on: Callable[[Storage], Node]) -> None:
        self._world = world
        self._storage = storage
        self._view_on = view_on
        self._view: Node | None = None
        self._is_started = False
        self._opening = asyncio.Lock()
        self._path = f"{storage.dbpath}/{LOCAL}"

    async def start(self) -> None:
        """Begin to divert commands, and recover the engine if anything was ever written to it."""
        self._is_started = True
        if self._world.disk.exists(self._path):
            await self._open()

    async def close(self) -> None:
        async with self._opening:
            if self._storage.unreplicated is not None:
                await self._storage.unreplicated.engine.close()
                if self._storage.engine.writer.failure is None:
                    await self._record(self._storage.unreplicated)

    async def _record(self, storage: Storage) -> None:
        """Note in the member's file how far this engine's log reaches, so that a loss is seen."""
        try:
            await self._storage.engine.member.record(storage.engine.commit_index, LOCAL_LOG_END)
        except OSError as error:
            self._storage.engine.fail_disk(error, "the member's file")

    async def _open(self) -> Node:
        async with self._opening:
            if self._view is None:
                storage = Storage(self._path, is_unreplicated=True)
                storage.options = replace(
                    self._storage.options,
                    alone=True,
                    oplog_bytes=_LOG_BYTES,
                    oplog_retention_ms=0,
                    history_ms=0,
                    gc_freeze=False,
                    on_loading=None,
                )
                # It has its own clock, so that its writes do not advance the cluster time.
                await storage.open(self._world, HybridClock(self._world.clock))
                self._storage.unreplicated = storage
                self._view = self._view_on(storage)
                await self._record(storage)
            return self._view

    def takes(self, request: Request) -> bool:
        """Return whether a command runs on the unreplicated engine.

        Raises IllegalOperation (20) if it changes a collection that replication keeps, or both
        replicated and unreplicated collections.
        """
        if request.db not in (LOCAL, "admin") or not self._is_started:
            return False
        if not uses_engine(request.command):
            return False
        namespaces = [(db, name) for db, name, _ in targets_of(request) if name]
        if request.command.writes and self._storage.engine.state.memberships:
            for db, name in namespaces:
                check_write(db, name, request.command.name)
        unreplicated = {self._is_unreplicated(db, name) for db, name in namespaces}
        if len(unreplicated) < 2:
            return True in unreplicated
        if request.command.name == "renameCollection":
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Cannot rename collections across a replicated and an unreplicated database",
            )
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"{request.command.name} cannot change both replicated and unreplicated collections",
        )

    def _is_unreplicated(self, db: str, name: str) -> bool:
        if db != LOCAL or name in VIRTUAL:
            return False
        storage = self._storage
        return storage.holder(db, name) is not storage or storage.collection(db, name) is None

    def diverted(self, under_fsync_lock: Callable[[Run], Run]) -> Callable[[Run], Run]:
        """Return the middleware that sends the commands which `takes` selects to this engine."""

        async def run_here(request: Request) -> Reply:
            view, handler = await self._open(), request.command.run
            storage = self._storage.unreplicated
            assert handler is not None
            assert storage is not None
            undone = storage.engine.state.undone
            try:
                reply: Reply = await handler(replace(request, node=view))
            except MongoError:
                await storage.engine.committed(storage.engine.log_end)
                raise
            await storage.engine.committed(storage.engine.log_end)
            storage.engine.check_nothing_undone(undone)
            return reply

        locked = under_fsync_lock(run_here)

        def wrap(run: Run) -> Run:
            async def drop_all(request: Request) -> Reply:
                """Drop `local` on a standalone, which thereby leaves its replica set."""
                if self._view is not None:
                    await run_here(request)
                self._storage.install(await departure.forget_set(self._storage.engine))
                reply: Reply = await run(request)
                return reply

            def divert(request: Request) -> Coroutine[Any, Any, Reply]:
                if request.db == LOCAL and request.command.name == "dropDatabase":
                    if self._storage.engine.state.memberships:
                        return under_fsync_lock(drop_all)(request)
                if not self.takes(request):
                    return run(request)
                return locked(request) if request.command.writes else run_here(request)

            return divert

        return wrap
