"""The field `command` of log entries, which ties together the entries of one client command.

A command that changes many documents is logged in several entries, between those of other
commands, and possibly on several shards. `psdb journal` needs to know where it began.

The first entry of a command has no such field, so the common command of one entry pays nothing.
Its later entries name the first by its cluster time. A router that splits a command supplies a
name of its own, which all entries on all shards then have. Both kinds of name
show when the command began, so a reader can determine whether a trimmed log has all of it.
"""

from __future__ import annotations

import re
from contextvars import ContextVar
from typing import Final, Self

_ROUTED_NAME: Final = re.compile(r"[0-9a-f]{24}-[0-9]{1,20}")
_FIELD: Final = b',"command":"%b"'
_UNDO_FIELD: Final = b',"undo":"%b"'
_FIELD_AT_END: Final = re.compile(rb',"command":"([-:0-9a-f]+)","previous":"[0-9a-f]+"\}\Z')
_END_BYTES: Final = 128


class LoggedCommand:
    """A context in which all log entries belong to one command, also those of its child tasks.

    Args:
        routed_name: The name that a router gave the command. Any other value is ignored.
        undo_mark: The value of the field `undo` in its entries, if any; see `psdb_base.undo_marks`.

    Attributes:
        has_entries: The command has appended an entry.
        has_documents: One of its entries changes documents.
    """

    __slots__ = ("_field", "_is_running", "_token", "_undo", "has_documents", "has_entries")

    def __init__(self, routed_name: object = None, undo_mark: str = "") -> None:
        self._field, self._is_running = b"", True
        self._undo = _UNDO_FIELD % undo_mark.encode() if undo_mark else b""
        self.has_entries = self.has_documents = False
        if type(routed_name) is str and _ROUTED_NAME.fullmatch(routed_name):
            self._field = _FIELD % routed_name.encode()

    def __enter__(self) -> Self:
        self._token = CURRENT_COMMAND.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_running = False  # a child task may outlive the command
        CURRENT_COMMAND.reset(self._token)

    def field(self, at: int) -> bytes:
        """Return the encoded fields, or nothing, for the command's entry with the time `at`."""
        field = self._undo + self._field if self._is_running else b""
        self._field = self._field or _FIELD % local_name(at)
        return field


CURRENT_COMMAND: Final[ContextVar[LoggedCommand | None]] = ContextVar("command", default=None)


def local_name(first_at: int) -> bytes:
    """Return the name of a command whose first entry has this time. It is unique in one log."""
    return b"%d:%d" % divmod(first_at, 1 << 32)


def began_by(name: bytes) -> int:
    """Return a cluster time that no entry of a named command precedes.

    A routed name begins with that time. Up to version 0.10.0, that was the router's start.
    """
    if not is_local(name):
        return int(name[:16], 16)
    seconds, increment = map(int, name.split(b":"))
    return seconds << 32 | increment


def is_local(name: bytes) -> bool:
    return b":" in name


def command_of(line: bytes) -> bytes | None:
    """Return the field `command` of an entry line."""
    found = _FIELD_AT_END.search(line[-_END_BYTES:])
    return found[1] if found else None
