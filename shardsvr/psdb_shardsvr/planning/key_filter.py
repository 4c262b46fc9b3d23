"""Filtering on index keys, which avoids fetching documents that cannot match.

Index bounds cannot express an unanchored regular expression, `$mod`, or an `$or` over several
fields. If such a condition involves only fields of the index, the scan evaluates it on the values
in each key. Only strings and numbers that are exact doubles are decoded. Any other key passes, so
the fetched documents are still checked against the whole filter.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.scheduling.pausing import paced
from psdb_query.bounds import keys
from psdb_query.filters import tree
from psdb_query.filters.branches import branches_of
from psdb_query.filters.build import Match, compile_match
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.indexes import Access, layout_of
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages import scanning

_LOGICAL: Final = (tree.And, tree.Nor, tree.Not, tree.Or)
_BY_VALUE: Final = (tree.Compare, tree.In, tree.Mod, tree.Regex)
"""The conditions that cannot distinguish values with equal keys, such as 1 and 1.0."""
_NUMBER: Final = order.bracket(order.RANK_NUMBER)[0][0]
_STRING: Final = order.bracket(order.RANK_STRING)[0][0]
_NUMBER_KEY_BYTES: Final = len(order.key(1))
_NAN: Final = order.key(float("nan"))
_double_at: Final = struct.Struct(">d").unpack_from


def is_on_keys(access: Access, condition: tree.Node) -> bool:
    """Return whether the keys of an index can decide a condition."""
    index = access.index
    if index.kind != "btree" or index.multikey or index.collation or not access.same_collation:
        return False
    paths = _paths_by_value(condition)
    return paths is not None and index.key_pattern.keys() >= paths


def _paths_by_value(node: tree.Node) -> frozenset[str] | None:
    """Return the paths of a condition, or None unless all of its parts are `_BY_VALUE`."""
    if (branches := branches_of(node)) is not None and branches.paths is not None:
        return branches.paths
    if not isinstance(node, _LOGICAL):
        return frozenset((node.path,)) if isinstance(node, _BY_VALUE) else None
    paths: set[str] = set()
    for child in paced((node.child,) if isinstance(node, tree.Not) else node.children):
        if (found := _paths_by_value(child)) is None:
            return None
        paths |= found
    return frozenset(paths)


class FilteredIndexScan(nodes.IndexScan, frozen=True, kw_only=True):
    """An index scan that drops the entries whose keys fail a condition."""

    filter: tree.Node

    def describe(self) -> Document:
        return nodes.filter_field(self.filter) | super().describe()

    def open(self, query: Query) -> scanning.IndexScan:
        return _FilteredScan(query, self)


class _FilteredScan(scanning.IndexScan):
    __slots__ = ("_descending", "_fields", "_matches")

    def __init__(self, query: Query, node: FilteredIndexScan) -> None:
        super().__init__(query.state, node.index, node.ranges, reverse=node.reverse)
        paths = _paths_by_value(node.filter) or ()
        self._fields = [
            (at, path.split(".")) for at, path in enumerate(node.pattern) if path in paths
        ]
        columns = layout_of(node.index).columns[: self._fields[-1][0] + 1 if paths else 0]
        self._descending = tuple(column.descending for column in columns)
        self._matches: Match = compile_match(node.filter, query.filter.context)

    def pull(self, want: int) -> list[tuple[bytes, int]]:
        pairs = super().pull(want)
        if self._index.multikey:  # since planning; one key no longer stands for the document
            return pairs
        kept, prefix, may_match = [], b"", True
        for pair in pairs:
            key = pair[0]
            if not (prefix and key.startswith(prefix)):  # equal values are adjacent
                ends = keys.component_ends(key, self._descending)
                prefix, may_match = key[: ends[-1]] if ends else b"", self._may_match(key, ends)
            if may_match:
                kept.append(pair)
        self.advanced -= len(pairs) - len(kept)
        return kept

    def _may_match(self, key: bytes, ends: list[int]) -> bool:
        document: Document = {}
        for at, parts in self._fields:
            part = key[ends[at - 1] if at else 0 : ends[at]]
            value = decoded_component(order.descending(part) if self._descending[at] else part)
            if value is MISSING:
                return True
            parent = document
            for name in parts[:-1]:
                parent = parent.setdefault(name, {})
            parent[parts[-1]] = value
        return self._matches(document, {})


def decoded_component(component: bytes) -> Any:
    """Decode a key component in its ascending form, or return MISSING."""
    if component[0] == _STRING:
        return component[1:-2].replace(b"\0\1", b"\0").decode()
    if component[0] != _NUMBER or len(component) != _NUMBER_KEY_BYTES or component == _NAN:
        return MISSING
    if component[1] & 0x80:
        return -_double_at(component, 1)[0]
    return _double_at(order.descending(component), 1)[0]
