"""`psdb ping`: a health check that avoids the cost of importing the driver."""

from __future__ import annotations

import contextlib
import socket
import ssl
import sys
from collections.abc import Callable
from functools import partial

from psdb.tools.connecting import context
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import PROBE_ADDRESS
from psdb_wire.frames import FrameReader, build_op_msg, parse


def ping(addresses: list[str], timeout_seconds: float, *, ready: bool = False) -> int:
    """Return 0 if one of the servers responds, otherwise 1.

    With `ready`, the server must also be able to serve clients.
    """
    try:
        tls = context()
    except OSError as error:
        sys.stderr.write(f"psdb ping: cannot use the certificates: {error}\n")
        return 1
    for address in addresses:
        try:
            run = partial(_command, address, timeout_seconds, tls)
            reply = _check_ready(run) if ready else run({"ping": 1, "$db": "admin"})
        except (OSError, MongoError) as error:
            sys.stderr.write(f"{address}: {error}\n")
            continue
        if reply.get("ok") == 1.0:
            sys.stdout.write(f"{address} {'is ready' if ready else 'answers'}\n")
            return 0
        sys.stderr.write(f"{address}: {reply.get('errmsg')}\n")
    return 1


def _check_ready(run: Callable[[Document], Document]) -> Document:
    """Return an ok reply if the server can serve clients, otherwise a reply with the reason."""
    hello = run({"hello": 1, "$db": "admin"})
    if not any(map(hello.get, ("isWritablePrimary", "secondary", "arbiterOnly"))):
        return {"ok": 0.0, "errmsg": "neither primary nor secondary yet"}
    if hello.get("msg") != "isdbgrid":
        return hello
    shards = run({"find": "shards", "limit": 1, "$db": "config"})
    if shards.get("code") == Code.UNAUTHORIZED:  # the shards cannot be checked without logging in
        return hello
    if shards.get("ok") == 1.0 and not shards["cursor"]["firstBatch"]:
        return {"ok": 0.0, "errmsg": "the cluster has no shards yet"}
    return shards


def _command(
    address: str, timeout_seconds: float, tls: ssl.SSLContext | None, command: Document
) -> Document:
    host, _, port = address.rpartition(":")
    body = bson_codec.encode(command)
    reader = FrameReader()
    host = host.strip("[]")
    source = (PROBE_ADDRESS, 0) if host == "127.0.0.1" and sys.platform == "linux" else None
    with contextlib.ExitStack() as open_sockets:
        connection = open_sockets.enter_context(
            socket.create_connection((host, int(port)), timeout_seconds, source)
        )
        if tls is not None:
            connection = open_sockets.enter_context(
                tls.wrap_socket(connection, server_hostname=host)
            )
        connection.settimeout(timeout_seconds)
        connection.sendall(build_op_msg(1, 0, body))
        while True:
            data = connection.recv(65536)
            if not data:
                raise OSError("the server closed the connection")
            for raw in reader.feed(data):
                return bson_codec.decode(parse(raw).body)
