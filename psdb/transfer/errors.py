"""Errors and warnings of import and export."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from psdb.terminal.errors import CommandError
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS


class Problem(NamedTuple):
    """A warning or a per-document error, with its line (in a workbook, its row) in the input."""

    line: int | None
    message: str

    def __str__(self) -> str:
        return f"line {self.line}: {self.message}" if self.line else self.message


class TransferError(CommandError, ValueError):
    """The operation cannot continue. The message is one line that names the cause and remedy."""

    def __init__(self, message: str, line: int | None = None) -> None:
        super().__init__(str(Problem(line, message)))


class UsageError(TransferError):
    """The options are invalid, contradict each other, or do not apply to the format."""

    exit_code = EXIT_BAD_OPTIONS


def excerpt(value: object) -> str:
    """Quote a value for a message, shortened and on one line."""
    text = str(value)
    return repr(text if len(text) <= 40 else f"{text[:40]}...")


def flag_text(flag: str, value: str) -> str:
    """Return a flag with its value, as it must be typed in a shell."""
    return f"{flag}{'=' if value.startswith('-') else ' '}{shlex.quote(value)}"


def listing(names: Sequence[str], limit: int = 8, separator: str = ", ") -> str:
    """Join the first few names for a message."""
    more = f" and {len(names) - limit} more" if len(names) > limit else ""
    return separator.join(names[:limit]) + more
