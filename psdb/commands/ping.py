"""`psdb ping`: a health check that avoids the cost of importing the driver."""

from __future__ import annotations

import argparse
import ssl
import sys
from collections.abc import Callable
from functools import partial

from psdb.client import raw_connection, target_flags
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError


def declare(flags: Flags) -> None:
    text = "address of the server; multiple addresses are tried in order"
    flags.add("address HOST:PORT[,…]|URI", text, nargs="?")
    text = "time to wait for a response (default: %(default)g)"
    flags.add("--timeout SECONDS", text, type=types.seconds, default=5.0)
    text = "fail unless the server can serve clients: a member must be primary or secondary, and "
    flags.add("--ready", f"{text}a router must have a shard")
    target_flags.declare(flags)


def run(options: argparse.Namespace) -> int:
    """Return 0 if one of the servers responds, otherwise 1."""
    target = target_flags.target_of(options, options.address, logs_in=False)
    ready = options.ready
    try:
        tls = target.tls_context()
    except OSError as error:
        raise CommandError(f"cannot use the certificates: {error}") from error
    for address in target.hosts:
        try:
            send = partial(_command, address, options.timeout, tls)
            reply = _check_ready(send) if ready else send({"ping": 1, "$db": "admin"})
        except (OSError, MongoError, UnicodeError) as error:  # the last is for a bad host name
            sys.stderr.write(f"{address}: {error}\n")
            continue
        if reply.get("ok") == 1.0:
            sys.stdout.write(f"{address} {'is ready' if ready else 'answers'}\n")
            return 0
        sys.stderr.write(f"{address}: {reply.get('errmsg')}\n")
    return 1


def _check_ready(send: Callable[[Document], Document]) -> Document:
    """Return an ok reply if the server can serve clients, otherwise a reply with the reason."""
    hello = send({"hello": 1, "$db": "admin"})
    if not any(map(hello.get, ("isWritablePrimary", "secondary", "arbiterOnly"))):
        return {"ok": 0.0, "errmsg": "neither primary nor secondary yet"}
    if hello.get("msg") != "isdbgrid":
        return hello
    shards = send({"find": "shards", "limit": 1, "$db": "config"})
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
