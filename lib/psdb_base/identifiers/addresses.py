"""Parsing of `host:port` server addresses."""

from __future__ import annotations

from typing import Final

from psdb_base.codes import Code
from psdb_base.errors import MongoError

DEFAULT_PORT: Final = 27017
PROBE_ADDRESS: Final = "127.0.27.17"
"""The source address of local health checks, whose connections a server does not log."""


def split_address(address: str, *, may_be_unbound: bool = False) -> tuple[str, int]:
    """Split `host:port`. An IPv6 host may be in brackets, and the port defaults to 27017.

    Raises FailedToParse (9) if the host is empty or the port is not between 1 and 65535.
    `may_be_unbound` also allows 0, which is a server's own port until it listens.
    """
    host, colon, port = address.rpartition(":")
    if not colon or port.endswith("]"):
        host, port = address, str(DEFAULT_PORT)
    if not host:
        raise MongoError(
            Code.FAILED_TO_PARSE, f'Empty host component parsing HostAndPort from "{address}"'
        )
    lowest = 0 if may_be_unbound else 1
    if not (port.isascii() and port.isdigit() and lowest <= int(port) < 65_536):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f'Port number "{port}" is not valid, parsing HostAndPort from "{address}"',
        )
    return host.strip("[]"), int(port)


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_name(address: str) -> str:
    """Return the name in `name:port`, in lowercase and without an IPv6 address's brackets."""
    return address.rpartition(":")[0].strip("[]").lower()


def is_loopback(address: str) -> bool:
    name = host_name(address)
    return name in ("localhost", "::1") or name.startswith("127.")
