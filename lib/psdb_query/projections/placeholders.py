"""Keeps the position of a field that one projection removes and the next one sets again.

MongoDB only marks such a field as missing, so it reappears where it was. Here the first projection
leaves a placeholder as the field's value, which a later stage always overwrites or removes. That is
MISSING if the later stage is the next projection, and otherwise null, which no stage then reads.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.projections import tree
from psdb_query.projections.execute import Apply, has_computed

if TYPE_CHECKING:
    from psdb_query.projection import Projection

_MAY_RETURN_MISSING: Final = frozenset(
    ("$arrayElemAt", "$cond", "$first", "$getField", "$ifNull", "$last", "$let", "$switch")
)


def overwritten_names(projection: Projection) -> frozenset[str]:
    """Return the top-level fields that a `$set` writes, or none if it would see placeholders."""
    if projection.kind != "addition" or _reads_root(projection.tree):
        return frozenset()
    return frozenset(projection.tree.children)


def computed_names(projection: Projection) -> frozenset[str]:
    """Return the top-level fields that a `$set` replaces if they are null or missing."""
    return frozenset(projection.tree.children if projection.kind == "addition" else ())


def _reads_root(node: tree.Fields | tree.Leaf) -> bool:
    if isinstance(node, tree.Fields):
        return any(map(_reads_root, node.children.values()))
    return isinstance(node, tree.Compute) and "" in node.expression.paths


def removable_names(projection: Projection, *, after_changes: bool) -> frozenset[str]:
    """Return the top-level fields whose position MongoDB remembers if the projection removes them.

    Args:
        after_changes: Whether an earlier stage has modified the documents. Otherwise, MongoDB
            applies an exclusion to their BSON and remembers nothing.
    """
    return frozenset(
        name
        for name, child in paced(projection.tree.children.items(), 2)
        if (isinstance(child, tree.Compute) and may_be_missing(projection.spec.get(name)))
        or (isinstance(child, tree.Drop) and after_changes and projection.kind == "exclusion")
        or (isinstance(child, tree.Fields) and _drops_scalars(projection, child))
    )


def _drops_scalars(projection: Projection, child: tree.Fields) -> bool:
    """Return whether a field is removed if it is a scalar, as with `{"a.b": 1}`, but remembered."""
    return projection.kind == "inclusion" and bool(projection.added) and not has_computed(child)


def may_be_missing(spec: Any) -> bool:
    """Return whether an expression can evaluate to a missing value."""
    if type(spec) is dict:
        return not _MAY_RETURN_MISSING.isdisjoint(spec)
    return type(spec) is str and spec.startswith("$")


def with_placeholders(projection: Projection, placeholders: Mapping[str, Any]) -> Apply:
    """Return a variant of `projection.apply` that leaves these values instead of no field."""
    apply, children = projection.apply, projection.tree.children
    computed = [
        name
        for name, child in paced(children.items())
        if isinstance(child, tree.Compute | tree.Fields)
    ]
    # An inclusion puts a computed field after the kept ones, even if the input has that field.
    moved = {name for name in computed if isinstance(children[name], tree.Compute)}
    moved = moved if projection.kind == "inclusion" else set()

    def apply_with_placeholders(document: Document, env: Env) -> Document:
        result = apply(document, env)
        if result.keys() >= placeholders.keys():
            return result
        order = [*(name for name in document if name not in moved), *computed]
        return in_order({**placeholders, **result}, order)

    return apply_with_placeholders


def in_order(document: Document, names: Iterable[str]) -> Document:
    """Return the fields of a document that are among `names`, in that order."""
    return {name: document[name] for name in names if name in document}
