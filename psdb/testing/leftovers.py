"""A record of the server state that a test leaves behind, and that would obstruct the next test.

A server does not know which test set a fail point, and may serve other test runs at the same time.
The commands of all PyMongo clients in this process are therefore observed, which costs no request.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from pymongo import monitoring

from psdb.testing.control import DeploymentError
from psdb.testing.faults import Fault

Address = tuple[str, int | None]
_ENDS: Final = frozenset({"abortTransaction", "commitTransaction"})
_TRACKED: Final = _ENDS | {"configureFailPoint", "fsync", "fsyncUnlock"}
_UNLOCK: Final = {"fsyncUnlock": 1}


class Undo(NamedTuple):
    """A command for the `admin` database of one server."""

    address: Address
    command: dict[str, Any]


class Leftovers(monitoring.CommandListener):
    """The faults, fail points, `fsync` locks and open transactions of the running test."""

    def __init__(self, in_test: Callable[[], bool]) -> None:
        self._in_test = in_test
        self._lock = threading.Lock()
        self._faults: list[Fault] = []
        self._undos: list[Undo] = []
        self._pending: dict[int, Any] = {}
        self._transactions: dict[bytes, tuple[Undo, set[str]]] = {}

    def note_fault(self, fault: Fault) -> None:
        if self._in_test():
            self._faults.append(fault)

    def end_faults(self) -> None:
        while self._faults:
            with contextlib.suppress(DeploymentError):  # the test has stopped the deployment
                self._faults.pop().end()

    def take(self, database: str | None) -> list[Undo]:
        """Return the commands that undo the rest, or only what can block the drop of a database."""
        with self._lock:
            undos = sorted(self._undos, key=lambda undo: undo.command == _UNLOCK)
            self._undos = []
            for session, (undo, databases) in list(self._transactions.items()):
                if database is None or database in databases:
                    undos.append(undo)
                    del self._transactions[session]
        return undos

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        command = event.command
        if event.command_name in _TRACKED:
            self._pending[event.request_id] = command
        elif "autocommit" in command:
            with self._lock:
                if "startTransaction" in command and self._in_test():
                    undo = Undo(event.connection_id, {"killSessions": [command["lsid"]]})
                    self._transactions[command["lsid"]["id"]] = undo, set()
                if known := self._transactions.get(command["lsid"]["id"]):
                    known[1].add(event.database_name)
                    known[1].update(row["ns"].split(".")[0] for row in command.get("nsInfo", ()))

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        if (command := self._pending.pop(event.request_id, None)) is None:
            return
        name = event.command_name
        with self._lock:
            if name in _ENDS:
                self._transactions.pop(command["lsid"]["id"], None)
                return
            is_fail_point = name == "configureFailPoint"
            reverse = {name: command[name], "mode": "off"} if is_fail_point else _UNLOCK
            undo = Undo(event.connection_id, reverse)
            if name == "fsyncUnlock" or command.get("mode") == "off":
                with contextlib.suppress(ValueError):
                    self._undos.remove(undo)
            elif self._in_test() and (is_fail_point or command.get("lock")):
                self._undos.append(undo)

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        self._pending.pop(event.request_id, None)
