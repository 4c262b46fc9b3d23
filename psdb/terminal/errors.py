"""The error that a command reports to its user. Any other is a fault of PSDB or of a library."""

from __future__ import annotations

from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_FAILED


class CommandError(Exception):
    """A command cannot continue. A subclass exists only where a caller handles that kind."""

    exit_code = EXIT_FAILED

    def __init__(self, message: str, remedy: str = "", exit_code: int | None = None) -> None:
        super().__init__(f"{message}; {remedy}" if remedy else message)
        self.exit_code = exit_code or self.exit_code


class UsageError(CommandError, ValueError):
    """The options are invalid, or contradict each other."""

    exit_code = EXIT_BAD_OPTIONS


class OpenError(CommandError, RuntimeError):
    """A data directory could not be opened. The message gives the reason."""

    __module__ = "psdb"
