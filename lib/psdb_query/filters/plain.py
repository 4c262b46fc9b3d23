"""Filters that only test documents: validators, array filters, filters of listings."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_query.context import CompileContext
from psdb_query.filters import tree
from psdb_query.filters.filter import Filter, compile_filter, walk

_NEAR: Final = ("$geoNear", "$near", "$nearSphere")


def has_operator(spec: Any, *names: str) -> bool:
    """Tell whether a filter has one of some operators, at any depth."""
    if type(spec) is list:
        return any(has_operator(item, *names) for item in spec)
    return type(spec) is dict and any(
        name in names or (name not in _OTHER_VALUES and has_operator(value, *names))
        for name, value in spec.items()
    )


def refuse_near(spec: Any) -> None:
    """Raise 5626500 for a filter with `$near` or its like, whatever else is wrong with them."""
    if has_operator(spec, *_NEAR):
        raise MongoError(
            5626500,
            "$geoNear, $near, and $nearSphere are not allowed in this context, as these "
            "operators require sorting geospatial data. If you do not need sort, consider "
            "using $geoWithin instead. Check out "
            "https://dochub.mongodb.org/core/near-sort-operation and "
            "https://dochub.mongodb.org/core/nearSphere-sort-operation",
        )


_OTHER_VALUES: Final = ("$eq", "$expr", "$gt", "$gte", "$in", "$lt", "$lte", "$ne", "$nin")


def compile_plain(spec: Any, ctx: CompileContext) -> Filter:
    """Compile a filter that only tests documents.

    Raises MongoError 5626500 for `$near` and its like, 2 for `$text` and `$where`.
    """
    refuse_near(spec)
    chosen = compile_filter(spec, ctx)
    for node in walk(chosen.tree):
        if isinstance(node, tree.Text | tree.Where):
            name = "$text" if isinstance(node, tree.Text) else "$where"
            raise MongoError(Code.BAD_VALUE, f"{name} is not allowed in this context")
    return chosen
