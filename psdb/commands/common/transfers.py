"""Opens the collection that the connection flags of import and export name."""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import ConfigurationError, InvalidName

from psdb.client.connecting import arguments
from psdb.transfer.errors import UsageError
from psdb.transfer.exporting.exporter import parse_argument
from psdb_base.encoding import bson_codec

_SERVER_SELECTION_MS: Final = 10_000
_WRITE_CONCERN: Final = {"w": "w", "j": "journal", "wtimeout": "wTimeoutMS", "fsync": "fsync"}
_READ_PREFERENCE: Final = {
    "mode": "readPreference",
    "tagSets": "readPreferenceTags",
    "maxStalenessSeconds": "maxStalenessSeconds",
}


@contextmanager
def open_collection(flags: argparse.Namespace, name: str) -> Iterator[Collection[Any]]:
    """Yield the collection that the flags name. The server is first contacted on use."""
    settings = _address(flags) | arguments()
    if "serverselectiontimeoutms=" not in settings["host"].lower():
        settings["serverSelectionTimeoutMS"] = _SERVER_SELECTION_MS
    if flags.command == "import":
        settings |= _settings(flags.writeConcern, "--writeConcern", _WRITE_CONCERN)
    else:
        settings |= _settings(flags.readPreference, "--readPreference", _READ_PREFERENCE)
    try:
        client: MongoClient[Any] = MongoClient(**settings)
    except (ConfigurationError, TypeError, ValueError) as error:
        raise UsageError(f"invalid connection settings: {error}") from error
    with client:
        try:
            database = client[flags.db] if flags.db else client.get_default_database("test")
            collection = database[name]
        except InvalidName as error:
            raise UsageError(f"{error}; choose another name with --db or --collection") from error
        yield collection


def _address(flags: argparse.Namespace) -> dict[str, Any]:
    uris: list[str] = [uri for uri in (flags.uri, flags.positional_uri) if uri]
    if len(uris) + bool(flags.host or flags.port) > 1:
        raise UsageError("give either one connection string or --host and --port")
    if uris:
        return {"host": uris[0]}
    set_name, _, hosts = (flags.host or "127.0.0.1").rpartition("/")
    if flags.port and set(re.findall(r":(\d+)(?=,|$)", hosts)) - {str(flags.port)}:
        raise UsageError("--host and --port name different ports; give only one")
    return {"host": hosts, "port": flags.port or None, "replicaSet": set_name or None}


def _settings(text: str | None, flag: str, names: dict[str, str]) -> dict[str, Any]:
    """Translate a flag to client settings. Its value is a document, or that of the first field."""
    if text is None:
        return {}
    if not text.lstrip().startswith("{"):
        return {next(iter(names.values())): int(text) if text.isdecimal() else text}
    document = bson_codec.decode(parse_argument(text, flag))
    for unknown in document.keys() - names.keys():
        raise UsageError(f"{flag} has the unknown field {unknown!r}; use {', '.join(names)}")
    if type(tag_sets := document.get("tagSets")) is list:
        if not all(type(tags) is dict for tags in tag_sets):
            raise UsageError(f"tagSets in {flag} must be an array of documents")
        document["tagSets"] = [",".join(f"{k}:{v}" for k, v in tags.items()) for tags in tag_sets]
    return {names[name]: value for name, value in document.items()}
