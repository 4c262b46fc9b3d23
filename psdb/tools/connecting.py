"""How the tools reach a server: whom they log in as, and how the connection is encrypted."""

from __future__ import annotations

import argparse
import ssl
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from psdb.cli.tls_options import client_arguments
from psdb_base.values import Document

if TYPE_CHECKING:
    from pymongo import MongoClient

_arguments: ContextVar[Document] = ContextVar("arguments", default={})  # noqa: B039 -- never changed


def connect_as(options: argparse.Namespace) -> None:
    """Take what a command line, or the connection string in it, says for all clients from now on.

    What the flags say goes before what the string says.
    """
    of_string = getattr(getattr(options, "addresses", None), "login", {})
    _arguments.set(of_string | client_arguments(options))


def arguments() -> Document:
    """Return what a client is given beside the address."""
    return _arguments.get()


def direct_client(address: str, select_ms: int, **more: Any) -> MongoClient[Document]:
    """Return a client for one server, whatever it is."""
    from pymongo import MongoClient

    return MongoClient(
        f"mongodb://{address}/",
        directConnection=True,
        serverSelectionTimeoutMS=select_ms,
        **more | arguments(),
    )


def context() -> ssl.SSLContext | None:
    """Return how a plain socket is to be encrypted, None where it is not."""
    given = arguments()
    if not given.get("tls"):
        return None
    found = ssl.create_default_context(cafile=given.get("tlsCAFile"))
    if given.get("tlsCertificateKeyFile"):
        found.load_cert_chain(
            given["tlsCertificateKeyFile"],
            password=lambda: given.get("tlsCertificateKeyFilePassword") or "",
        )
    blind = given.get("tlsAllowInvalidCertificates", False)
    found.check_hostname = not (blind or given.get("tlsAllowInvalidHostnames"))
    found.verify_mode = ssl.CERT_NONE if blind else ssl.CERT_REQUIRED
    return found
