"""Connection settings of the command-line tools: credentials and TLS."""

from __future__ import annotations

import argparse
import ssl
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from psdb.launch.options.tls_options import client_arguments
from psdb_base import libraries
from psdb_base.documents.values import Document

if TYPE_CHECKING:
    from pymongo import MongoClient

_arguments: ContextVar[Document] = ContextVar("arguments", default={})  # noqa: B039 -- never changed


def set_client_options(options: argparse.Namespace) -> None:
    """Set the options of all later clients. Flags take precedence over the connection string."""
    from_uri = getattr(getattr(options, "addresses", None), "login", {})
    _arguments.set(from_uri | client_arguments(options))


def add_client_options(from_uri: Document) -> None:
    """Also give later clients the login and the TLS options of a connection string."""
    _arguments.set(from_uri | arguments())


def arguments() -> Document:
    """Return the `MongoClient` keyword arguments for authentication and TLS."""
    return _arguments.get()


def direct_client(
    address: str, select_ms: int, *, logs_in: bool = True, **extra: Any
) -> MongoClient[Document]:
    """Return a client that connects directly to one server, without topology discovery."""
    settings = {
        key: value for key, value in arguments().items() if logs_in or key.startswith("tls")
    }
    return libraries.pymongo.MongoClient(
        f"mongodb://{address}/",
        directConnection=True,
        serverSelectionTimeoutMS=select_ms,
        **extra | settings,
    )


def context() -> ssl.SSLContext | None:
    """Return the TLS context for a raw socket, or None if TLS is not requested."""
    settings = arguments()
    if not settings.get("tls"):
        return None
    tls = ssl.create_default_context(cafile=settings.get("tlsCAFile"))
    if settings.get("tlsCertificateKeyFile"):
        tls.load_cert_chain(
            settings["tlsCertificateKeyFile"],
            password=lambda: settings.get("tlsCertificateKeyFilePassword") or "",
        )
    insecure = settings.get("tlsAllowInvalidCertificates") or settings.get("tlsInsecure")
    tls.check_hostname = not (insecure or settings.get("tlsAllowInvalidHostnames"))
    tls.verify_mode = ssl.CERT_NONE if insecure else ssl.CERT_REQUIRED
    return tls
