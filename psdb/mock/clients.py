"""PyMongo's clients, with the life cycle of mongomock's: they need no `close`, and survive it.

PyMongo has no public way to do without a client's thread, so this module overrides a few of its
private methods. PSDB's requirements bound its version.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncGenerator, Callable
from contextvars import Context
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from psdb import driver
from psdb.mock import upkeep
from psdb.mock.arguments import Address, Arguments, Hosts
from psdb.mock.store import ServerStore

__all__ = ["INITIALIZERS", "AsyncMongoClient", "MongoClient", "attach"]

if TYPE_CHECKING:
    _Base = Any
else:
    _Base = object

INITIALIZERS: Final[dict[type, Callable[..., None]]] = {
    found: vars(found)["__init__"] for found in driver.client_classes()
}
"""The `__init__` of each of PyMongo's client classes, which a patch replaces."""
_TEND_SECONDS: Final = 1.0


class _NoExecutor:
    """Stands in for the thread or the task that kills a client's cursors."""

    def open(self) -> None: ...
    def wake(self) -> None: ...


class _Mock(_Base):  # type: ignore[misc]
    """What the synchronous and the asynchronous client have in common."""

    _store: ServerStore
    _named: Address

    @property
    def host(self) -> str:
        return self._named[0]

    @property
    def port(self) -> int | None:
        return self._named[1]

    def __eq__(self, other: object) -> bool:
        """As in mongomock, clients are equal if they were given the same address."""
        return self._named == other._named if isinstance(other, _Mock) else NotImplemented

    def __hash__(self) -> int:
        return hash(self._named)

    def _init_background(self, *arguments: Any) -> None:
        super()._init_background(*arguments)
        self._kill_cursors_executor = _NoExecutor()

    def __del__(self) -> None:
        """Do not warn about a client that is still open."""


class _Sync(_Mock):
    @property
    def address(self) -> Address:
        """The address that the client was given."""
        return self._named

    def close(self) -> None:
        """Do nothing. The connections close when they are idle."""

    def _init_background(self, *arguments: Any) -> None:
        super()._init_background(*arguments)
        weakref.finalize(self, upkeep.submit, self._topology.close).atexit = False

    def _get_topology(self) -> Any:
        upkeep.note_use(self)
        return super()._get_topology()


class _Async(_Mock):
    """A suite may use one client in a new event loop for each test. Each loop gets connections."""

    _keeper: _Keeper | None = None

    @property
    async def address(self) -> Address:
        """The address that the client was given."""
        return self._named

    async def close(self) -> None:
        """Close the idle connections, for a loop that will be closed without a shutdown."""
        if self._is_kept():
            for server in self._topology._servers.values():
                await server.pool.reset_without_pause()

    aclose = close

    def _is_kept(self) -> bool:
        return self._keeper is not None and self._keeper.loop is asyncio.get_running_loop()

    async def _get_topology(self) -> Any:
        if not self._is_kept():
            self._loop, self._opened = None, False
            self._init_background()
            self._keeper = _Keeper(self)
            await self._keeper.start()
        return await super()._get_topology()


class _Keeper:
    """Tends a client's connections in one loop, and closes them with the client or the loop.

    It has no lasting task, because tests wait for all tasks, or close a loop without canceling
    them. It uses a timer, and a generator, which a loop closes when it shuts down.

    Attributes:
        loop: The loop, until the connections have been closed.
    """

    def __init__(self, client: Any) -> None:
        self.loop: asyncio.AbstractEventLoop | None = asyncio.get_running_loop()
        self._client = weakref.ref(client)
        self._topology = client._topology
        self._lifetime = self._until_closed()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await anext(self._lifetime)
        self._schedule()

    async def _until_closed(self) -> AsyncGenerator[None]:
        try:
            yield
        finally:
            self.loop = None
            await self._topology.close()

    def _schedule(self) -> None:
        # The current context may hold the deadline of a `pymongo.timeout`.
        asyncio.get_running_loop().call_later(_TEND_SECONDS, self._wake, context=Context())

    def _wake(self) -> None:
        if self.loop is not None:
            self._schedule()
            if self._task is None or self._task.done():
                self._task = self.loop.create_task(self._tend())

    async def _tend(self) -> None:
        if (client := self._client()) is not None and client._keeper is self:
            await client._process_periodic_tasks()
        else:
            await self._lifetime.aclose()


def _pymongo_class(cls: type) -> type:
    return next(found for found in INITIALIZERS if issubclass(cls, found))


@cache
def _with_life_cycle(cls: type) -> type:
    """Return a class like `cls`, whose methods reach the overrides here before PyMongo's."""
    base = _pymongo_class(cls)
    if cls is not base:  # an application's subclass, which may extend `close`
        return driver.subclass(cls.__name__, cls.__module__, cls, _with_life_cycle(base))
    mixin = _Sync if base.__name__ == "MongoClient" else _Async
    return driver.subclass(base.__name__, "psdb.mock", _OfNewDeployment, mixin, base)


def attach(client: Any, given: Arguments, address: Address, store: ServerStore) -> None:
    """Initialize a new client of any of PyMongo's classes as one of a deployment."""
    cls: type = type(client)
    if not isinstance(client, _Mock):
        client.__class__ = _with_life_cycle(cls)
    client._store, client._named = store, address
    INITIALIZERS[_pymongo_class(cls)](client, **given.for_port(store.port))


class _OfNewDeployment(_Base):  # type: ignore[misc]
    """A client of a new, empty deployment, or of the one that `_store` stands for."""

    def __init__(
        self,
        host: Hosts | None = None,
        port: int | None = None,
        document_class: type | None = None,
        tz_aware: bool | None = None,
        connect: bool | None = None,
        _store: ServerStore | None = None,
        read_preference: Any = None,
        **options: Any,
    ) -> None:
        options |= {"document_class": document_class, "tz_aware": tz_aware, "connect": connect}
        if read_preference is not None:
            options["read_preference"] = read_preference
        given = Arguments.parse(host, port, options)
        attach(self, given, given.addresses[0], _store or ServerStore())


if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient  # noqa: TC004 -- defined below
else:
    for _base in INITIALIZERS:
        globals()[_base.__name__] = _with_life_cycle(_base)
