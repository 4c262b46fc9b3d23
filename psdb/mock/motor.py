"""mongomock-motor's interface, with Motor's own classes. Motor must be installed.

from psdb.mock.motor import AsyncMongoMockClient
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Generator, Mapping
from concurrent.futures import Future
from contextlib import nullcontext as enabled_gridfs_integration
from typing import Any

from motor.motor_asyncio import AsyncIOMotorClient
from motor.motor_asyncio import AsyncIOMotorCollection as AsyncMongoMockCollection
from motor.motor_asyncio import AsyncIOMotorCommandCursor as AsyncCommandCursor
from motor.motor_asyncio import AsyncIOMotorCursor as AsyncCursor
from motor.motor_asyncio import AsyncIOMotorDatabase as AsyncMongoMockDatabase
from motor.motor_asyncio import AsyncIOMotorLatentCommandCursor as AsyncLatentCommandCursor

from psdb.mock import stand_ins
from psdb.mock.clients import MongoClient
from psdb.mock.store import ServerStore

__all__ = [
    "AsyncCommandCursor", "AsyncCursor", "AsyncLatentCommandCursor", "AsyncMongoMockClient",
    "AsyncMongoMockCollection", "AsyncMongoMockDatabase", "enabled_gridfs_integration",
]  # fmt: skip


class _Result(Future[Any]):
    """A finished operation, which any loop can await."""

    def __await__(self) -> Generator[Any, None, Any]:
        yield from ()
        return self.result(timeout=0)


class _NoLoop:
    """Runs an operation at once, for `asyncio.run(orders.insert_one(…))`.

    Motor starts an operation when it is called, which there precedes the creation of the loop.
    """

    def __init__(self) -> None:
        self._callbacks: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()

    def create_future(self) -> _Result:
        return _Result()

    def run_in_executor(self, _executor: object, work: Callable[[], object]) -> _Result:
        result = _Result()
        try:
            result.set_result(work())
        except Exception as error:  # noqa: BLE001 -- raised where the result is awaited
            result.set_exception(error)
        return result

    def call_soon(self, callback: Callable[..., object], *arguments: object) -> None:
        """Run callbacks in turn. Each batch of a cursor schedules the next, so they would nest."""
        self._callbacks.append((callback, arguments))
        if len(self._callbacks) == 1:
            while self._callbacks:
                callback, arguments = self._callbacks[0]
                try:
                    callback(*arguments)
                finally:
                    self._callbacks.popleft()

    call_soon_threadsafe = call_soon


class _AnyLoop(threading.local):
    """The loop that runs at the time of each call, if any. A GridFS bucket keeps this object."""

    def __init__(self, given: asyncio.AbstractEventLoop | None) -> None:
        self._given, self._no_loop = given, _NoLoop()

    def __getattr__(self, name: str) -> Any:
        if running := asyncio._get_running_loop():  # noqa: SLF001
            return getattr(running, name)
        if hasattr(self._no_loop, name):
            return getattr(self._no_loop, name)
        return getattr(self._given or asyncio.get_event_loop(), name)


class AsyncMongoMockClient(stand_ins.original(AsyncIOMotorClient)):  # type: ignore[misc]
    """A Motor client of a new, empty deployment. It works in any number of event loops.

    Args:
        mock_build_info: Its `version` selects the version of MongoDB.
        mock_mongo_client: A `psdb.mock.MongoClient`, whose deployment and options this one shares.
        mock_io_loop: The loop that `get_io_loop` stands for while none is running.
    """

    __delegate_class__ = MongoClient

    def __init__(
        self,
        *arguments: Any,
        mock_build_info: Mapping[str, Any] | None = None,
        mock_mongo_client: MongoClient[Any] | None = None,
        mock_io_loop: asyncio.AbstractEventLoop | None = None,
        **options: Any,
    ) -> None:
        if mock_build_info is not None:
            options.setdefault("_store", ServerStore(_version=mock_build_info.get("version")))
        super().__init__(*arguments, **options)
        if mock_mongo_client is not None:
            self.delegate = mock_mongo_client
        self._any_loop = _AnyLoop(mock_io_loop or self._io_loop)

    def close(self) -> None:
        """Do nothing. Motor's `close` is a read-only property, which a test could not patch."""

    @property
    def io_loop(self) -> Any:
        return asyncio._get_running_loop() or self._any_loop  # noqa: SLF001
