"""The table of a server's commands, whose modules are imported when a lookup needs them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from importlib import import_module

from psdb_server.declarations.model import Role
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.command import Command, bind

type Part = Callable[[], Iterable[Command]]
"""Imports some command modules and returns their commands."""


def modules(package: str, *names: str) -> Part:
    """Return the part that consists of the `COMMANDS` of some modules of a package."""
    return lambda: [row for name in names for row in import_module(f"{package}.{name}").COMMANDS]


def unimplemented(role: Role) -> Part:
    """Return the last part of a role's table: its declared commands, without handlers.

    They fail with NotImplemented (238), whereas an unknown name fails with CommandNotFound (59).
    """
    return lambda: [bind(name, None) for name, row in DECLARATIONS.items() if role in row.roles]


class CommandTable(Mapping[str, Command]):
    """Commands by name.

    A server starts sooner and uses less memory without the commands that it never runs. A lookup
    therefore loads only as many parts as it needs to find the name. Iteration loads all of them.

    Args:
        parts: In order of precedence: the first definition of a name is the one that counts.
    """

    def __init__(self, *parts: Part) -> None:
        self.parts = parts
        self._unloaded = deque(parts)
        self._commands: dict[str, Command] = {}

    def __getitem__(self, name: str) -> Command:
        while name not in self._commands and self._unloaded:
            self._load_next()
        return self._commands[name]

    def __iter__(self) -> Iterator[str]:
        self.load()
        return iter(sorted(self._commands))

    def __len__(self) -> int:
        self.load()
        return len(self._commands)

    def load(self) -> None:
        """Load all parts."""
        while self._unloaded:
            self._load_next()

    def _load_next(self) -> None:
        for command in self._unloaded[0]():
            self._commands.setdefault(command.name, command)
        self._unloaded.popleft()  # last, so that the next lookup repeats an import that failed
