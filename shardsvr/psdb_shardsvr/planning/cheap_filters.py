"""Cheap filters: those that compile and match quickly and cannot fail, so they need no yield."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, without_traceback
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.large_requests import has_at_most
from psdb_base.scheduling.pausing import PAUSE_STEPS, TooLongError
from psdb_query import steps
from psdb_query.context import Collation, CompileContext
from psdb_query.filters import Filter, compile_filter, tree
from psdb_query.filters.conditions import only_compares
from psdb_query.filters.filter import walk

_VALUES_MAX: Final = 256
_REMEMBERED_BYTES_MAX: Final = 2048


def context_of(collation: Collation | None, version: Version = LATEST) -> CompileContext:
    """Return the context for the parts of a statement that need no variables or scripts.

    Constant folding hides operators, so it accepts only those that every client may use.
    """
    return CompileContext(collation, api_strict=True, version=version, syntax=version)


def cheap_filter(
    spec: Document, collation: Collation | None, version: Version = LATEST
) -> Filter | None:
    """Compile a filter, or return None unless it is valid and cheap."""
    if not has_at_most(_VALUES_MAX, spec):
        return None
    source = bson_codec.encode(spec) if "$expr" in spec and collation is None else b""
    if 0 < len(source) <= _REMEMBERED_BYTES_MAX:
        return _remembered(source, version)
    return _compiled(spec, collation, version)


@lru_cache(maxsize=8)
def _remembered(source: bytes, version: Version) -> Filter | None:
    """Only compilation rejects an expression, and each shortcut of one request would repeat it."""
    return _compiled(bson_codec.decode(source), None, version)


def _compiled(spec: Document, collation: Collation | None, version: Version) -> Filter | None:
    try:
        with steps.limited(PAUSE_STEPS):
            compiled = compile_filter(spec, context_of(collation, version))
    except (MongoError, TooLongError) as error:
        without_traceback(error)
        return None
    if compiled.has_expression and not all(
        only_compares(node.expression)
        for node in walk(compiled.tree)
        if type(node) is tree.ExprNode
    ):
        return None
    return None if compiled.is_costly or compiled.near or compiled.text else compiled
