"""A blocking connection without the driver.

The driver is slow to import, and cannot log in with a cluster's key.
"""

from __future__ import annotations

import socket
import ssl
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.identifiers.addresses import PROBE_ADDRESS, split_address
from psdb_wire.frames import FrameReader, build_op_msg, parse

_READ_BYTES: Final = 65536


@contextmanager
def connect(
    address: str, timeout_seconds: float, tls: ssl.SSLContext | None
) -> Iterator[socket.socket]:
    """Open a connection, which a server on this machine does not log."""
    host, port = split_address(address)
    source = (PROBE_ADDRESS, 0) if host == "127.0.0.1" and sys.platform == "linux" else None
    with (
        socket.create_connection((host, port), timeout_seconds, source) as plain,
        plain if tls is None else tls.wrap_socket(plain, server_hostname=host) as connection,
    ):
        yield connection


def exchange(connection: socket.socket, message: bytes) -> bytes:
    """Send a message, and return the reply."""
    connection.sendall(message)
    reader = FrameReader()
    while data := connection.recv(_READ_BYTES):
        for reply in reader.feed(data):
            return reply
    raise OSError("the server closed the connection")


def run(connection: socket.socket, command: Document) -> Document:
    """Send a command with its `$db`, and return the reply, even if that is an error."""
    message = build_op_msg(1, 0, bson_codec.encode(command))
    return bson_codec.decode(parse(exchange(connection, message)).body)
