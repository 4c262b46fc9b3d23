"""The `$graphLookup` stage: a breadth-first search along references between documents."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from itertools import islice
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents import paths
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.accumulators.keys import key_of
from psdb_query.context import Env
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.core import Expr, compile_expression, split_path
from psdb_query.numeric import as_integer, clamp_to_long, fits_long, is_number
from psdb_query.sizes import size_of, sizes_of
from psdb_query.stages.batch_sizes import BATCH_BYTES
from psdb_query.stages.foreign import parse_from
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.full_read import FullRead
from psdb_query.stages.joins.hash_join import HashTable
from psdb_query.stages.joins.join_algorithms import LOOKUP_VALUES
from psdb_query.stages.joins.views import ExpandedView, open_foreign
from psdb_query.stages.meta import MetaBatch, envs
from psdb_query.stages.model import ModifiedPaths, Run, Stage, StageContext, modified_by_setting
from psdb_query.stages.ports import Batch
from psdb_query.stages.streaming.match import match_stage
from psdb_query.stages.streaming.unwind import set_at

_REQUIRED: Final = ("as", "connectFromField", "connectToField", "from")
_KEY_BYTES: Final = 100
_MEMORY_LIMIT_MESSAGE: Final = "$graphLookup reached maximum memory consumption"


class GraphLookupStage(Stage):
    """Adds an array of all reachable foreign documents to each document."""

    name = "$graphLookup"

    def __init__(self, spec: Document, start: Expr, context: StageContext) -> None:
        self.spec = spec
        self.context = context
        self.start = start
        self.database, self.collection = parse_from(spec["from"], context.database, "$graphLookup")
        self.connect_from = split_path(spec["connectFromField"])
        self.connect_to: str = spec["connectToField"]
        self.as_parts = split_path(spec["as"])
        self.max_depth = spec.get("maxDepth")
        depth = spec.get("depthField")
        self.depth_parts = None if depth is None else split_path(depth)
        self.reads = start.paths
        restrict = spec.get("restrictSearchWithMatch", {})
        # A view with `$text` that an earlier version stored must survive a restore or a move.
        is_stored = context.place == "view"
        self.restrict = match_stage(restrict, context, text=is_stored) if restrict else None
        split_path(self.connect_to)
        self.pipeline = context.compile(
            [{"$match": restrict}] if restrict else [],
            context.expressions,
            place="$lookup",
            depth=context.depth + 1,
        )

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        return ((self.database, self.collection),)

    @property
    def one_to_one(self) -> bool:
        return True

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        foreign = await open_foreign(run, self.context, self.database, self.collection)
        if isinstance(foreign, ExpandedView) and foreign.stored_path("_id") != "_id":
            # Without `_id`, a document that two lookups return would be visited twice.
            foreign = run.ports.foreign(self.database, self.collection)
        graph = _Graph(self, run, foreign)
        async for batch in source:
            result: Batch = []
            start = size = 0
            for end, (doc, env) in enumerate(zip(batch, envs(batch, run.env), strict=True), 1):
                await run.ports.yield_point(1)
                try:
                    found, found_size = await graph.search(doc, env)
                except MongoError as error:
                    if result and not is_interruption(error):  # see `Transform.run`
                        yield _with_metadata(result, batch, start)
                    raise
                result.append(set_at(doc, self.as_parts, found))
                size += found_size
                if size >= BATCH_BYTES or end == len(batch):
                    yield _with_metadata(result, batch, start)
                    result, start, size = [], end, 0

    def modified(self) -> ModifiedPaths:
        return modified_by_setting(self.spec["as"])

    def serialize(self) -> Document:
        return {"$graphLookup": self.spec}


def _with_metadata(result: Batch, batch: Batch, start: int) -> Batch:
    """Give results the metadata of their input documents, which begin at `start` in `batch`."""
    if type(batch) is not MetaBatch:
        return result
    return MetaBatch(result, batch.meta[start : start + len(result)])


class _Graph:
    """The foreign collection as a graph. Neighbors are found through an index or a hash table.

    If there is no index and the table would exceed the memory limit, each level needs a scan.
    """

    def __init__(self, stage: GraphLookupStage, run: Run, foreign: ForeignSource) -> None:
        self.stage = stage
        self.run = run
        self.collation = stage.context.expressions.collation
        self.foreign = foreign
        self.cache: dict[Any, Batch] = {}
        self.cache_bytes = 0
        self.table: HashTable | None = None
        self.indexed, self.fits = True, stage.context.expressions.uses("hashJoin")
        self.full_read = FullRead(foreign, run, stage.context.expressions)

    async def search(self, doc: Document, env: Env) -> tuple[Batch, int]:
        """Return the documents reachable from `doc`, in the order of discovery, and their size."""
        stage = self.stage
        start = stage.start.evaluate(doc, env)
        values = start if type(start) is list else [start]
        frontier = self._keyed([value for value in values if value is not MISSING])
        visited: dict[Any, Document] = {}
        depth, size = 0, 0
        while frontier:
            next_frontier: dict[Any, Any] = {}
            for found in paced(await self._neighbors(frontier)):
                key = key_of(found["_id"]) if "_id" in found else id(found)
                if key in visited:
                    continue
                size += (found_size := size_of(found))
                pace(8 + found_size // 32)
                if size > self.run.memory_bytes:
                    raise MongoError(40099, _MEMORY_LIMIT_MESSAGE)
                visited[key] = self._with_depth(found, depth)
                next_frontier.update(self._keyed(self._connections(found)))
            if stage.max_depth is not None and depth >= stage.max_depth:
                break
            depth += 1
            frontier = next_frontier
        return list(visited.values()), size

    def _with_depth(self, doc: Document, depth: int) -> Document:
        parts = self.stage.depth_parts
        return doc if parts is None else set_at(doc, parts, Int64(depth))

    def _connections(self, doc: Document) -> list[Any]:
        found: list[Any] = []
        for value in paths.values_along(doc, self.stage.connect_from, expand_leaf=False):
            if type(value) is list:
                found += value
            elif value is not MISSING:
                found.append(value)
        return found

    def _keyed(self, values: list[Any]) -> dict[Any, Any]:
        return {key_of(value, self.collation): value for value in paced(values)}

    async def _neighbors(self, frontier: dict[Any, Any]) -> Batch:
        is_view = isinstance(self.foreign, ExpandedView)
        is_due = self.indexed and is_view and await self.full_read.is_due(0)
        if is_due and await self.full_read.begins():
            read = partial(self.foreign.run, self.stage.pipeline, self.run)
            if (found := await self.full_read.attempt(read)) is not None:
                self.table, self.indexed = HashTable(self.stage.connect_to, self.collation), False
                self.table.add(self._connectable(found))
        if self.indexed:
            self.indexed = await self._fill_cache(frontier)
            if self.indexed:
                return [doc for key in paced(frontier) for doc in self.cache[key]]
        if self.table is None and self.fits:
            self.table = await self._build(None)
            self.fits = self.table is not None
        level = self.table or await self._build(set(frontier))
        if level is None:
            raise MongoError(40099, _MEMORY_LIMIT_MESSAGE)
        return level.find(list(frontier))

    async def _fill_cache(self, frontier: dict[Any, Any]) -> bool:
        """Fetch the values that are not cached. Return False if there is no index."""
        if self.cache_bytes > self.run.memory_bytes:
            self.cache, self.cache_bytes = {}, 0
        missing = (pair for pair in paced(frontier.items()) if pair[0] not in self.cache)
        while part := dict(islice(missing, LOOKUP_VALUES)):
            found = await self._fetch(list(part.values()))
            if found is None:
                return False
            table = HashTable(self.stage.connect_to, self.collation)
            table.add(self._connectable(found))
            self.cache_bytes += sizes_of(found) + _KEY_BYTES * len(part)
            for key in paced(part, 2):
                self.cache[key] = table.find_one(key)
        return True

    def _connectable(self, batch: Batch) -> Batch:
        """Drop the documents that lack `connectToField`. Unlike in a filter, null skips them."""
        parts = paths.split(self.stage.connect_to)
        return [
            doc
            for doc in paced(batch, 2)
            if any(value is not MISSING for value in paths.values_along(doc, parts))
        ]

    async def _fetch(self, values: list[Any]) -> Batch | None:
        context = self.stage.context.expressions
        self.full_read.count_query()
        with self.full_read.counting():
            found = await self.foreign.lookup(self.stage.connect_to, values, context, self.run)
        restrict = self.stage.restrict
        if found is None or restrict is None:
            return found
        return restrict.transform(found, self.run.env)

    async def _build(self, wanted: set[Any] | None) -> HashTable | None:
        """Scan for the documents with these keys, or for all. Return None if they do not fit."""
        table = HashTable(self.stage.connect_to, self.collation)
        source = self.foreign.run(self.stage.pipeline, self.run)
        return await table.load(source, self.run, wanted, self.run.memory_bytes, self._connectable)


def _parse_graph_lookup(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(
            9,
            f"the $graphLookup stage specification must be an object, but found {type_name(spec)}",
        )
    parse_from(spec.get("from", MISSING), context.database, "$graphLookup")
    for name, value in spec.items():
        _check_field(name, value)
    if "startWith" not in spec or not all(spec.get(name) for name in _REQUIRED):
        raise MongoError(
            40105,
            "$graphLookup requires 'from', 'as', 'startWith', 'connectFromField', and "
            "'connectToField' to be specified.",
        )
    start = compile_expression(spec["startWith"], context.expressions)
    checked = dict(spec)
    if "maxDepth" in spec:
        checked["maxDepth"] = as_integer(spec["maxDepth"])
    return [GraphLookupStage(checked, start, context)]


def _check_field(name: str, value: Any) -> None:
    if type(name) is RepeatedName:
        raise MongoError(12735700, f"Duplicate argument to $graphLookup: {name}")
    if name in ("from", "startWith"):
        return
    if name == "maxDepth":
        _check_depth(value)
    elif name == "restrictSearchWithMatch":
        if type(value) is not dict:
            raise MongoError(40185, f"{name} must be an object, found {name}: {text_of(value)}")
    elif name not in ("as", "connectFromField", "connectToField", "depthField"):
        raise MongoError(40104, f"Unknown argument to $graphLookup: {name}")
    elif type(value) is not str:
        if type(value) is dict:
            raise MongoError(13111, f"wrong type for field ({name}) object != string")
        raise MongoError(
            40103, f"expected string as argument for {name}, found: {type_name(value)}"
        )


def _check_depth(value: Any) -> None:
    if not is_number(value):
        raise MongoError(40100, f"maxDepth requires a numeric argument, found {type_name(value)}")
    if (cut := clamp_to_long(value)) < 0:
        raise MongoError(40101, f"maxDepth requires a nonnegative argument, found: {cut}")
    number = as_integer(value)
    if number is None or not fits_long(number):
        raise MongoError(
            40102, f"maxDepth could not be represented as a long long: {text_of(value)}"
        )


PARSERS: Final = {"$graphLookup": _parse_graph_lookup}
