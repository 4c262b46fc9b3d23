"""The rule for retrying an upsert that failed with a duplicate key.

Two concurrent upserts of one key may both find nothing and both insert, so one violates the unique
index. On a retry, it finds and updates the other's document. As in MongoDB, this applies only if
the filter consists of equalities on exactly the index's fields, with the conflicting values.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.filters.tree import And, Compare, Guard, Node

ATTEMPTS_MAX: Final = 100
"""The number of attempts after which the duplicate key error is reported."""


def should_retry(tree: Node, collation: Any, error: MongoError) -> bool:
    """Return whether a failed upsert should be retried.

    `tree` is the parsed filter, and `collation` the compiled collation or None.
    """
    if error.code != Code.DUPLICATE_KEY:
        return False
    pattern, values = error.extra.get("keyPattern"), error.extra.get("keyValue")
    if pattern is None or values is None:
        return False
    if (error.extra.get("collation") is None) != (collation is None):
        return False
    equalities: Document = {}
    for path, value in _equalities(tree):
        if path is None or path in equalities:
            return False
        equalities[path] = value
    return len(equalities) == len(pattern) and all(
        name in equalities and order.equal(equalities[name], values[name], collation)
        for name in pattern
    )


def _equalities(node: Node) -> Iterator[tuple[str | None, Any]]:
    """Yield the path and value of each equality, and a path of None for any other condition."""
    if isinstance(node, And):
        for child in node.children:
            yield from _equalities(child)
    elif isinstance(node, Compare) and node.op == "$eq":
        yield node.path, node.value
    elif isinstance(node, Guard):
        return  # the shard filter is not part of the user's query
    else:
        yield None, None
