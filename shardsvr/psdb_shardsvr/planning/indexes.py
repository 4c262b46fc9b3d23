"""Index eligibility and bounds for a query: sparse and partial indexes, collations, hints."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds.expr import ExprComparison
from psdb_query.bounds.index import IndexBounds, IndexField, Predicates, index_bounds
from psdb_query.bounds.intervals import FieldBounds
from psdb_query.bounds.ranges import FieldEncoding, KeyRanges, key_ranges
from psdb_query.context import COLLATABLE_TYPES, Collation
from psdb_query.filters import tree
from psdb_query.filters.filter import walk
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.eligibility import is_eligible
from psdb_shardsvr.planning.implication import implies
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import component, is_descending
from psdb_store.records.states import State

PLANNER_ERROR_PREFIX: Final = "error processing query: planner returned error :: caused by :: "
"""The prefix of planner error messages."""
SCANNABLE_KINDS: Final = frozenset(("2d", "2dsphere", "btree", "hashed"))
"""Index kinds whose keys have one component for each field of the key pattern."""
GEO_KINDS: Final = frozenset(("2d", "2dsphere"))
"""Geospatial index kinds. They index only documents that have a geometry, keyed by cell."""


class Access(Struct, frozen=True):
    """An index together with the bounds that a query puts on it.

    Args:
        index: The index.
        bounds: The intervals that the filter allows for each field.
        ranges: The same bounds as ranges of encoded keys.
        columns: The key encoding of each field.
        exact: Whether every entry within the bounds belongs to a matching document.
        same_collation: Whether the index orders strings as the query does.
        pattern: The key pattern for `explain`; for a wildcard index it names the queried path.
        eligible: Whether MongoDB would consider the index for the filter.
        array_state: That of a multikey index when the bounds were computed.
    """

    index: Index
    bounds: IndexBounds
    ranges: KeyRanges
    columns: tuple[FieldEncoding, ...]
    exact: bool
    same_collation: bool
    pattern: dict[str, Any]
    eligible: bool = True
    array_state: tuple[int, ...] | None = None

    @property
    def is_useful(self) -> bool:
        """Whether the leading field is bounded or a sparse index omits only non-matches."""
        narrows = self.bounds.is_useful or (self.index.sparse and self.bounds.present)
        return narrows and self.eligible

    @property
    def is_unique_lookup(self) -> bool:
        """Whether the access finds at most one document."""
        return (
            self.index.unique
            and self.index.partial is None
            and len(self.ranges.ranges) == 1
            and self.ranges.points == len(self.columns)
        )

    def scan(
        self,
        *,
        reverse: bool = False,
        ranges: KeyRanges | None = None,
        fields: tuple[FieldBounds, ...] | None = None,
    ) -> nodes.IndexScan:
        """Return a scan of all the bounds, or of the part that `ranges` and `fields` select."""
        return nodes.IndexScan(
            self.index,
            self.bounds.fields if fields is None else fields,
            self.ranges if ranges is None else ranges,
            self.pattern,
            reverse=reverse,
        )


def ready_indexes(collection: State) -> Iterator[Index]:
    """Yield the indexes that are fully built and not hidden."""
    for index in list(collection.indexes.values()):  # the caller may pause
        if not index.hidden and index.ready:
            yield index


def usable_indexes(query: Query) -> Iterator[Index]:
    """Yield the ready indexes that index filters and query settings allow for a query."""
    allowed = query.allowed
    for index in ready_indexes(query.collection):
        if allowed is None or index.name in allowed:
            yield index


@pausable
def access_of(
    query: Query, index: Index, predicates: Predicates, *, forced: bool = False
) -> Access | None:
    """Compute a query's bounds on an index. Return None if a scan could miss matches.

    Args:
        query: The query.
        index: The index.
        predicates: The predicates of the filter, or of one `$or` branch.
        forced: Whether a hint forces the index, even if it is sparse or partial and omits matches.
    """
    if index.kind not in SCANNABLE_KINDS:
        return None
    same = same_collation(index.collation, query.collation)
    if index.partial is not None and not forced:
        if not same or not implies(predicates, index.partial.tree, query.collation):
            return None
    fields, arrays = fields_of(index), index.array_state if index.multikey else None
    eligible = (
        forced
        or index.kind in GEO_KINDS
        or is_eligible(predicates, index, fields[0], same_collation=same)
    )
    if index.sparse and not eligible and not query.filter.context.skip_scans:
        return None
    found = bounds_on(index, predicates, fields, same=same)
    if (
        not forced
        and (index.sparse or index.kind in GEO_KINDS)
        and not _indexes_all_matches(fields, found)
    ):
        return None
    if (found.answered or found.enforced) and not query.filter.context.uses("trustedBounds"):
        found = replace(found, answered=frozenset(), enforced=frozenset())
    columns = layout_of(index).columns
    exact = len(found.answered) == len(predicates.conjuncts)
    ranges = key_ranges(found.fields, columns)
    return retain(
        Access(index, found, ranges, columns, exact, same, index.key_pattern, eligible, arrays)
    )


def _indexes_all_matches(fields: Sequence[IndexField], found: IndexBounds) -> bool:
    """Return whether a sparse or geospatial index has an entry for every matching document."""
    geo_bounds = [part for field, part in zip(fields, found.fields, strict=True) if field.places]
    return any(part.present for part in geo_bounds) if geo_bounds else found.present


def same_collation(left: Collation | None, right: Collation | None) -> bool:
    """Return whether two compiled collations define the same order."""
    return left is right or (left is not None and left == right)


@pausable
def bounds_on(
    index: Index, predicates: Predicates, fields: Sequence[IndexField], *, same: bool
) -> IndexBounds:
    """Compute bounds. Unless the collation is the `same`, comparisons of strings provide none."""
    usable = predicates if same else predicates.without(_depends_on_collation)
    return index_bounds(usable, fields, index.collation)


@pausable
def _depends_on_collation(predicate: tree.Node | ExprComparison) -> bool:
    if isinstance(predicate, ExprComparison):
        return not predicate.types.isdisjoint(COLLATABLE_TYPES)
    return any(
        (isinstance(node, tree.Compare) and type(node.value) in COLLATABLE_TYPES)
        or (isinstance(node, tree.In) and not COLLATABLE_TYPES.isdisjoint(map(type, node.values)))
        for node in paced(walk(predicate))
    )


class IndexLayout(Struct, frozen=True):
    """The immutable properties of an index, computed once.

    Args:
        fields: The fields for computing bounds, assuming that the index is not multikey.
        columns: The key encoding of each field.
        leading: The path of the first field.
    """

    fields: tuple[IndexField, ...]
    columns: tuple[FieldEncoding, ...]
    leading: str


_LAYOUTS: Final[WeakKeyDictionary[Index, IndexLayout]] = WeakKeyDictionary()


def layout_of(index: Index) -> IndexLayout:
    layout = _LAYOUTS.get(index)
    if layout is None:
        pattern = index.key_pattern.items()
        fields = tuple(_field(index, name, direction) for name, direction in pattern)
        columns = tuple(_column(direction, index) for _, direction in pattern)
        layout = _LAYOUTS[index] = IndexLayout(fields, columns, fields[0].path)
    return layout


def fields_of(index: Index) -> tuple[IndexField, ...]:
    """Return the fields of an index for computing bounds, with their multikey masks."""
    fields = layout_of(index).fields
    if not index.multikey:
        return fields
    masks = masks_of(index)
    return tuple(replace(field, mask=mask) for field, mask in zip(fields, masks, strict=True))


def _field(index: Index, name: str, direction: Any) -> IndexField:
    if direction == "2dsphere":
        from psdb_query.bounds.geo import sphere_bounds

        return IndexField(name, places=sphere_bounds)
    if direction == "2d":
        from psdb_query.bounds.geo import flat_bounds
        from psdb_store.indexes.geo import grid_of

        return IndexField(name, places=partial(flat_bounds, grid_of(index.spec)))
    return IndexField(name, points_only=direction == "hashed")


def masks_of(index: Index) -> tuple[int, ...]:
    """Return a bit mask per field of the path components that hold an array in any document."""
    masks = []
    for paths in index.multikey_paths.values():
        mask = 0
        for path in paths:
            mask |= 1 << path.count(".")
        masks.append(mask)
    return tuple(masks)


def _column(direction: Any, index: Index) -> FieldEncoding:
    if direction == "hashed":
        collation = index.collation
        return FieldEncoding(point_key=lambda value: component(value, "hashed", collation))
    return FieldEncoding(descending=is_descending(direction))


# Hints.


def hinted_index(collection: State, hint: Any) -> Index:
    """Return the index that a hint identifies. Raises BadValue (2) if there is none."""
    stored = collection.collection
    if stored.is_clustered and hint == stored.options["clusteredIndex"].get("name"):
        hint = {"_id": 1}  # the clustered index can have a custom name
    for index in ready_indexes(collection):
        if is_identified_by(index, hint):
            return index
    raise MongoError(
        Code.BAD_VALUE,
        PLANNER_ERROR_PREFIX + "hint provided does not correspond to an existing index",
    )


def is_identified_by(index: Index, identifier: Any) -> bool:
    """Return whether an index has the given name or key pattern."""
    if type(identifier) is str:
        return bool(index.name == identifier)
    return same_pattern(index.key_pattern, identifier)


def satisfies_partial_filter(query: Query, index: Index, predicates: Predicates) -> bool:
    """Return whether an index is not partial, or the query implies its partial filter."""
    return index.partial is None or implies(predicates, index.partial.tree, query.collation)


def same_pattern(left: dict[str, Any], right: Any) -> bool:
    """Return whether two key patterns have the same fields and directions in the same order."""
    return (
        type(right) is dict
        and list(left) == list(right)
        and all(order.equal(left[name], right[name]) for name in left)
    )
