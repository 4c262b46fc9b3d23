"""The shell's connections. As in mongosh, one address without `replicaSet` means that server."""

from __future__ import annotations

import warnings
from typing import Any, Final

from pymongo import MongoClient

from psdb.tools.addresses import Addresses
from psdb_base.documents.values import Document

_DEFAULTS: Final = {"appname": "psdb shell", "serverselectiontimeoutms": 10_000}
_TOPOLOGY_OPTIONS: Final = frozenset({"directconnection", "loadbalanced", "replicaset"})


def connect(addresses: Addresses, login: Document) -> MongoClient[Document]:
    """Return a client that has reached its server. `login` overrides the URI's options."""
    given = addresses.options.keys()
    settings: dict[str, Any] = {name: _DEFAULTS[name] for name in _DEFAULTS.keys() - given}
    if len(addresses) == 1 and not given & _TOPOLOGY_OPTIONS:
        settings["directConnection"] = True
    uri = f"mongodb://{','.join(addresses)}/?{addresses.query}"
    with warnings.catch_warnings(action="error", category=UserWarning):
        try:
            client: MongoClient[Document] = MongoClient(
                uri, datetime_conversion="DATETIME_AUTO", **settings | login
            )
        except UserWarning as warning:  # PyMongo would continue without the option
            raise ValueError(f"invalid connection string: {warning}") from None
    try:
        client.admin.command("ping", read_preference=client.read_preference)
    except BaseException:
        client.close()
        raise
    return client
