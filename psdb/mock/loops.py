"""The state that an asynchronous client has in each event loop.

PyMongo binds a client's connections and locks to its first loop. A mock client has one set of them
for each loop, and `InEachLoop` selects the running loop's.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncGenerator
from contextvars import Context
from typing import Any, Final

_TEND_SECONDS: Final = 0.5


class InEachLoop:
    """An attribute of a client. In a loop that has not used the client, it is the initial value."""

    def __set_name__(self, _owner: type, name: str) -> None:
        self._name = name

    def __get__(self, client: Any, _owner: type | None = None) -> Any:
        if client is None:
            return self
        try:
            return self._values(client)[self._name]
        except KeyError:
            raise AttributeError(self._name) from None

    def __set__(self, client: Any, value: Any) -> None:
        self._values(client)[self._name] = value

    @staticmethod
    def _values(client: Any) -> dict[str, Any]:
        state: LoopState | None = vars(client).get("_states", {}).get(asyncio._get_running_loop())
        return vars(client) if state is None else state.values


class LoopState:
    """Tends a client's connections in one loop, and closes them with the client or the loop.

    It has no lasting task, because tests wait for all tasks, or close a loop without canceling
    them. It uses a timer, and a generator, which a loop closes when it shuts down.

    Attributes:
        values: The client's attributes in this loop.
        was_used: Whether the client has begun an operation since it was last tended.
    """

    def __init__(self, client: Any) -> None:
        self.values: dict[str, Any] = {}
        self.was_used = True
        self._loop = asyncio.get_running_loop()
        self._client = weakref.ref(client)
        self._lifetime = self._until_closed()
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def start(self) -> None:
        await anext(self._lifetime)
        self._schedule()

    def pools(self) -> list[Any]:
        topology = self.values.get("_topology")
        return [server.pool for server in list(topology._servers.values())] if topology else []

    async def close_idle_connections(self) -> None:
        for pool in self.pools():
            if pool.conns:
                await pool.reset_without_pause()

    async def _until_closed(self) -> AsyncGenerator[None]:
        try:
            yield
        finally:
            if self._timer is not None:
                self._timer.cancel()
            if (client := self._client()) is not None:
                client._states.pop(self._loop, None)
            await self.values["_topology"].close()

    def _schedule(self) -> None:
        # The current context may hold the deadline of a `pymongo.timeout`.
        self._timer = self._loop.call_later(_TEND_SECONDS, self._wake, context=Context())

    def _wake(self) -> None:
        self._schedule()
        client = self._client()
        has_work = client is None or self.values["_kill_cursors_queue"] or self._is_idle()
        self.was_used = False
        if has_work and (self._task is None or self._task.done()):
            self._task = self._loop.create_task(self._tend())

    def _is_idle(self) -> bool:
        return not self.was_used and any(pool.conns for pool in self.pools())

    async def _tend(self) -> None:
        if (client := self._client()) is None:
            await self._lifetime.aclose()
        elif self.values["_kill_cursors_queue"]:
            await client._process_periodic_tasks()
        else:
            await self.close_idle_connections()
