"""The shell's connections. As in mongosh, one address without `replicaSet` means that server."""

from __future__ import annotations

import warnings
from contextlib import suppress
from typing import Any, Final

import pymongo
from pymongo import MongoClient, monitoring
from pymongo.errors import PyMongoError

from psdb.tools.addresses import Addresses
from psdb_base.documents.values import Document

_DEFAULTS: Final = {"appname": "psdb shell", "serverselectiontimeoutms": 10_000}
_TOPOLOGY_OPTIONS: Final = frozenset({"directconnection", "loadbalanced", "replicaset"})
_KILL_SECONDS: Final = 3.0


class _Unanswered(monitoring.CommandListener):
    """Remembers the session of the latest command, until that command succeeds."""

    session_id: Any = None

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        self.session_id = event.command.get("lsid", {}).get("id")

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        del event
        self.session_id = None

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        """An interrupted command also counts as failed, although the server still runs it."""


class Connection:
    """A client that has reached its server. `login` overrides the options of the URI."""

    def __init__(self, addresses: Addresses, login: Document) -> None:
        self.addresses, self.login = addresses, login
        self._unanswered = _Unanswered()
        self._clients = [self._open(login)]

    @property
    def client(self) -> MongoClient[Document]:
        return self._clients[-1]

    def log_in(self, credentials: Document) -> None:
        """Change the user, which takes a new client. Open cursors keep the previous one."""
        tls = {name: value for name, value in self.login.items() if name.startswith("tls")}
        self._clients.append(self._open(tls | credentials))
        self.login = tls | credentials

    def kill_interrupted(self) -> None:
        """End the command that Ctrl-C has abandoned, because a write would continue."""
        if (session_id := self._unanswered.session_id) is None:
            return
        own: list[Document] = [
            {"$currentOp": {"localOps": True}},
            {"$match": {"lsid.id": session_id}},
        ]
        with suppress(PyMongoError), pymongo.timeout(_KILL_SECONDS):
            for operation in self.client.admin.aggregate(own):
                if "opid" in operation:
                    with suppress(PyMongoError):  # it may have ended
                        self.client.admin.command("killOp", op=operation["opid"])

    def close(self) -> None:
        for client in self._clients:
            client.close()

    def _open(self, login: Document) -> MongoClient[Document]:
        addresses, given = self.addresses, self.addresses.options.keys()
        settings: Document = {name: _DEFAULTS[name] for name in _DEFAULTS.keys() - given}
        if len(addresses) == 1 and not given & _TOPOLOGY_OPTIONS:
            settings["directConnection"] = True
        with warnings.catch_warnings(action="error", category=UserWarning):
            try:
                client: MongoClient[Document] = MongoClient(
                    f"mongodb://{','.join(addresses)}/?{addresses.query}",
                    datetime_conversion="DATETIME_AUTO",
                    event_listeners=[self._unanswered],
                    **settings | login,
                )
            except UserWarning as warning:  # PyMongo would continue without the option
                raise ValueError(f"invalid connection string: {warning}") from None
        try:
            client.admin.command("ping", read_preference=client.read_preference)
        except BaseException:
            client.close()
            raise
        return client
