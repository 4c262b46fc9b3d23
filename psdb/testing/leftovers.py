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
_BLOCK: Final = "setUserWriteBlockMode"
_TRACKED: Final = _ENDS | {"configureFailPoint", "fsync", "fsyncUnlock", _BLOCK}
_UNLOCK: Final = {"fsyncUnlock": 1}


class Undo(NamedTuple):
    """A command for the `admin` database of one server."""

    address: Address
    command: dict[str, Any]


class Leftovers(monitoring.CommandListener):
    """The faults, fail points, locks, write blocks and open transactions of the running test."""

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
            # A fail point can prevent an unlock, and a lock the removal of a write block.
            undos = sorted(
                self._undos, key=lambda undo: (_BLOCK in undo.command, undo.command == _UNLOCK)
            )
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
            reverse, obstructs = _reverse_of(name, command)
            undo = Undo(event.connection_id, reverse)
            if obstructs and self._in_test():
                self._undos.append(undo)
            elif not obstructs and name != "fsync" and undo in self._undos:
                self._undos.remove(undo)

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        self._pending.pop(event.request_id, None)


def _reverse_of(name: str, command: Any) -> tuple[dict[str, Any], bool]:
    """Return the command that removes an obstacle, and whether `command` has set it up."""
    if name == "configureFailPoint":
        return {name: command[name], "mode": "off"}, command.get("mode") != "off"
    if name == _BLOCK:
        reason = {"reason": command["reason"]} if "reason" in command else {}
        return {name: 1, "global": False, **reason}, bool(command["global"])
    return _UNLOCK, bool(command.get("lock"))
