"""mongomock's interface, with real PyMongo clients of real, temporary deployments.

    from psdb import mock as mongomock

    client = mongomock.MongoClient()  # a new, empty replica set

The deployments run in one child process, which this import starts and which exits with this one.
"""

from __future__ import annotations

import sys
import time
from datetime import UTC, datetime
from importlib import import_module
from typing import Final

from bson import ObjectId
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import (
    BulkWriteError,
    CollectionInvalid,
    ConfigurationError,
    DuplicateKeyError,
    InvalidName,
    InvalidOperation,
    InvalidURI,
    OperationFailure,
    PyMongoError,
    WriteError,
)
from pymongo.write_concern import WriteConcern

from psdb.mock import clients, codec_options, collection, gridfs, store, versions
from psdb.mock.clients import AsyncMongoClient, MongoClient
from psdb.mock.patching import patch
from psdb_base.version import PSDB_VERSION as __version__

__all__ = [
    "SERVER_VERSION", "AsyncMongoClient", "BulkWriteError", "Collection", "CollectionInvalid",
    "ConfigurationError", "Database", "DuplicateKeyError", "InvalidName", "InvalidOperation",
    "InvalidURI", "MongoClient", "ObjectId", "OperationFailure", "PyMongoError", "WriteConcern",
    "WriteError", "__version__", "codec_options", "collection", "gridfs", "ignore_feature", "patch",
    "store", "utcnow", "warn_on_feature",
]  # fmt: skip
_FEATURES: Final = ("array_filters", "collation", "let", "session")
_PYMONGO_MODULES: Final = (
    "command_cursor", "database", "read_concern", "read_preferences", "results", "write_concern",
)  # fmt: skip
"""The modules that mongomock imitates under the same names."""
_MODULES: Final = {
    **{name: import_module(f"pymongo.{name}") for name in _PYMONGO_MODULES},
    "mongo_client": clients,
    "object_id": import_module("bson.objectid"),
}
globals().update(_MODULES)
sys.modules.update({f"{__name__}.{name}": module for name, module in _MODULES.items()})

SERVER_VERSION: str
"""The version of new deployments. Until it is assigned, it follows pytest and the environment."""


def __getattr__(name: str) -> str:
    if name != "SERVER_VERSION":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return versions.default()


def ignore_feature(feature: str) -> None:
    """Accept the name of a feature that mongomock lacks. PSDB implements them all."""
    if feature not in _FEATURES:
        raise KeyError(f"{feature} is not one of {', '.join(_FEATURES)}")


warn_on_feature = ignore_feature


def utcnow() -> datetime:
    """Return the time in UTC, without a time zone. Replacing this does not affect a server."""
    return datetime.fromtimestamp(time.time(), UTC).replace(tzinfo=None)
