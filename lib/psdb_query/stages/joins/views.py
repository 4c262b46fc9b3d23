"""Joins into views, through the indexes of the underlying collection.

A view has no indexes. But if the optimizer moves a filter on the join path ahead of all the view's
stages, an index of its collection serves that filter, and the stages run only on the matches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from typing import Any, Final

from bson.objectid import ObjectId
from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_query.context import Collation, CompileContext
from psdb_query.filters import tree
from psdb_query.filters.filter import conjuncts
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.subqueries import restricted
from psdb_query.stages.model import Run, StageContext, collect
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import ScanOrder

_PROBE: Final = ObjectId(bytes(12))
"""A constant that is recognized by its identity after the optimizer has moved its condition."""


async def open_foreign(run: Run, context: StageContext, db: str, name: str) -> ForeignSource:
    """Open a collection or view for one execution of a join."""
    source: ForeignSource = run.ports.foreign(db, name)
    view = await source.view()
    if view is None or view.dependencies.is_volatile or view.needs_index:
        return source
    if not context.expressions.uses("expandViews"):
        return source
    assert view.context.collection is not None, "a view is defined on a collection"
    return ExpandedView(source, view, run.ports.foreign(db, view.context.collection), context)


def stored_of(foreign: ForeignSource) -> ForeignSource:
    """Return the collection of an expanded view, and any other source unchanged."""
    return foreign.stored if isinstance(foreign, ExpandedView) else foreign


def stored_path_of(foreign: ForeignSource, path: str) -> str | None:
    """Return the path in `stored_of` a source to which a filter on one of its paths moves."""
    return foreign.stored_path(path) if isinstance(foreign, ExpandedView) else path


class ExpandedView:
    """The `ForeignSource` of a view, with the indexes of its collection."""

    time_series = None

    def __init__(
        self, source: ForeignSource, view: Pipeline, stored: ForeignSource, context: StageContext
    ) -> None:
        self._source = source
        self._view = view
        self.stored = stored
        self._context = replace(context, place="$lookup", depth=context.depth + 1)
        self.query_cost = source.query_cost
        self.survives_errors = source.survives_errors

    @property
    def examined(self) -> int:
        return self._source.examined

    async def size(self) -> int | None:
        await self._source.view()  # see `_indexed_path`
        return await self.stored.size()

    async def count(self, spec: Document, context: CompileContext, run: Any) -> int:
        return await self.stored.count(spec, context, run)

    def run(self, pipeline: Any, run: Any) -> AsyncIterator[Batch]:
        return self._source.run(pipeline, run)

    async def view(self) -> Pipeline:
        return self._view

    def stored_path(self, path: str) -> str | None:
        """Return the path in the collection to which a filter on a path of the view moves."""
        known: dict[str, str | None] = self._view.derived.setdefault("stored paths", {})
        if path not in known:
            context = self._view.context
            match = context.compile(
                [*self._view.spec, {"$match": {path: _PROBE}}],
                context.expressions,
                database=context.database,
                collection=context.collection,
                place=context.place,
            ).match
            nodes = conjuncts(match.filter.tree) if match else ()
            moved = (n.path for n in nodes if type(n) is tree.Compare and n.value is _PROBE)
            known[path] = next(moved, None)
        return known[path]

    async def _indexed_path(self, path: str, values: list[Any]) -> str | None:
        if any(stage.name in ("$group", "$setWindowFields") for stage in self._view.stages):
            if not values or not SCALAR_TYPES.issuperset(map(type, values)):
                return None  # only comparisons with scalars pass these stages
        await self._source.view()  # it grants a later `getMore` access to the collection
        return self.stored_path(path)

    async def is_indexed(
        self, path: str, values: list[Any], collation: Collation | None, /
    ) -> bool:
        stored = await self._indexed_path(path, values)
        return stored is not None and await self.stored.is_indexed(stored, values, collation)

    async def orders_of_queries(self) -> Counter[ScanOrder]:
        return await self._source.orders_of_queries()

    async def order_of_plan(self, pipeline: Any, run: Any) -> ScanOrder | None:
        return await self._source.order_of_plan(pipeline, run)

    async def index_entries(
        self, path: str, values: list[Any], collation: Collation | None, /
    ) -> int | None:
        if self._view.foreign or any(stage.name == "$group" for stage in self._view.stages):
            return None  # the entries are not the view's matches
        if (stored := await self._indexed_path(path, values)) is None:
            return None
        return await self.stored.index_entries(stored, values, collation)

    async def lookup(
        self, path: str, values: list[Any], context: CompileContext, run: Any
    ) -> Batch | None:
        if not (
            await self.is_indexed(path, values, context.collation) and context.uses("indexJoin")
        ):
            return await self._source.lookup(path, values, context, run)
        query = restricted(Pipeline((), (), None, self._context), path, values)
        return await collect(self.run(query, run))
