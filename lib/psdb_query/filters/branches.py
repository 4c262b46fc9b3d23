"""The summary of a long `$or`, such as a permission check with one branch for each group.

The compiler, the index bounds and the planner all need the same facts about its branches. One pass
collects them, and the node keeps the result.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.scheduling.pausing import paced
from psdb_query.filters import tree

BRANCHES_MIN: Final = 16


class Branches(Struct, frozen=True):
    """What all branches of an `$or` have in common.

    Attributes:
        columns: For each path on which every branch has an equality, the value of each branch.
        paths: The paths of the conditions, if all are comparisons or `$in` without patterns.
        compiles: Whether all conditions are of kinds that compile without errors.
        are_compound_keys: Whether each branch is just equalities with scalars, on several paths.
    """

    columns: dict[str, list[Any]]
    paths: frozenset[str] | None
    compiles: bool
    are_compound_keys: bool


def branches_of(node: tree.Node) -> Branches | None:
    """Return the summary of a long `$or`, or None for any other node."""
    if type(node) is not tree.Or or len(node.children) < BRANCHES_MIN:
        return None
    known: dict[str, Branches] = vars(node)
    if "branches" not in known:  # `cached_property` would prevent pauses
        known["branches"] = _summarize(node.children)
    return known["branches"]


def _summarize(children: tuple[tree.Node, ...]) -> Branches:
    columns: dict[str, list[Any]] | None = None
    paths: set[str] = set()
    compiles = compares = are_keys = True
    for child in paced(children, 4):
        parts = child.children if type(child) is tree.And else (child,)
        equal: dict[str, Any] = {}
        for part in parts if len(parts) < BRANCHES_MIN else paced(parts):
            if type(part) is tree.Compare and part.op == "$eq":
                equal[part.path] = part.value
            elif type(part) is tree.Compare or (type(part) is tree.In and not part.regexes):
                paths.add(part.path)
            else:
                compares, compiles = False, compiles and type(part) is tree.Exists
        paths.update(equal)
        if are_keys:
            are_scalars = SCALAR_TYPES.issuperset(map(type, equal.values()))
            are_keys = are_scalars and 1 < len(parts) == len(equal)
        if columns is None:
            columns = {path: [] for path in equal}
        elif not columns.keys() <= equal.keys():
            columns = {path: column for path, column in columns.items() if path in equal}
        for path, column in columns.items():
            column.append(equal[path])
    return Branches(columns or {}, frozenset(paths) if compares else None, compiles, are_keys)
