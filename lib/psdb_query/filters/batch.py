"""Vectorized filter evaluation over batches of documents.

Conditions are evaluated on columns where possible. Each one narrows a selection vector, the list of
row numbers that still match. Conditions that need whole documents, such as `$expr`, JavaScript and
paths with array indexes, use the per-document predicate afterward.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress, filterfalse
from typing import Any, Final, TypeAlias

from msgspec import Struct

from psdb_query.context import CompileContext, Env
from psdb_query.filters import tree
from psdb_query.filters.build import compile_match, compile_test, is_leaf, looks_at_elements
from psdb_query.filters.columns import Column, Columns, Rows, columns_of, has_column
from psdb_query.filters.kernels import KERNELS

Batch: TypeAlias = Callable[[list[Any], Env], list[Any]]
"""A function of documents and an environment that returns the matching documents."""
Narrow: TypeAlias = Callable[[Columns, Rows], Rows]
"""A function that returns the matching subset of the selected rows."""


class ColumnarFilter(Struct, frozen=True):
    """A condition that is evaluated on the columns of `paths`."""

    paths: frozenset[str]
    narrow: Narrow


class BatchFilter(Struct, frozen=True):
    """A filter split into a columnar part and a per-document remainder. Either may be None."""

    columnar: ColumnarFilter | None
    rest: Batch | None

    def batch(self, documents: list[Any], env: Env) -> list[Any]:
        """Return the documents that match, in order."""
        if self.columnar is not None:
            columns = columns_of(documents, self.columnar.paths)
            documents = [
                documents[at] for at in self.columnar.narrow(columns, range(len(documents)))
            ]
        elif self.rest is None:
            return list(documents)
        return documents if self.rest is None else self.rest(documents, env)


def compile_scan(node: tree.Node, ctx: CompileContext) -> BatchFilter:
    parts = [(part, _compile_columnar(part, ctx)) for part in _conjuncts(node)]
    cheap_first = sorted(parts, key=lambda pair: isinstance(pair[0], tree.Regex))
    columnar_filters = [columnar for _, columnar in cheap_first if columnar is not None]
    # These keep their order: an `$expr` must not fail on a document that was already rejected.
    rest = [_by_documents(part, ctx) for part, columnar in parts if columnar is None]

    def all_of_rest(documents: list[Any], env: Env) -> list[Any]:
        for scan in rest:
            documents = scan(documents, env)
        return documents

    return BatchFilter(
        _all_of(columnar_filters) if columnar_filters else None, all_of_rest if rest else None
    )


def _conjuncts(node: tree.Node) -> list[tree.Node]:
    if isinstance(node, tree.And):
        return [part for child in node.children for part in _conjuncts(child)]
    return [node]


def _by_documents(node: tree.Node, ctx: CompileContext) -> Batch:
    if isinstance(node, tree.Guard):
        select = node.rule.select
        return lambda documents, _env: select(documents)
    match = compile_match(node, ctx)
    return lambda documents, env: [document for document in documents if match(document, env)]


def _compile_columnar(node: Any, ctx: CompileContext) -> ColumnarFilter | None:
    """Compile a condition for columnar evaluation, or return None if that is impossible."""
    if is_leaf(node):
        return _leaf(node, ctx) if has_column(node.path) else None
    if type(node) not in _COMBINATORS:
        return None
    columnar_filters = []
    for child in (node.child,) if isinstance(node, tree.Not) else node.children:
        if (columnar := _compile_columnar(child, ctx)) is None:
            return None
        columnar_filters.append(columnar)
    return _COMBINATORS[type(node)](columnar_filters)


def _paths(columnar_filters: list[ColumnarFilter]) -> frozenset[str]:
    return frozenset().union(*[columnar.paths for columnar in columnar_filters])


def _without(rows: Rows, others: Rows) -> Rows:
    return list(filterfalse(set(others).__contains__, rows)) if others else rows


def _all_of(columnar_filters: list[ColumnarFilter]) -> ColumnarFilter:
    def narrow(columns: Columns, rows: Rows) -> Rows:
        for columnar in columnar_filters:
            rows = rows and columnar.narrow(columns, rows)
        return rows

    return (
        columnar_filters[0]
        if len(columnar_filters) == 1
        else ColumnarFilter(_paths(columnar_filters), narrow)
    )


def _none_of(columnar_filters: list[ColumnarFilter]) -> ColumnarFilter:
    def narrow(columns: Columns, rows: Rows) -> Rows:
        for columnar in columnar_filters:
            rows = rows and _without(rows, columnar.narrow(columns, rows))
        return rows

    return ColumnarFilter(_paths(columnar_filters), narrow)


def _any_of(columnar_filters: list[ColumnarFilter]) -> ColumnarFilter:
    def narrow(columns: Columns, rows: Rows) -> Rows:
        found: list[int] = []
        latest: Rows = ()
        for columnar in columnar_filters:
            rows = _without(rows, latest)
            latest = rows and columnar.narrow(columns, rows)
            found += latest
        return sorted(found)

    return ColumnarFilter(_paths(columnar_filters), narrow)


_COMBINATORS: Final[dict[type, Callable[[list[ColumnarFilter]], ColumnarFilter]]] = {
    tree.And: _all_of,
    tree.Nor: _none_of,
    tree.Not: _none_of,
    tree.Or: _any_of,
}


def _leaf(node: Any, ctx: CompileContext) -> ColumnarFilter:
    path, test = node.path, compile_test(node, ctx)
    kernel = KERNELS[type(node)](node, ctx) if type(node) in KERNELS else None
    by_elements = looks_at_elements(node) and not isinstance(node, tree.Exists)

    def passing(column: Column) -> list[int]:
        results = None if kernel is None else kernel(column)
        if results is None:
            results = map(test, column.values)
        return list(compress(column.owners, results))

    def narrow(columns: Columns, rows: Rows) -> Rows:
        column = columns[path]
        if not (by_elements and list in column.kinds):
            found = passing(column.only(rows))
            return found if type(column.owners) is range else list(dict.fromkeys(found))
        found = passing(column.elements.only(rows))
        if kernel is None or len(column.kinds) > 1:
            found = sorted(found + passing(column.only(rows)))
        return list(dict.fromkeys(found))

    inner = _compile_columnar(node.child, ctx) if isinstance(node, tree.ElemMatchObject) else None
    return ColumnarFilter(
        frozenset((path,)), narrow if inner is None else _elem_match(path, inner, narrow)
    )


def _elem_match(path: str, inner: ColumnarFilter, otherwise: Narrow) -> Narrow:
    """Evaluate `$elemMatch` on columns of the array elements, if all of them are objects."""

    def narrow(columns: Columns, rows: Rows) -> Rows:
        elements = columns[path].elements
        if not elements.kinds <= {dict}:
            return otherwise(columns, rows)
        if not elements.inner.keys() >= inner.paths:  # replace them: this cache has no memory limit
            elements.inner = columns_of(elements.values, inner.paths)
        found = inner.narrow(elements.inner, elements.indexes_of(rows))
        return list(dict.fromkeys([elements.owners[at] for at in found]))

    return narrow
