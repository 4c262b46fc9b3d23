"""`patch`: makes the clients that an application creates reach temporary deployments.

It replaces `__init__` of PyMongo's classes, which covers Motor, subclasses, and modules that have
already imported a class. That ends with the patch, but a module that is imported meanwhile keeps
its names. The patch therefore also replaces the names by stand-ins, which remain mocks.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import inspect
import threading
from collections.abc import Callable, Sequence
from functools import cached_property, partialmethod, wraps
from typing import Any, Final, Literal, cast, get_args
from unittest import mock

from pymongo.errors import ServerSelectionTimeoutError

from psdb import driver
from psdb.mock import stand_ins
from psdb.mock.arguments import Address, Arguments, Hosts, addresses_in
from psdb.mock.clients import INITIALIZERS, attach
from psdb.mock.store import ServerStore

type OnNew = Literal["create", "error", "pymongo", "timeout"]
type Server = str | tuple[str, int]
_POSITIONAL: Final = ("document_class", "tz_aware", "connect", "type_registry")
"""The parameters of PyMongo's clients after the host and the port."""
_STARTED: Final[list[Any]] = mock._patch._active_patches  # type: ignore[attr-defined]
"""The patches that `mock.patch.stopall` stops, which include mongomock's."""

_lock = threading.Lock()
_applied: list[Patch] = []
"""The patches in effect, oldest first. Threads and tasks may end them in any order."""
_originals: dict[tuple[object, str], object] = {}
"""What the patches have replaced, by its holder and name."""


def _initialize(
    client: Any,
    base: type,
    origin: Patch | None,
    /,
    host: Hosts | None = None,
    port: int | None = None,
    *more: Any,
    **options: Any,
) -> None:
    """Stand in for `__init__`. A client is real only if every patch lets it through.

    `origin` is the patch that created the client's class, which may have ended.
    """
    if not isinstance(client, driver.Own):
        given = Arguments.parse(host, port, dict(zip(_POSITIONAL, more, strict=False)) | options)
        for applied in _deciding(origin, given.addresses):
            if found := applied._deployment(given.addresses):
                is_plain = stand_ins.original(type(client)) is base
                attach(client, applied._classes[base] if is_plain else type(client), given, *found)
                return
    INITIALIZERS[base](client, host, port, *more, **options)


def _deciding(origin: Patch | None, addresses: list[Address]) -> list[Patch]:
    """Return the patches to ask, in order. One that has ended yields to those in effect."""
    patches = _applied[::-1]
    if origin is None or origin in patches:
        return patches
    if origin._serves(addresses) and not any(one._serves(addresses) for one in patches):
        return [origin]
    return [*patches, origin]


def _install() -> None:
    """Make the classes and their names those of the newest patch, or else the original ones."""
    if not _applied:
        while _originals:
            (holder, name), value = _originals.popitem()
            setattr(holder, name, value)
        return
    initializers = {
        (base, "__init__"): partialmethod(_initialize, base, None) for base in INITIALIZERS
    }
    for (holder, name), value in (initializers | stand_ins.names(_applied[-1]._classes)).items():
        _originals.setdefault((holder, name), vars(holder)[name])
        setattr(holder, name, value)


class Patch:
    """A decorator of a function or a class, a context manager, or an object to start and stop."""

    def __init__(self, servers: list[Address], on_new: OnNew) -> None:
        self._on_new = on_new
        self._stores = {address: ServerStore() for address in servers}

    @cached_property
    def _classes(self) -> dict[type, type]:
        """The stand-ins for the drivers' classes."""
        return stand_ins.create(lambda base: partialmethod(_initialize, base, self))

    def _serves(self, addresses: list[Address]) -> bool:
        return self._on_new == "create" or any(one in self._stores for one in addresses)

    def _deployment(self, addresses: list[Address]) -> tuple[Address, ServerStore] | None:
        """Return the deployment of any of a client's addresses, or None for a real client."""
        with _lock:
            address = next((one for one in addresses if one in self._stores), addresses[0])
            if self._serves(addresses):
                return address, self._stores.setdefault(address, ServerStore())
        name, *known = (f"{host}:{port}" for host, port in (address, *self._stores))
        if self._on_new == "timeout":
            raise ServerSelectionTimeoutError(f"{name}: [Errno 111] Connection refused")
        if self._on_new == "error":
            raise ValueError(f"MongoDB server {name} does not exist; the patch has {known}")
        return None

    def __enter__(self) -> type:
        classes = self._classes  # this may import Motor, which must get the original names
        with _lock:
            _applied.append(self)
            _install()
        return classes[next(iter(INITIALIZERS))]

    def __exit__(self, *_exception: object) -> None:
        with _lock:
            del _applied[-1 - _applied[::-1].index(self)]
            _install()

    def start(self) -> type:
        """Apply the patch, and return its `MongoClient`."""
        _STARTED.append(self)
        return self.__enter__()

    def stop(self) -> None:
        """Undo one `start`, if there has been any."""
        if self in _STARTED:
            _STARTED.remove(self)
            self.__exit__()

    def __call__[Decorated: Callable[..., Any]](self, decorated: Decorated) -> Decorated:
        if not isinstance(decorated, type):
            return cast("Decorated", self._around(decorated))
        for name in dir(decorated):
            if name.startswith(mock.patch.TEST_PREFIX) and callable(getattr(decorated, name)):
                setattr(decorated, name, self._around(getattr(decorated, name)))
        return decorated

    def _around(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **keywords: Any) -> Any:
            with self:
                return function(*arguments, **keywords)

        async def call_async(*arguments: Any, **keywords: Any) -> Any:
            with self:
                return await function(*arguments, **keywords)

        return wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)


def patch(servers: str | Sequence[Server] = "localhost", on_new: OnNew = "error") -> Patch:
    """Give each server one temporary deployment, which lasts as long as the patch and its clients.

    A client that is created while the patch applies never contacts the address that it names. Nor
    does a later one, if its class was imported while the patch applied.

    Args:
        servers: The servers that exist: `HOST[:PORT]`, connection strings, or `(host, port)`.
        on_new: What a client of another server does. "create" gives it a deployment, "error" raises
            ValueError, "timeout" raises ServerSelectionTimeoutError, and "pymongo" really connects.
    """
    if on_new not in (choices := get_args(OnNew.__value__)):
        raise ValueError(f"on_new must be one of {', '.join(choices)}, not {on_new!r}")
    addresses: list[Address] = []
    for server in [servers] if isinstance(servers, str) else servers:
        addresses += addresses_in(server) if isinstance(server, str) else addresses_in(*server)
    return Patch(addresses, on_new)
