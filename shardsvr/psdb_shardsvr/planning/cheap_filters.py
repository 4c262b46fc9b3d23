"""Cheap filters: those that compile and match quickly and cannot fail, so they need no yield."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, without_traceback
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query.context import DEFAULT_CONTEXT, Collation, CompileContext
from psdb_query.expressions.logic.boolean import TOTAL_OPERATORS
from psdb_query.filters import Filter, compile_filter

_VALUES_MAX: Final = 256


def context_of(collation: Collation | None, version: Version = LATEST) -> CompileContext:
    """Return the context for the parts of a statement that need no variables or scripts."""
    if collation is None and version is LATEST:
        return DEFAULT_CONTEXT
    return CompileContext(collation, version=version)


def cheap_filter(
    spec: Document, collation: Collation | None, version: Version = LATEST
) -> Filter | None:
    """Compile a filter, or return None unless it is valid and cheap."""
    if not _is_short(spec):
        return None
    try:
        compiled = compile_filter(spec, context_of(collation, version))
    except MongoError as error:
        without_traceback(error)
        return None
    return None if compiled.is_costly or compiled.near or compiled.text else compiled


def _is_short(spec: Document) -> bool:
    """Return whether a filter has few values, and any `$expr` only compares them to fields."""
    level: list[Any] = [spec]
    expressions: list[Any] = []
    left = _VALUES_MAX
    while level:
        if (left := left - sum(map(len, level))) < 0:
            return False
        expressions += [each["$expr"] for each in level if type(each) is dict and "$expr" in each]
        level = [
            value
            for each in level
            for value in (each.values() if type(each) is dict else each)
            if type(value) in (dict, list)
        ]
    return _only_compares(expressions)


def _only_compares(expression: Any) -> bool:
    if type(expression) is dict:
        return TOTAL_OPERATORS.issuperset(expression) and _only_compares([*expression.values()])
    if type(expression) is list:
        return all(map(_only_compares, expression))
    return not (type(expression) is str and expression.startswith("$$"))
