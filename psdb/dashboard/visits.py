"""Who looks on: browsers that have logged in where the cluster has users, everybody elsewhere."""

from __future__ import annotations

import hmac
import threading
from collections.abc import Callable
from dataclasses import dataclass

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.dashboard.server_watch import APP_NAME
from psdb.dashboard.watch import Watch
from psdb_base.values import Document

VISITS_MAX = 16
_ASK_MS = 5000


class RefusedError(Exception):
    """What a page asks for is not done; the message says why."""


class LoginNeededError(Exception):
    """The cluster asks who this is."""


@dataclass(frozen=True, slots=True)
class Visit:
    """One user's view of the cluster.

    Attributes:
        watch: What that user sees.
        may_write: Whether the page may do more than read.
        user: The name, "" where nobody logs in.

    """

    watch: Watch
    may_write: bool
    user: str = ""


class Visits:
    """The views that are open.

    Args:
        seeds: The servers that the dashboard was started for.
        way: How connections are encrypted, as arguments for clients.
        may_write: Whether pages may change things where nobody logs in.
        secrets: Gives so many random bytes that nobody can guess.

    """

    def __init__(
        self, seeds: list[str], way: Document, secrets: Callable[[int], bytes], *, may_write: bool
    ) -> None:
        self._seeds = seeds
        self._secrets = secrets
        self._way = way
        self._open = Visit(Watch(seeds, way), may_write)
        self._known: dict[str, Visit] = {}
        self._lock = threading.Lock()

    def find(self, key: str) -> Visit:
        """Return the view of a browser, by the key that it was given.

        Raises:
            LoginNeededError: It has to log in first.

        """
        with self._lock:
            for known, visit in self._known.items():
                if hmac.compare_digest(known.encode(), key.encode()):
                    return visit
        if self._open.watch.locked:
            raise LoginNeededError
        return self._open

    def log_in(self, asked: Document) -> str:
        """Open a view for a user; return its key.

        Raises:
            RefusedError: The cluster does not know this user.

        """
        login = {
            **self._way,
            "username": str(asked.get("user") or ""),
            "password": str(asked.get("password") or ""),
            "authSource": str(asked.get("source") or "admin"),
        }
        if not login["username"]:
            raise RefusedError("a name is needed")
        client: MongoClient[Document] = MongoClient(
            self._seeds, appname=APP_NAME, serverSelectionTimeoutMS=_ASK_MS, **login
        )
        with client:
            try:
                client.admin.command("connectionStatus")
            except PyMongoError as error:
                raise RefusedError(str(error).split(", full error:", 1)[0]) from None
        key = self._secrets(32).hex()
        visit = Visit(Watch(self._seeds, login), may_write=True, user=login["username"])
        with self._lock:
            self._known[key] = visit
            oldest = next(iter(self._known)) if len(self._known) > VISITS_MAX else None
        if oldest is not None:
            self.log_out(oldest)
        return key

    def log_out(self, key: str) -> None:
        """Close a view."""
        with self._lock:
            visit = self._known.pop(key, None)
        if visit is not None:
            visit.watch.stop()

    def stop(self) -> None:
        """Close all."""
        for key in list(self._known):
            self.log_out(key)
        self._open.watch.stop()
