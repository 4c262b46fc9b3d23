"""The sockets of mock clients, which a test's network guard does not affect.

Suites replace `socket.socket`, its `connect` or `getaddrinfo` to prove that they use no network,
and mongomock uses none. PyMongo has no option for the creation of a socket, so its two functions
for that are wrapped. They are unchanged for a real client, which a guard therefore still stops.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import _socket
import socket
from typing import Any, Final

from pymongo import pool_shared
from pymongo.pool_options import PoolOptions

from psdb.testserver.mock_host import TICKET

_COOPERATIVE: Final = ("eventlet.", "gevent.")
"""The libraries whose sockets must be used, since a blocking one would stop all green threads."""
_Original: Any = next(one for one in _socket.socket.__subclasses__() if one.__module__ == "socket")
"""`socket.socket`, even if this module is imported while a test has replaced it."""
_create: Final = pool_shared._create_connection
_create_async: Final = pool_shared._async_create_connection


class _Socket(_Original):  # type: ignore[misc]
    """Its methods are those of the built-in class, which cannot be patched."""

    connect = _socket.socket.connect
    recv_into = _socket.socket.recv_into
    send = _socket.socket.send
    sendall = _socket.socket.sendall


def _to_host(address: Any, options: PoolOptions) -> Any:
    """Return a mock client's connection, or None. Over loopback, it does not wait for the host."""
    if TICKET not in options.metadata or socket.socket.__module__.startswith(_COOPERATIVE):
        return None
    connection = _Socket(_socket.AF_INET, _socket.SOCK_STREAM)
    try:
        connection.setsockopt(_socket.IPPROTO_TCP, _socket.TCP_NODELAY, 1)
        connection.settimeout(options.connect_timeout)
        connection.connect(address)
    except BaseException:
        connection.close()
        raise
    return connection


def _connect(address: Any, options: PoolOptions) -> Any:
    return _to_host(address, options) or _create(address, options)


async def _connect_async(address: Any, options: PoolOptions) -> Any:
    return _to_host(address, options) or await _create_async(address, options)


def install() -> None:
    pool_shared._create_connection = _connect
    pool_shared._async_create_connection = _connect_async
