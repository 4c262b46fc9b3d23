"""The `AsyncMongoClient` that `psdb.open_async` returns."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Generator
from typing import Any

from pymongo import timeout

from psdb.driver import AsyncMongoClient
from psdb.embedded import holding
from psdb.embedded.client import CLOSE_SECONDS
from psdb.embedded.lease import Lease


class AsyncEmbeddedClient(AsyncMongoClient[dict[str, Any]]):
    """The asynchronous counterpart of `psdb.embedded.client.EmbeddedClient`."""

    def __init__(self, lease: Lease, options: dict[str, Any]) -> None:
        self.psdb_uri, self.psdb_path = lease.uri, lease.directory
        self._release = holding.LEASES.hold(lease, self)
        try:
            super().__init__(lease.uri, **options)
        except BaseException:
            self._release()
            raise

    async def close(self) -> None:
        """Close the client. If it is the directory's last one, wait until the server has exited."""
        try:
            with timeout(CLOSE_SECONDS):
                await super().close()
        finally:
            await asyncio.to_thread(self._release)

    aclose = close


async def _open(acquire: Callable[[], Lease], options: dict[str, Any]) -> AsyncEmbeddedClient:
    # After a cancellation the thread's result is discarded, which closes the lease's socket.
    return AsyncEmbeddedClient(await asyncio.to_thread(acquire), options)


class PendingClient(Coroutine[Any, Any, AsyncEmbeddedClient]):
    """A coroutine that opens a client, and is also an asynchronous context manager for it."""

    def __init__(self, acquire: Callable[[], Lease], options: dict[str, Any]) -> None:
        self._opening = _open(acquire, options)

    def __await__(self) -> Generator[Any, None, AsyncEmbeddedClient]:
        return self._opening.__await__()

    def send(self, value: Any) -> Any:
        return self._opening.send(value)

    def throw(self, *error: Any) -> Any:
        return self._opening.throw(*error)

    def close(self) -> None:
        self._opening.close()

    async def __aenter__(self) -> AsyncEmbeddedClient:
        self._client = await self._opening
        return self._client

    async def __aexit__(self, *error: object) -> None:
        await self._client.close()
