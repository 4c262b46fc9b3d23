"""Index bounds for a whole filter: assigning its predicates to the fields of one index.

A multikey index has one key per array element, and two predicates may be satisfied by different
elements. Their bounds must therefore be neither intersected on one field nor compounded across two
fields that traverse the same array, unless one `$elemMatch` on that array contains both.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from copy import copy
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.paths import array_index
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.bounds.expr import ExprComparison, comparison_bounds, comparisons
from psdb_query.bounds.intervals import (
    UNBOUNDED,
    BoundsScope,
    FieldBounds,
    all_of,
    field_bounds,
    looseness,
)
from psdb_query.context import Collation, Env
from psdb_query.filters import tree
from psdb_query.filters.branches import branches_of
from psdb_query.filters.conditions import normal_form
from psdb_query.filters.filter import walk


class IndexField(Struct, frozen=True):
    """One field of an index.

    Attributes:
        path: Its dotted path.
        mask: The multikey paths. Bit n is set if component n is an array in some document.
        points_only: Whether it supports only equality lookups, as a hashed field does.
        places: For a geospatial field, computes a condition's bounds; see `psdb_query.bounds.geo`.
    """

    path: str
    mask: int = 0
    points_only: bool = False
    places: Callable[[tree.Node], FieldBounds] | None = None


class IndexBounds(Struct, frozen=True):
    """The bounds of a filter on an index.

    Attributes:
        fields: The bounds of each field, in index order.
        answered: The positions in `Predicates.conjuncts` of the conjuncts that need no recheck.
        present: Whether a matching document must have at least one of the indexed fields.
        enforced: Further conjuncts that need no recheck, although MongoDB's plan has one.
    """

    fields: tuple[FieldBounds, ...]
    answered: frozenset[int]
    present: bool
    enforced: frozenset[int] = frozenset()

    @property
    def is_useful(self) -> bool:
        """Whether the leading field is bounded."""
        return not self.fields[0].is_full


_Scopes = tuple[tuple[int, str], ...]
"""The `$elemMatch` nodes that enclose a predicate, as (identity, path), outermost first."""


class _Predicate(Struct, frozen=True):
    node: tree.Node | ExprComparison
    conjunct: int
    scopes: _Scopes
    whole: bool
    """Whether the predicate is equivalent to its entire conjunct."""


class Predicates:
    """The predicates of a filter by path, collected once for all indexes."""

    __slots__ = ("by_path", "conjuncts")

    def __init__(self, node: tree.Node, env: Env, only: tree.Node | None = None) -> None:
        """Collect the predicates of all conjuncts, or of `only` that one."""
        self.conjuncts = conjuncts(node)
        self.by_path: dict[str, list[_Predicate]] = {}
        for number, conjunct in enumerate(paced(self.conjuncts, 4)):
            if only is not None and conjunct is not only:
                continue
            if isinstance(conjunct, tree.ExprNode):
                for found in comparisons(normal_form(conjunct), env):
                    self._add(found.path, _Predicate(found, number, (), found.is_whole))
            else:
                self._collect(conjunct, number, "", (), whole=True)

    def _collect(
        self, node: tree.Node, number: int, prefix: str, scopes: _Scopes, *, whole: bool
    ) -> None:
        if isinstance(node, tree.ElemMatchObject):
            if not _starts_with_array_index(node.child):
                path = prefix + node.path
                inner = (*scopes, (id(node), path))
                self._collect(node.child, number, path + ".", inner, whole=False)
        elif isinstance(node, tree.And):
            for child in paced(node.children, 4):
                self._collect(child, number, prefix, scopes, whole=False)
        else:
            for path, part in _projections(node):
                pace(2)
                if part is not None:
                    covers = whole and part is node
                    self._add(prefix + path, _Predicate(part, number, scopes, covers))

    def on_path(self, path: str) -> list[tree.Node | ExprComparison]:
        """Return the conditions that the filter implies for a path."""
        return [predicate.node for predicate in self.by_path.get(path, ())]

    def without(self, is_dropped: Callable[[tree.Node | ExprComparison], bool]) -> Predicates:
        """Return a copy in which some predicates provide no bounds."""
        result = copy(self)
        result.by_path = {
            path: [each for each in paced(found) if not is_dropped(each.node)]
            for path, found in paced(self.by_path.items())
        }
        return result

    def has_positive(self, path: str) -> bool:
        """Return whether a path has a predicate that MongoDB can answer from a sparse index."""
        return any(_is_positive(predicate.node) for predicate in self.by_path.get(path, ()))

    def _add(self, path: str, predicate: _Predicate) -> None:
        self.by_path.setdefault(path, []).append(predicate)


def _is_positive(node: tree.Node | ExprComparison) -> bool:
    if isinstance(node, tree.ElemMatchValue):
        return any(map(_is_positive, paced(node.children)))
    return not isinstance(node, (tree.Bits, tree.Nor, tree.Not, tree.Size))


def conjuncts(node: tree.Node) -> list[tree.Node]:
    """Return the conjuncts of a node, flattening nested conjunctions."""
    if not isinstance(node, tree.And):
        return [node]
    return [part for child in paced(node.children) for part in conjuncts(child)]


def _projections(node: tree.Node) -> list[tuple[str, tree.Node | None]]:
    """Return the result of `project` for each path. A `$nor` is traversed only once for all."""
    if (branches := branches_of(node)) is not None and branches.are_compound_keys:
        return [(path, tree.In(path, tuple(values))) for path, values in branches.columns.items()]
    paths = _paths(node)
    if not isinstance(node, tree.Nor) or len(paths) < 2:
        return [(path, project(node, path)) for path in paths]
    kept: dict[frozenset[str], list[tree.Node]] = {}
    for child in paced(node.children, 4):
        kept.setdefault(frozenset(_whole_paths(child)), []).append(child)
    found = ((path, kept.get(frozenset((path,)))) for path in paced(paths, 2))
    return [(path, tree.Nor(tuple(children))) for path, children in found if children]


def _paths(node: tree.Node) -> list[str]:
    """Return the distinct paths of a node's predicates, except inside an object `$elemMatch`."""
    return list(dict.fromkeys(_walk_paths(node)))


def _walk_paths(node: tree.Node) -> Iterator[str]:
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        for child in paced(node.children):
            yield from _walk_paths(child)
    elif isinstance(node, tree.Not):
        yield from _walk_paths(node.child)
    elif isinstance(node, _WITH_BOUNDS):
        yield node.path


_WITH_BOUNDS: Final = (
    tree.Bits,
    tree.Compare,
    tree.ElemMatchValue,
    tree.Exists,
    tree.GeoIntersects,
    tree.GeoWithin,
    tree.In,
    tree.Mod,
    tree.Regex,
    tree.Type,
)


def _starts_with_array_index(node: tree.Node) -> bool:
    """Return whether a path inside an `$elemMatch` may start with an index into a nested array."""
    if isinstance(node, tree.ElemMatchObject):
        return array_index(node.path.split(".", 1)[0]) is not None
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        return any(map(_starts_with_array_index, paced(node.children)))
    if isinstance(node, tree.Not):
        return _starts_with_array_index(node.child)
    if isinstance(node, _WITH_BOUNDS):
        return array_index(node.path.split(".", 1)[0]) is not None
    return False


def project(node: tree.Node, path: str) -> tree.Node | None:
    """Return the condition that a node implies for one path, or None if there is none.

    The result is the node itself or a weaker condition: it matches every document that the node
    matches.
    """
    if isinstance(node, _WITH_BOUNDS):
        return node if node.path == path else None
    if isinstance(node, tree.Always):
        return node
    if isinstance(node, tree.Not):
        return node if set(_whole_paths(node.child)) == {path} else None
    if isinstance(node, tree.And):
        return _rebuilt(node, [project(child, path) for child in paced(node.children, 2)], tree.And)
    if isinstance(node, tree.Nor):
        kept = [child for child in paced(node.children, 2) if set(_whole_paths(child)) == {path}]
        if len(kept) == len(node.children):
            return node
        return tree.Nor(tuple(kept)) if kept else None
    if isinstance(node, tree.Or):
        parts = []
        for child in node.children:  # stop early, because each branch may have its own path
            pace(2)
            if (part := project(child, path)) is None:
                return None
            parts.append(part)
        return _rebuilt(node, parts, tree.Or)
    return None


def _rebuilt(
    node: tree.And | tree.Or, parts: Sequence[tree.Node | None], make: type[tree.And | tree.Or]
) -> tree.Node | None:
    if all(part is child for part, child in zip(paced(parts), node.children, strict=True)):
        return node
    kept = tuple(part for part in paced(parts) if part is not None)
    return make(kept) if kept else None


def _whole_paths(node: tree.Node) -> Iterator[str]:
    """Yield the paths of all predicates, with `""` for a predicate that provides no bounds."""
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        for child in paced(node.children):
            yield from _whole_paths(child)
    elif isinstance(node, tree.Not):
        yield from _whole_paths(node.child)
    elif isinstance(node, _WITH_BOUNDS):
        yield node.path
    elif not isinstance(node, tree.Always):
        yield ""


# Assigning predicates to index fields


class _Choice(Struct, frozen=True):
    bounds: FieldBounds
    answered: frozenset[int] = frozenset()
    scopes: frozenset[tuple[int, str]] = frozenset()
    enforced: frozenset[int] = frozenset()


_NO_CHOICE: Final = _Choice(UNBOUNDED)


def index_bounds(
    predicates: Predicates, fields: Sequence[IndexField], collation: Collation | None = None
) -> IndexBounds:
    """Compute the bounds of a filter on an index.

    Args:
        predicates: The predicates of the whole filter.
        fields: The fields of the index, in order.
        collation: The index's collation, which must equal the query's if strings are compared.
    """
    chosen: list[_Choice] = []
    for number, field in enumerate(fields):
        found = predicates.by_path.get(field.path)
        if not found:
            chosen.append(_NO_CHOICE)
            continue
        choices = _choices(found, field, collation)
        if field.mask and field.places is None:
            shared = [
                (choice, array)
                for other, choice in zip(fields[:number], chosen, strict=True)
                if (array := _shared_array(other, field)) is not None and not choice.bounds.is_full
            ]
            choices = [choice for choice in choices if _can_compound(choice, shared)]
        chosen.append(min(choices, key=lambda choice: looseness(choice.bounds), default=_NO_CHOICE))
    answered = frozenset().union(*(choice.answered for choice in chosen))
    present = any(choice.bounds.present for choice in chosen)
    enforced = frozenset().union(*(choice.enforced for choice in chosen))
    return IndexBounds(tuple(choice.bounds for choice in chosen), answered, present, enforced)


def _can_compound(choice: _Choice, shared: list[tuple[_Choice, str]]) -> bool:
    """Return whether an `$elemMatch` ties a choice to each earlier choice on the same array."""
    return all(
        any(path == array and (number, path) in other.scopes for number, path in choice.scopes)
        for other, array in shared
    )


def _shared_array(left: IndexField, right: IndexField) -> str | None:
    """Return the path of the innermost array that both fields traverse, or None."""
    both = left.mask & right.mask
    found = None
    parts = right.path.split(".")
    for at, (a, b) in enumerate(zip(left.path.split("."), parts, strict=False)):
        if a != b:
            break
        if both >> at & 1:
            found = ".".join(parts[: at + 1])
    return found


def _choices(
    found: list[_Predicate], field: IndexField, collation: Collation | None
) -> list[_Choice]:
    """Return the bounds of each set of predicates that may be intersected on a field."""
    scope = BoundsScope(collation, multikey=field.mask != 0)
    if field.places is not None:
        # A shape is indexed under many cells, so the bounds of two conditions cannot be
        # intersected.
        nodes = [
            predicate.node
            for predicate in paced(found)
            if not isinstance(predicate.node, ExprComparison)
        ]
        return [_Choice(field.places(node)) for node in nodes]
    if not field.mask:
        return [_choice(found, field, scope)]
    parts = field.path.split(".")
    innermost = ".".join(parts[: field.mask.bit_length()])
    groups: dict[Any, list[_Predicate]] = {}
    for number, predicate in enumerate(paced(found)):
        group = next((s for s in predicate.scopes if s[1] == innermost), number)
        groups.setdefault(group, []).append(predicate)
    return [_choice(group, field, scope) for group in groups.values()]


def _choice(found: list[_Predicate], field: IndexField, scope: BoundsScope) -> _Choice:
    parts = [_bounds_of(predicate, scope) for predicate in paced(found, 4)]
    if field.mask and _has_array_index(field.path):
        # The index reads a numeric component as an array index. A filter also reads it as a field
        # name, which may be missing.
        parts = [part if part.present else UNBOUNDED for part in parts]
    if field.path[-1:].isdigit() and _has_array_index(field.path):
        # An array at that position is one key, so its elements have none.
        nested = map(_matches_elements, paced(found))
        parts = [UNBOUNDED if is_in else part for is_in, part in zip(nested, parts, strict=True)]
    if field.points_only:
        pairs = [
            (predicate, part)
            for predicate, part in zip(paced(found), parts, strict=True)
            if part.is_points
        ]
        if not pairs:
            return _NO_CHOICE
        points = all_of(part for _, part in pairs)
        return _Choice(FieldBounds(points.intervals, present=points.present))
    exact = [
        each for each, part in zip(paced(found), parts, strict=True) if each.whole and part.exact
    ]
    answered = frozenset(each.conjunct for each in exact if type(each.node) is not ExprComparison)
    # An expression reads a numeric component only as a field name.
    is_enforced = len(exact) > len(answered) and not _has_array_index(field.path)
    enforced = frozenset(each.conjunct for each in exact if is_enforced) - answered
    scopes = set(found[0].scopes).intersection(
        *(predicate.scopes for predicate in paced(found[1:], 4))
    )
    return _Choice(all_of(parts), answered, frozenset(scopes), enforced)


def _matches_elements(predicate: _Predicate) -> bool:
    nodes = () if isinstance(predicate.node, ExprComparison) else walk(predicate.node)
    return any(type(node) is tree.ElemMatchValue for node in nodes)


def _has_array_index(path: str) -> bool:
    return any(array_index(part) is not None for part in path.split("."))


def _bounds_of(predicate: _Predicate, scope: BoundsScope) -> FieldBounds:
    node = predicate.node
    if isinstance(node, ExprComparison):
        return comparison_bounds(node, scope)
    return field_bounds(node, scope)
