"""`psdb ping`: a health check that avoids the cost of importing the driver."""

from __future__ import annotations

import ssl
import sys
from collections.abc import Callable
from functools import partial

from psdb.client import raw_connection
from psdb.client.connecting import context
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError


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
    with raw_connection.connect(address, timeout_seconds, tls) as connection:
        return raw_connection.run(connection, command)
