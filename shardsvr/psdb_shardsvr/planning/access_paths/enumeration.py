"""Candidate plan enumeration: index scans, skip scans, `$or` unions and index-provided sorts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from math import prod
from operator import is_not
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds.index import Predicates, conjuncts
from psdb_query.bounds.intervals import UNBOUNDED, FieldBounds, looseness
from psdb_query.bounds.ranges import KeyRanges
from psdb_query.filters import tree
from psdb_query.filters.conditions import Junction, required_conditions
from psdb_query.sorting import Sorter
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths import wildcard
from psdb_shardsvr.planning.eligibility import selects_whole_index
from psdb_shardsvr.planning.indexes import (
    GEO_KINDS,
    SCANNABLE_KINDS,
    Access,
    access_of,
    fields_of,
    layout_of,
    usable_indexes,
)
from psdb_shardsvr.planning.key_filter import FilteredIndexScan, is_on_keys
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.outlines import Outline
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.shapes import Shape, filter_shape
from psdb_shardsvr.planning.stages.combining import MergeOrder
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending

MERGED_SCANS_MAX: Final = 200
"""The maximum number of index scans that a SORT_MERGE stage merges."""
OR_BRANCHES_MAX: Final = 1000
_NO_FURTHER_FIELD: Final = 3.5
"""The `looseness` of an index's end: worse than any bounds, and better than an unbounded field."""


class Candidate(Struct, frozen=True):
    """An access path: the part of a plan below sort, skip, limit and projection.

    Args:
        node: The root node, which produces records.
        sorted: Whether the records are already in the query's sort order.
        access: The index access, if the plan uses exactly one index.
    """

    node: Node
    sorted: bool = False
    access: Access | None = None


@pausable
def residual_of(predicates: Predicates, answered: frozenset[int]) -> tree.Node | None:
    """Return the residual filter: the conjuncts that the index bounds do not enforce."""
    return conjunction(
        [node for number, node in enumerate(paced(predicates.conjuncts)) if number not in answered]
    )


def conjunction(conjuncts: list[tree.Node]) -> tree.Node | None:
    """Return the conjunction of the nodes, or None if the list is empty."""
    if not conjuncts:
        return None
    return conjuncts[0] if len(conjuncts) == 1 else tree.And(tuple(conjuncts))


@pausable
def candidates(query: Query, predicates: Predicates, *, unions: bool = True) -> list[Candidate]:
    """Return the candidate plans that use an index, if any. A unique lookup has no rivals."""
    by_path = predicates.by_path
    ordered = query.sort.paths if query.sort is not None else ()
    found: list[Candidate] = []
    for index in usable_indexes(query):
        if index.kind == "wildcard":
            found += wildcard_candidates(query, index, predicates)
        if index.kind not in SCANNABLE_KINDS:
            continue
        if layout_of(index).leading in by_path or any(
            path in index.key_pattern for path in ordered
        ):
            access = access_of(query, index, predicates)
            if access is not None and access.is_unique_lookup:
                return from_access(query, access, predicates)
            if access is not None:
                found += from_access(query, access, predicates)
    return found + or_candidates(query, predicates) if unions else found


@pausable
def candidates_like(query: Query, predicates: Predicates, winner: Outline) -> list[Candidate]:
    """Return the candidates that use only the indexes of a cached winner."""
    allowed = winner.indexes if query.allowed is None else winner.indexes & query.allowed
    query = replace(query, allowed=allowed)
    if nodes.Or.stage in winner.stages:
        return or_candidates(query, predicates)
    return (
        candidates(query, predicates, unions=winner.may_be_union)
        or whole_index_candidates(query, predicates, is_required=False)
    ) + skip_scan_candidates(query, predicates)


def wildcard_candidates(query: Query, index: Index, predicates: Predicates) -> list[Candidate]:
    """Return one candidate for each queried path that a wildcard index covers."""
    return [
        _candidate(access, access.scan(), predicates, is_sorted=False)
        for access in wildcard.accesses(query, index, predicates)
    ]


def from_access(query: Query, access: Access, predicates: Predicates) -> list[Candidate]:
    """Return the candidates that use one index, for its bounds or for its order."""
    direction = sort_direction(query.sort, access) if query.sort is not None else None
    if direction is None and access.is_useful and query.sort is not None:
        merged = merge_sort_plan(query.sort, access)
        if merged is not None:
            # The merge reads the same entries as the plain scan below and needs no blocking sort.
            return [_candidate(access, merged, predicates, is_sorted=True)]
    if access.is_useful or direction is not None:
        scan = access.scan(reverse=direction == "backward")
        return [_candidate(access, scan, predicates, is_sorted=direction is not None)]
    return []


def _candidate(access: Access, scan: Node, predicates: Predicates, *, is_sorted: bool) -> Candidate:
    return Candidate(with_fetch(access, scan, predicates), is_sorted, access)


@pausable
def with_fetch(access: Access, scan: Node, predicates: Predicates) -> Node:
    """Wrap an index scan in a FETCH node with the residual filter."""
    index, bounds = access.index, access.bounds
    arrays = access.array_state if index.kind == "btree" else None
    if access.exact:
        is_checked = index.multikey and arrays is None
        return nodes.Fetch(scan, None, (index,), checked=is_checked, array_state=arrays)
    rest = [n for at, n in enumerate(paced(predicates.conjuncts)) if at not in bounds.answered]
    if type(scan) is nodes.IndexScan and not access.is_unique_lookup:
        on_keys = [node for node in rest if is_on_keys(access, node)]
        if (condition := conjunction(on_keys)) is not None:
            scan = FilteredIndexScan(*astuple(scan), filter=condition)
            rest = [node for node in rest if not is_on_keys(access, node)]
    if index.kind == "2dsphere" and index.multikey:  # otherwise it has only points
        left = conjunction([_validated(node, index) for node in paced(predicates.conjuncts)])
        return nodes.Fetch(scan, conjunction(rest), (index,), True, left, access.array_state)
    known = bounds.answered | bounds.enforced
    if not known or index.kind != "btree" or (index.multikey and arrays is None):
        return nodes.Fetch(scan, conjunction(rest), (index,))
    left = residual_of(predicates, known)
    return nodes.Fetch(scan, conjunction(rest), (index,), left is not None, left, arrays)


def _validated(node: tree.Node, index: Index) -> tree.Node:
    """Mark a condition on shapes that were validated when the index made their keys."""
    if isinstance(node, (tree.GeoIntersects, tree.GeoWithin)):
        return replace(node, is_validated=index.key_pattern.get(node.path) == "2dsphere")
    return node


def whole_index_candidates(
    query: Query, predicates: Predicates, *, is_required: bool
) -> list[Candidate]:
    """Return scans of indexes whose first field has a predicate without bounds, such as `$exists`.

    They are slower than a collection scan, but MongoDB uses them, which shows in `explain` and in
    the order of the results. `is_required` admits every eligible index, for `notablescan`.
    """
    return [
        _candidate(access, access.scan(), predicates, is_sorted=False)
        for index in usable_indexes(query)
        if index.kind in ("btree", "hashed")
        and (is_required or selects_whole_index(predicates, layout_of(index).leading))
        and (access := access_of(query, index, predicates)) is not None
        and access.eligible
    ]


def may_skip(query: Query, predicates: Predicates) -> bool:
    """Return whether a skip scan is possible: only non-leading fields of an index have bounds."""
    by_path = predicates.by_path
    return query.filter.context.skip_scans and any(
        index.kind in SCANNABLE_KINDS
        and layout_of(index).leading not in by_path
        and any(path in by_path for path in index.key_pattern)
        for index in usable_indexes(query)
    )


def skip_scan_candidates(query: Query, predicates: Predicates) -> list[Candidate]:
    """Return skip scans over the indexes that have bounds on non-leading fields only."""
    if not query.filter.context.skip_scans:
        return []
    found = []
    for index in usable_indexes(query):
        if not any(path in predicates.by_path for path in index.key_pattern):
            continue
        access = access_of(query, index, predicates)
        if access is None or access.is_useful or access.ranges.check is None:
            continue
        scan = access.scan()
        found.append(_candidate(access, scan, predicates, is_sorted=False))
    return found


# Plans for `$or`.


@pausable
def or_candidates(
    query: Query, predicates: Predicates, hinted: Index | None = None
) -> list[Candidate]:
    """Return the plans that scan an index for each `$or` branch; none if a branch has no index."""
    indexes = list(usable_indexes(query)) if hinted is None else [hinted]
    for number, conjunct, branches in _disjunctions(predicates):
        if not 0 < len(branches) <= OR_BRANCHES_MAX:
            continue
        rest = [
            node for position, node in enumerate(paced(predicates.conjuncts)) if position != number
        ]
        is_rooted = not rest and isinstance(conjunct, tree.Or)
        rest = [node for node in rest if type(node) is not tree.Guard]
        choices = []
        preferred: dict[Shape, list[Index]] = {}
        for child in paced(branches, 100):
            # Branches of one shape nearly always prefer the same indexes, so those go first.
            shape = filter_shape(child)
            accesses = _branch(query, child, rest, preferred[shape]) if shape in preferred else []
            if not accesses:
                if not (accesses := _branch(query, child, rest, indexes)):
                    break
                preferred[shape] = _preferred_indexes(query.sort, accesses)
            choices.append(accesses)
        else:
            return _unions(query, choices, predicates, rooted=is_rooted)
    return []


def _preferred_indexes(sort: Sorter | None, accesses: list[Access]) -> list[Index]:
    """Return the indexes of a branch's most selective access, and of those in sort order."""
    best, *others = accesses
    ordered = [each for each in others if sort is not None and _ordered_scans(sort, each)]
    return list(dict.fromkeys(access.index for access in (best, *ordered)))


@pausable
def _disjunctions(predicates: Predicates) -> Iterator[tuple[int, tree.Node, Sequence[tree.Node]]]:
    """Yield the position of each conjunct, the conjunct, and branches of which it requires one."""
    for number, conjunct in enumerate(paced(predicates.conjuncts)):
        yield number, conjunct, _alternatives(conjunct)
        for condition in required_conditions(conjunct):
            # Alternatives for one path are the bounds of a single scan.
            if isinstance(condition, Junction) and len(condition.node.expression.paths) > 1:
                yield number, conjunct, [part.node for part in condition.parts]


def _alternatives(node: tree.Node) -> Sequence[tree.Node]:
    """Return the branches of an `$or`, also of one in `$elemMatch`. A match satisfies one."""
    if isinstance(node, tree.ElemMatchObject):
        inner = next(filter(None, map(_alternatives, conjuncts(node.child))), ())
        return [tree.ElemMatchObject(node.path, branch) for branch in inner[: OR_BRANCHES_MAX + 1]]
    return node.children if isinstance(node, tree.Or) else ()


@pausable
def _branch(
    query: Query, child: tree.Node, rest: list[tree.Node], indexes: list[Index]
) -> list[Access]:
    """Return the accesses that the branch's own predicates can bound, the most selective first."""
    branch_predicates = Predicates(child, query.env)
    all_predicates = Predicates(tree.And((child, *rest)), query.env) if rest else branch_predicates
    accesses = [
        access
        for index in indexes
        for access in _branch_accesses(query, index, branch_predicates, all_predicates)
    ]
    return sorted(accesses, key=selectivity_rank)


@pausable
def _branch_accesses(
    query: Query, index: Index, branch_predicates: Predicates, all_predicates: Predicates
) -> Iterator[Access]:
    """Yield the accesses to an index that the branch's own predicates can bound."""
    if index.kind == "wildcard":
        yield from wildcard.accesses(query, index, branch_predicates)
    elif (leading := layout_of(index).leading) in branch_predicates.by_path:
        access = access_of(query, index, all_predicates)
        if access is None:
            return
        is_whole = index.kind == "btree" and selects_whole_index(branch_predicates, leading)
        if access.is_useful or (is_whole and access.eligible):
            yield access


def selectivity_rank(access: Access) -> tuple[float, ...]:
    """Return a sort key that orders index accesses from most to least selective."""
    ranks = [float(looseness(part)[0]) for part in access.bounds.fields]
    return (0.0 if access.is_unique_lookup else 1.0, *ranks, _NO_FURTHER_FIELD)


@pausable
def _unions(
    query: Query, choices: list[list[Access]], predicates: Predicates, *, rooted: bool
) -> list[Candidate]:
    """Return the union of the best accesses of the branches, a merge in sort order, or both."""
    found = []
    best = [accesses[0] for accesses in choices]
    merged = None if query.sort is None else _merged_branches(query.sort, choices)
    if merged is not None:
        found.append(Candidate(_fetch_union(*merged, predicates, rooted=rooted), sorted=True))
    if merged is None or any(map(is_not, merged[1], best)):
        union = nodes.Or(tuple(access.scan() for access in best))
        found.append(Candidate(_fetch_union(union, best, predicates, rooted=rooted)))
    return found


@pausable
def _merged_branches(
    sort: Sorter, choices: list[list[Access]]
) -> tuple[nodes.SortMerge, list[Access]] | None:
    """Return a SORT_MERGE and its accesses, if every branch can be scanned in sort order."""
    scans: list[nodes.IndexScan] = []
    keys: list[MergeOrder] = []
    chosen = []
    for accesses in paced(choices, 100):
        for access in accesses:
            if (merge := _ordered_scans(sort, access)) is not None:
                break
        if merge is None or len(scans) + len(merge.scans) > MERGED_SCANS_MAX:
            return None
        scans += merge.scans
        keys += merge.keys
        chosen.append(access)
    is_forward = not any(key.reverse for key in keys)
    return nodes.SortMerge(tuple(scans), tuple(keys), sort.spec, sorts_union=is_forward), chosen


@pausable
def _fetch_union(
    entries: Node, branches: list[Access], predicates: Predicates, *, rooted: bool
) -> Node:
    indexes = tuple(branch.index for branch in branches)
    exact = all(branch.exact for branch in branches)  # but for a shard filter
    guard = next((node for node in predicates.conjuncts if type(node) is tree.Guard), None)
    residual = guard if exact else residual_of(predicates, frozenset())
    is_trusted = exact and not any(index.multikey for index in indexes)
    checked, unanswered = guard is not None or not is_trusted, guard if is_trusted else None
    union: Node = nodes.Fetch(entries, residual, indexes, checked, unanswered)
    return nodes.Subplan(union) if rooted else union


# Sort orders provided by an index.


def sort_direction(sort: Sorter, access: Access) -> str | None:
    """Return the scan direction that produces the sort order, or None if neither does."""
    sort_keys = _sort_keys(sort)
    if sort_keys is None or not _preserves_order(access, sort):
        return None
    fixed = _fixed_fields(access, points_max=1)
    return _direction(sort_keys, access, fixed)


def _sort_keys(sort: Sorter) -> list[tuple[str, bool]] | None:
    if sort.needs_meta or not sort.parts:
        return None
    return [(part.path, part.ascending) for part in sort.parts]


def _preserves_order(access: Access, sort: Sorter) -> bool:
    index = access.index
    if index.kind in GEO_KINDS:
        return False
    if not access.same_collation:
        bounds = dict(zip(index.key_pattern, access.bounds.fields, strict=False))
        if index.kind != "btree" or any(
            bounds.get(path, UNBOUNDED).may_hold_text for path in sort.paths
        ):
            return False
    return all(column.point_key is None for column in access.columns)


def _fixed_fields(access: Access, *, points_max: int) -> int:
    """Count the leading fields whose bounds consist of at most `points_max` point values."""
    count = 0
    for part in access.bounds.fields:
        if not part.is_points or not 1 <= len(part.intervals) <= points_max:
            break
        count += 1
    return count


def _direction(sort_keys: list[tuple[str, bool]], access: Access, fixed: int) -> str | None:
    """Match the sort keys against the index fields, the first `fixed` of which are constant."""
    pattern = [(name, not is_descending(value)) for name, value in access.index.key_pattern.items()]
    fields = fields_of(access.index)
    constant = {field.path for field in fields[:fixed] if not field.mask}
    position = 0
    direction: str | None = None
    used: list[int] = []
    for path, ascending in sort_keys:
        while position < len(pattern) and position < fixed and pattern[position][0] != path:
            position += 1
        if position < len(pattern) and pattern[position][0] == path:
            if position >= fixed:
                this = "forward" if pattern[position][1] == ascending else "backward"
                if direction is not None and direction != this:
                    return None
                direction = this
            used.append(position)
            position += 1
        elif path not in constant:
            return None
    if not _arrays_keep_order(access, used, fixed):
        return None
    return direction or "forward"


def _arrays_keep_order(access: Access, used: list[int], fixed: int) -> bool:
    """Return whether a multikey scan reaches each record first through its sort key.

    A document with an array sorts by its smallest (or largest) element. The scan reaches that entry
    first only if the bounds do not exclude it and no earlier fixed field selects among the array's
    elements.
    """
    if not access.index.multikey:
        return True
    fields = fields_of(access.index)
    array_fields = [position for position in used if fields[position].mask]
    if any(position < fixed for position in array_fields):
        return False
    if not array_fields:
        return True
    if any(not access.bounds.fields[position].is_full for position in range(fixed, len(fields))):
        return False
    return not any(fields[position].mask for position in range(fixed))


def merge_sort_plan(sort: Sorter, access: Access) -> nodes.SortMerge | None:
    """Return a SORT_MERGE of one scan per combination of point values, if it gives the order."""
    merge = _ordered_scans(sort, access) if len(access.ranges.ranges) > 1 else None
    return merge if merge is not None and len(merge.scans) > 1 else None


def _ordered_scans(sort: Sorter, access: Access) -> nodes.SortMerge | None:
    """Split an access into scans that each fix the fields before those of the sort."""
    sort_keys = _sort_keys(sort)
    if sort_keys is None or not _preserves_order(access, sort):
        return None
    names, paths = list(access.index.key_pattern), [path for path, _ in sort_keys]
    if access.index.kind == "wildcard" or paths[0] not in names:
        return None
    fixed = names.index(paths[0])
    length = fixed + len(paths)
    if names[fixed:length] != paths or fixed > access.ranges.points:
        return None
    count = prod(len(part.intervals) for part in access.bounds.fields[:fixed])
    if count != 1 and not 1 < count == len(access.ranges.ranges) <= MERGED_SCANS_MAX:
        return None
    if (direction := _direction(sort_keys, access, fixed)) is None:
        return None
    reverse = direction == "backward"
    descending = tuple(column.descending for column in access.columns[:length])
    key = MergeOrder(descending, fixed, length == len(names), reverse)
    if count == 1:
        return nodes.SortMerge((access.scan(reverse=reverse),), (key,), sort.spec)
    return nodes.SortMerge(_point_scans(access, fixed, reverse=reverse), (key,) * count, sort.spec)


def _point_scans(access: Access, fixed: int, *, reverse: bool) -> tuple[nodes.IndexScan, ...]:
    """Return one scan for each combination of the fixed fields' values."""
    values = [
        part.intervals[::-1] if column.descending else part.intervals
        for part, column in zip(access.bounds.fields[:fixed], access.columns, strict=False)
    ]
    rest = access.bounds.fields[fixed:]
    check, points = access.ranges.check, access.ranges.points
    return tuple(
        access.scan(
            reverse=reverse,
            ranges=KeyRanges((key_range,), check, points),
            fields=(*(FieldBounds((interval,)) for interval in combination), *rest),
        )
        for combination, key_range in zip(product(*values), access.ranges.ranges, strict=True)
    )
