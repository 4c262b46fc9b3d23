"""Validation of the filter expression of a partial index."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_query.filters import tree
from psdb_query.filters.filter import walk

_LEAVES: Final = (
    tree.Compare, tree.Exists, tree.GeoIntersects, tree.GeoWithin, tree.In, tree.Type,
)  # fmt: skip


_CODES: Final[dict[type, int]] = {
    tree.ExprNode: Code.QUERY_FEATURE_NOT_ALLOWED,
    tree.JsonSchema: Code.QUERY_FEATURE_NOT_ALLOWED,
    tree.Text: Code.BAD_VALUE,
}


def check_partial(node: Any) -> None:
    """Raise if a filter uses an operator that partial indexes do not support.

    The supported ones are `$and`, `$or`, comparisons, `$in` without regular expressions, `$exists:
    true`, `$type`, `$geoWithin` and `$geoIntersects`. The error is normally CannotCreateIndex (67).
    """
    # MongoDB rejects the operators in `_CODES` while it parses, before it looks at the others.
    pending = [node, *(each for each in walk(node) if type(each) in _CODES)]
    while pending:
        current = pending.pop()
        if isinstance(current, (tree.And, tree.Or)):
            pending.extend(current.children)
        elif not isinstance(current, _LEAVES) or (isinstance(current, tree.In) and current.regexes):
            raise MongoError(
                _CODES.get(type(current), Code.CANNOT_CREATE_INDEX),
                f"unsupported expression in partial index: {type(current).__name__}",
            )
