"""`psdb ping`: a health check that costs one socket and no driver."""

from __future__ import annotations

import contextlib
import socket
import ssl
import sys
from collections.abc import Callable
from functools import partial

from psdb.tools.connecting import context
from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_wire.frames import FrameReader, build_op_msg, parse


def ping(addresses: list[str], timeout_seconds: float, *, ready: bool = False) -> int:
    """Ask servers until one answers; return 0 when one does, 1 when none.

    With `ready` an answer is not enough: a client has to find data there.
    """
    try:
        secure = context()
    except OSError as error:
        sys.stderr.write(f"psdb ping: cannot use the certificates: {error}\n")
        return 1
    for address in addresses:
        try:
            asks = partial(_ask, address, timeout_seconds, secure)
            reply = _use(asks) if ready else asks({"ping": 1, "$db": "admin"})
        except (OSError, MongoError) as error:
            sys.stderr.write(f"{address}: {error}\n")
            continue
        if reply.get("ok") == 1.0:
            sys.stdout.write(f"{address} {'is ready' if ready else 'answers'}\n")
            return 0
        sys.stderr.write(f"{address}: {reply.get('errmsg')}\n")
    return 1


def _use(asks: Callable[[Document], Document]) -> Document:
    """Return an answer that is ok where a client can work, else one that says why not."""
    hello = asks({"hello": 1, "$db": "admin"})
    if not hello.get("isWritablePrimary") and not hello.get("secondary"):
        return {"ok": 0.0, "errmsg": "neither primary nor secondary yet"}
    if hello.get("msg") != "isdbgrid":
        return hello
    shards = asks({"find": "shards", "limit": 1, "$db": "config"})
    if shards.get("code") == Code.UNAUTHORIZED:  # who logs in will see
        return hello
    if shards.get("ok") == 1.0 and not shards["cursor"]["firstBatch"]:
        return {"ok": 0.0, "errmsg": "the cluster has no shards yet"}
    return shards


def _ask(
    address: str, timeout_seconds: float, secure: ssl.SSLContext | None, command: Document
) -> Document:
    host, _, port = address.rpartition(":")
    body = bson_codec.encode(command)
    reader = FrameReader()
    host = host.strip("[]")
    with contextlib.ExitStack() as open_sockets:
        connection = open_sockets.enter_context(
            socket.create_connection((host, int(port)), timeout_seconds)
        )
        if secure is not None:
            connection = open_sockets.enter_context(
                secure.wrap_socket(connection, server_hostname=host)
            )
        connection.settimeout(timeout_seconds)
        connection.sendall(build_op_msg(1, 0, body))
        while True:
            data = connection.recv(65536)
            if not data:
                raise OSError("the server closed the connection")
            for raw in reader.feed(data):
                return bson_codec.decode(parse(raw).body)
