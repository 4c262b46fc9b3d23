"""`patch`: makes the clients that an application creates reach temporary deployments.

It replaces `__init__` of PyMongo's classes instead of their names, which also covers Motor,
subclasses, and modules that have already imported a class.
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partialmethod, wraps
from typing import Any, Final, Literal, cast, get_args
from unittest import mock

from pymongo.errors import ServerSelectionTimeoutError

from psdb import driver
from psdb.mock.arguments import Address, Arguments, Hosts, addresses_in
from psdb.mock.clients import INITIALIZERS, attach
from psdb.mock.store import ServerStore

type OnNew = Literal["create", "error", "pymongo", "timeout"]
type Server = str | tuple[str, int]
_POSITIONAL: Final = ("document_class", "tz_aware", "connect", "type_registry")
"""The parameters of PyMongo's clients after the host and the port."""
_STARTED: Final[list[Any]] = mock._patch._active_patches  # type: ignore[attr-defined]  # noqa: SLF001
"""The patches that `mock.patch.stopall` stops, which include mongomock's."""

_lock = threading.Lock()
_applied: list[Patch] = []
"""The patches in effect, oldest first. Threads and tasks may end them in any order."""
_replacements = ExitStack()


def _initialize(
    client: Any,
    original: Callable[..., None],
    /,
    host: Hosts | None = None,
    port: int | None = None,
    *more: Any,
    **options: Any,
) -> None:
    """Stand in for `__init__`. A client is real only if every patch lets it through."""
    if not isinstance(client, driver.Own):
        given = Arguments.parse(host, port, dict(zip(_POSITIONAL, more, strict=False)) | options)
        for applied in _applied[::-1]:
            if found := applied._deployment(given.addresses):  # noqa: SLF001
                attach(client, given, *found)
                return
    original(client, host, port, *more, **options)


class Patch:
    """A decorator of a function or a class, a context manager, or an object to start and stop."""

    def __init__(self, servers: list[Address], on_new: OnNew) -> None:
        self._on_new = on_new
        self._stores = {address: ServerStore() for address in servers}

    def _deployment(self, addresses: list[Address]) -> tuple[Address, ServerStore] | None:
        """Return the deployment of any of a client's addresses, or None for a real client."""
        with _lock:
            address = next((one for one in addresses if one in self._stores), addresses[0])
            if address in self._stores or self._on_new == "create":
                return address, self._stores.setdefault(address, ServerStore())
        name, *known = (f"{host}:{port}" for host, port in (address, *self._stores))
        if self._on_new == "timeout":
            raise ServerSelectionTimeoutError(f"{name}: [Errno 111] Connection refused")
        if self._on_new == "error":
            raise ValueError(f"MongoDB server {name} does not exist; the patch has {known}")
        return None

    def __enter__(self) -> type:
        with _lock:
            if not _applied:
                for cls, original in INITIALIZERS.items():
                    new = partialmethod(_initialize, original)
                    _replacements.enter_context(mock.patch.object(cls, "__init__", new))
            _applied.append(self)
        return next(iter(INITIALIZERS))

    def __exit__(self, *_exception: object) -> None:
        with _lock:
            del _applied[-1 - _applied[::-1].index(self)]
            if not _applied:
                _replacements.close()

    def start(self) -> type:
        """Apply the patch, and return PyMongo's client class."""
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

    A client that is created while the patch applies never contacts the address that it names.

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
