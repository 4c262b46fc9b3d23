"""Command aliases: the lowercase spellings that some drivers and shells send."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_server.declarations.table import ALIASES


def with_canonical_name(name: str, body: Document) -> Document:
    """Return the command body with an alias replaced by the canonical command name."""
    canonical = ALIASES.get(name, name)
    if canonical == name:
        return body
    return {canonical if key == name else key: value for key, value in body.items()}
