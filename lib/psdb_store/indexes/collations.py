"""Collations for indexes and collections."""

from __future__ import annotations

from psdb_base.documents.order import Collation
from psdb_base.documents.values import Document
from psdb_query.collation.spec import Collation as Compiled


def compile_collation(spec: Document | None) -> Collation | None:
    """Compile a collation document; None means binary comparison.

    Raises MongoDB's error for an unknown locale or option.
    """
    if not spec or spec.get("locale") == "simple":
        return None
    return Compiled.parse(spec)


def full_collation(spec: Document) -> Document | None:
    """Return a collation document with its defaults filled in; None for the simple collation."""
    if not spec or spec.get("locale") == "simple":
        return None
    compiled = Compiled.parse(spec)
    return None if compiled is None else compiled.document()
