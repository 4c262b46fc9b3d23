"""Server flags and clients for tests with TLS."""

from __future__ import annotations

from typing import Any

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure

from support.certificates import Authority
from support.servers import Server


def flags(authority: Authority, mode: str = "requireTLS", *more: str) -> list[str]:
    return [
        "--tlsMode",
        mode,
        "--tlsCertificateKeyFile",
        str(authority.directory / "server.pem"),
        "--tlsCAFile",
        authority.file,
        *more,
    ]


def client(
    server: Server, authority: Authority | None = None, shown: str | None = None, **more: Any
) -> MongoClient[dict[str, Any]]:
    """Connect, encrypted where an authority is given, with a certificate where one is named."""
    options: dict[str, Any] = {}
    if authority is not None:
        options = {"tls": True, "tlsCAFile": authority.file}
    if shown is not None:
        assert authority is not None
        options["tlsCertificateKeyFile"] = str(authority.directory / f"{shown}.pem")
    return MongoClient(
        server.uri, directConnection=True, serverSelectionTimeoutMS=2000, **options, **more
    )


def answers(*args: Any, **more: Any) -> bool:
    with client(*args, **more) as connected:
        try:
            return bool(connected.admin.command("ping")["ok"])
        except ConnectionFailure:
            return False
