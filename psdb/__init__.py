"""PSDB's top layer: the embedded mode, the command line, the launcher, tools and test support."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb.terminal.errors import OpenError
from psdb_base.gateways import submodule_loader
from psdb_base.version import PSDB_VERSION as __version__

if TYPE_CHECKING:
    from _typeshed import StrPath

    from psdb import driver, testing  # noqa: F401
    from psdb.embedded.async_client import PendingClient
    from psdb.embedded.client import EmbeddedClient
else:
    __getattr__ = submodule_loader(__name__)

# Without `open`, so that `from psdb import *` does not replace the built-in function.
__all__ = ["OpenError", "__version__", "open_async"]


def open(  # noqa: A001
    path: StrPath | None = None,
    *,
    mongodb_version: str | None = None,
    read_only: bool = False,
    **options: Any,
) -> EmbeddedClient:
    """Open the database in a directory, and return a `pymongo.MongoClient` for it.

    The first client of a directory starts a server in a child process. Further clients, in any
    process of the same user, share that server. It stops when the last of them is closed or its
    process ends. The client's `psdb_uri` attribute is a connection string for other drivers.

    Args:
        path: The data directory, which is created if necessary; `~` is expanded. Without it, or
            with ":memory:", the database is temporary and is removed when the client is closed.
        mongodb_version: The version of MongoDB to behave as: "7.0", "8.0" or "8.3". The default is
            that of the directory's running server, or else 8.3.
        read_only: Change no file, expire no document, and refuse writes with IllegalOperation (20).
            The path may then be any stopped data directory, or a backup.
        options: Keyword arguments for `MongoClient`, such as `tz_aware=True`.

    Raises:
        OpenError: The directory is inaccessible, damaged, or in use by another kind of server,
            or by one with another `mongodb_version`.
    """
    from psdb.embedded.lease import for_client
    from psdb_base import optional

    optional.warn_if_absent("icu")
    # The driver is imported while the server starts.
    lease = for_client(path, mongodb_version, read_only, lambda: __import__("psdb.embedded.client"))
    from psdb.embedded.client import EmbeddedClient

    return EmbeddedClient(lease, options)


def open_async(
    path: StrPath | None = None,
    *,
    mongodb_version: str | None = None,
    read_only: bool = False,
    **options: Any,
) -> PendingClient:
    """Open a database as `open` does, for a `pymongo.AsyncMongoClient`.

    Use the result with `await` or `async with`.
    """
    from psdb.embedded.async_client import PendingClient
    from psdb.embedded.lease import for_client
    from psdb_base import optional

    optional.warn_if_absent("icu")
    return PendingClient(lambda: for_client(path, mongodb_version, read_only), options)
