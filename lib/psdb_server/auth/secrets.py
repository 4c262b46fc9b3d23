"""What of a command is shown to nobody: not in errors, rows of operations, or profiles."""

from __future__ import annotations

from typing import Final

from psdb_base.values import Document

SECRETS: Final = frozenset({"payload", "pwd"})
_HIDDEN: Final = "xxx"


def without_secrets(command: Document) -> Document:
    """Return a command that may be shown, a plain document."""
    return {name: _HIDDEN if name in SECRETS else value for name, value in command.items()}
