"""Redaction of passwords and SASL payloads from commands shown in errors, logs and profiles."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document

SECRETS: Final = frozenset({"payload", "pwd"})
_HIDDEN: Final = "xxx"


def without_secrets(command: Document) -> Document:
    """Return a copy of the command, as a plain dict, with its secrets redacted."""
    return {name: _HIDDEN if name in SECRETS else value for name, value in command.items()}
