"""The shell's connections. As in mongosh, one address without `replicaSet` means that server."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import pymongo
from pymongo import MongoClient, monitoring
from pymongo.errors import PyMongoError

from psdb.client.target import Target
from psdb_base.documents.values import Document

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
    """A client that has reached its server."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._unanswered = _Unanswered()
        self._clients: list[MongoClient[Document]] = []
        is_one_server = len(target.hosts) == 1 and target.uri.startswith("mongodb://")
        self._is_implicitly_direct = is_one_server and _TOPOLOGY_OPTIONS.isdisjoint(target.options)
        self.client = self._open(target)
        self.set_client: MongoClient[Document] | None = None

    def primary_client(self) -> MongoClient[Document]:
        """Return a client that follows the primary, unless the URI has chosen the topology."""
        if self.set_client is None and self._is_implicitly_direct:
            (server,) = self.client.topology_description.server_descriptions().values()
            if server.replica_set_name:
                self.set_client = self._open(self.target, discovers=True)
        return self.client if self.set_client is None else self.set_client

    def log_in(self, credentials: Document) -> None:
        """Change the user, which takes a new client. Open cursors keep the previous one."""
        target = self.target._replace(login=self.target.tls | credentials)
        self.client, self.set_client, self.target = self._open(target), None, target

    def kill_interrupted(self) -> None:
        """End the command that Ctrl-C has abandoned, because a write would continue."""
        if (session_id := self._unanswered.session_id) is None:
            return
        own: list[Document] = [
            {"$currentOp": {"localOps": True}},
            {"$match": {"lsid.id": session_id, "opid": {"$exists": True}}},
        ]
        for client in filter(None, (self.client, self.set_client)):
            with suppress(PyMongoError), pymongo.timeout(_KILL_SECONDS):
                for operation in client.admin.aggregate(own):
                    with suppress(PyMongoError):  # it may have ended
                        client.admin.command("killOp", op=operation["opid"])

    def close(self) -> None:
        for client in self._clients:
            client.close()

    def _open(self, target: Target, *, discovers: bool = False) -> MongoClient[Document]:
        settings: Document = {} if "appname" in target.options else {"appname": "psdb shell"}
        if self._is_implicitly_direct:
            settings["directConnection"] = not discovers
        client = target.client(
            datetime_conversion="DATETIME_AUTO", event_listeners=[self._unanswered], **settings
        )
        try:
            client.admin.command("ping", read_preference=client.read_preference)
        except BaseException:
            client.close()
            raise
        self._clients.append(client)
        return client
