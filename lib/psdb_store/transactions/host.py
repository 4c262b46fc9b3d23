"""The interface through which transactions read, write and create collections."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Protocol

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_store.log.log_writer import LogWriter
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.state_machine import StateMachine
from psdb_store.write_unit import WriteUnit
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class TransactionHost(Protocol):
    """The part of `Engine` that transactions use. `Engine` documents each member."""

    world: World
    clock: HybridClock
    state: StateMachine
    writer: LogWriter
    catalog_lock: asyncio.Lock

    @property
    def log_end(self) -> int: ...

    def view(self, time: Timestamp | None) -> ReadView: ...

    def unit(self, by: str) -> WriteUnit: ...

    def collection(self, db: str, name: str) -> Collection | None: ...

    async def create_collection(
        self, db: str, name: str, options: Document, uuid: bytes
    ) -> Collection: ...

    def create_index(self, c: Collection, spec: Document) -> Awaitable[object]: ...

    def drop_collection(self, c: Collection) -> Awaitable[object]: ...
