"""PyMongo's clients, with the life cycle of mongomock's: they need no `close`, and survive it.

PyMongo has no public way to do without a client's thread, so this module overrides a few of its
private methods. PSDB's requirements bound its version.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, cast

from psdb import driver
from psdb.mock import bindings, logs, recent, sockets
from psdb.mock.arguments import Address, Arguments, Hosts
from psdb.mock.handles import ClientHandles, Namespace
from psdb.mock.loops import InEachLoop, LoopState
from psdb.mock.store import ServerStore
from psdb.testserver.mock_host import TICKET

__all__ = ["INITIALIZERS", "AsyncMongoClient", "MongoClient", "attach", "pymongo_class"]

if TYPE_CHECKING:
    _Base = Any
else:
    _Base = object

INITIALIZERS: Final[dict[type, Callable[..., None]]] = {
    found: vars(found)["__init__"] for found in driver.client_classes()
}
"""The `__init__` of each of PyMongo's client classes, which a patch replaces."""

bindings.install()
logs.install()
sockets.install()


class _NoExecutor:
    """Stands in for the thread or the task that kills a client's cursors."""

    def open(self) -> None: ...
    def wake(self) -> None: ...


class _Mock(ClientHandles):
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
        settings = self._topology_settings
        settings._topology_id = logs.MockId(settings._topology_id)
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
        """Do nothing. The connections close with the client, or when others have been used."""

    def _init_background(self, *arguments: Any) -> None:
        super()._init_background(*arguments)
        # A finalizer may interrupt any code, but none that holds a lock of a collected client.
        weakref.finalize(self, self._topology.close).atexit = False

    def _get_topology(self) -> Any:
        recent.note_use(self)
        if self._kill_cursors_queue:
            self._process_kill_cursors()
        return super()._get_topology()

    def _release_connections(self) -> None:
        self._process_periodic_tasks()
        for server in list(self._topology._servers.values()):
            if server.pool.conns:
                server.pool.reset_without_pause()


class _Async(_Mock):
    """A suite may use one client in many event loops, one after another or in several threads."""

    _states: dict[asyncio.AbstractEventLoop, LoopState]
    _kill_cursors_queue = InEachLoop()
    _lock = InEachLoop()
    _loop = InEachLoop()
    _opened = InEachLoop()
    _topology = InEachLoop()

    @property
    async def address(self) -> Address:
        """The address that the client was given."""
        return self._named

    async def close(self) -> None:
        """Close the idle connections, for a loop that will be closed without a shutdown."""
        if state := self._states.get(asyncio.get_running_loop()):
            await state.close_idle_connections()

    aclose = close

    async def _get_topology(self) -> Any:
        recent.note_use(self)
        loop = asyncio.get_running_loop()
        if loop not in self._states:
            self._release_connections()
            state = self._states[loop] = LoopState(self)
            self._kill_cursors_queue, self._lock, self._loop = [], asyncio.Lock(), loop
            self._init_background()
            await state.start()
        self._states[loop].was_used = True
        return await super()._get_topology()

    def _close_cursor_soon(self, cursor_id: int, address: Any, conn_mgr: Any = None) -> None:
        """A cursor can be collected in any thread, but its connection belongs to one loop."""
        if conn_mgr is None or conn_mgr.conn is None:
            super()._close_cursor_soon(cursor_id, address, conn_mgr)
            return
        for state in list(self._states.values()):
            if conn_mgr.conn.pool_ref() in state.pools():
                state.values["_kill_cursors_queue"].append((address, cursor_id, conn_mgr))

    def _release_connections(self) -> None:
        """Forget the loops that were closed without a shutdown. The others tend their own."""
        for loop in list(self._states):
            if loop.is_closed():
                self._states.pop(loop, None)


def pymongo_class(cls: type) -> type:
    return next(found for found in INITIALIZERS if issubclass(cls, found))


def _with_life_cycle(cls: type) -> type:
    """Return a class like `cls`, whose methods reach the overrides here before PyMongo's."""
    if cls in _CLASSES:
        return _CLASSES[cls]
    # The class of an application or a patch keeps the result, so that both can be collected.
    if "_mock_class" not in vars(cls):
        bases = cls, _CLASSES[pymongo_class(cls)]
        cls._mock_class = driver.subclass(cls.__name__, cls.__module__, *bases)  # type: ignore[attr-defined]
    return cast("type", vars(cls)["_mock_class"])


def attach(client: Any, cls: type, given: Arguments, address: Address, store: ServerStore) -> None:
    """Initialize a new client of any of PyMongo's classes as a `cls` of a deployment."""
    port, ticket = store.address()
    if not isinstance(client, _Mock):
        client.__class__ = _with_life_cycle(cls)
    vars(client).update(_store=store, _named=address, _namespace=Namespace(), _states={})
    INITIALIZERS[pymongo_class(cls)](client, **given.for_port(port))
    client._options.pool_options._PoolOptions__metadata[TICKET] = list(ticket)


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
        attach(self, type(self), given, given.addresses[0], _store or ServerStore())


_CLASSES: Final = {
    base: driver.subclass(base.__name__, "psdb.mock", _OfNewDeployment, mixin, base)
    for base, mixin in zip(INITIALIZERS, (_Sync, _Async), strict=True)
}

if TYPE_CHECKING:
    from pymongo import AsyncMongoClient, MongoClient
else:
    MongoClient, AsyncMongoClient = _CLASSES.values()
