"""Restricted filters for contexts without a query plan: validators, array filters, listings."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext
from psdb_query.filters import tree
from psdb_query.filters.filter import Filter, compile_filter, walk

NEAR_OPERATORS: Final = ("$geoNear", "$near", "$nearSphere")


def has_operator(spec: Any, *names: str) -> bool:
    """Return whether a filter contains any of the named operators at any depth."""
    if type(spec) is list:
        return any(has_operator(item, *names) for item in paced(spec, 3))
    if type(spec) is dict:
        for name, value in spec.items():
            is_nested = type(value) in (dict, list) and (name[:1] != "$" or name in _NESTING)
            if name in names or (is_nested and has_operator(value, *names)):
                return True
    return False


def reject_near(spec: Any) -> None:
    """Raise error 5626500 if a filter contains a `$near` variant, even a malformed one."""
    if has_operator(spec, *NEAR_OPERATORS):
        raise _near_error()


def _near_error() -> MongoError:
    return MongoError(
        5626500,
        "$geoNear, $near, and $nearSphere are not allowed in this context, as these "
        "operators require sorting geospatial data. If you do not need sort, consider "
        "using $geoWithin instead. Check out "
        "https://dochub.mongodb.org/core/near-sort-operation and "
        "https://dochub.mongodb.org/core/nearSphere-sort-operation",
    )


_NESTING: Final = ("$all", "$and", "$elemMatch", "$id", "$nor", "$not", "$or")
"""The names with a `$` whose operands contain further conditions."""


def compile_restricted(spec: Any, ctx: CompileContext) -> Filter:
    """Compile a filter that must be usable as a plain predicate.

    Raises error 5626500 for `$near` and its variants, and BadValue (2) for `$text` and `$where`.
    """
    reject_near(spec)
    compiled = compile_filter(spec, ctx)
    reject_special(compiled.tree, allowed=(tree.ExprNode, tree.JsonSchema))
    return compiled


_SPECIAL: Final[dict[type, tuple[str, Code]]] = {
    tree.ExprNode: ("$expr", Code.QUERY_FEATURE_NOT_ALLOWED),
    tree.JsonSchema: ("$jsonSchema", Code.QUERY_FEATURE_NOT_ALLOWED),
    tree.Text: ("$text", Code.BAD_VALUE),
    tree.Where: ("$where", Code.BAD_VALUE),
}


def reject_special(root: tree.Node, allowed: tuple[type, ...] = ()) -> None:
    """Raise MongoDB's error for `$expr`, `$jsonSchema`, `$near`, `$text` or `$where`."""
    for node in walk(root):
        if type(node) in allowed:
            continue
        if isinstance(node, tree.Near):
            raise _near_error()
        if type(node) in _SPECIAL:
            name, code = _SPECIAL[type(node)]
            raise MongoError(code, f"{name} is not allowed in this context")
