"""Join algorithms for `$lookup`: index lookup, hash join and block nested loop join.

- An equality join uses batched index lookups. Without an index it builds one hash table. If the
  table exceeds the memory limit, it scans the foreign collection once per block of local documents.
- An equality join with a sub-pipeline then runs the sub-pipeline over each document's matches.
- An equality join with `$documents` does the same with those documents as the foreign side.
- An uncorrelated sub-pipeline, which uses no `let` variable, runs once.
- For a correlated sub-pipeline, the result of the stages before the first use of a variable is
  cached. If it exceeds the memory limit, the whole sub-pipeline runs for each document.
- A correlated search runs for each document, because a cache would lose its metadata.

If the first correlated stage is a `$match` whose `$expr` equates a foreign path with a local value,
the cached documents are hashed on that path. If the optimizer has moved such a `$match` to the
front, an index on the path is used instead. With many matches for each local document, or with an
index for a range, the sub-pipeline runs as a planned query; see `subqueries`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from itertools import islice
from typing import Any, Final, Protocol

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, Document
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.keys import key_of, keys_of
from psdb_query.bounds.expr import comparisons
from psdb_query.context import Env
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.expressions.volatility import is_nondeterministic
from psdb_query.sizes import sizes_of
from psdb_query.sorting import column_of
from psdb_query.stages.joins.hash_join import HashTable, local_values
from psdb_query.stages.joins.subqueries import has_many_matches, restricted
from psdb_query.stages.model import Run, StageContext, close, empty, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch, ForeignSource

LOOKUP_VALUES: Final = 8192
"""The most values in one index lookup, which is planned without pause points."""
_CACHE_BYTES: Final = 8 * 1024 * 1024
"""The limit on the results of index lookups that are kept for later local documents."""
_SCAN_BLOCK: Final = 8192
"""The number of local documents per scan of a foreign collection that does not fit in memory."""
_SUBQUERY_WORK: Final = 32
"""Planning a subquery counts as this many documents toward a yield."""


class JoinStage(Protocol):
    """What the algorithms read of a `LookupStage`."""

    database: str
    collection: str
    equality: tuple[str, str] | None
    let: dict[str, Expr]
    pipeline: Pipeline | None
    context: StageContext

    def bind(self, doc: Document, env: Env) -> Env: ...


class Join(ABC):
    """A join algorithm with the state of one execution.

    Attributes:
        block_documents: The preferred minimum number of documents per call of `matches`.
        builds_results: Whether each call reads or computes its results, and so should be small.
    """

    block_documents = 1
    builds_results = True

    @abstractmethod
    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        """Return the foreign documents for each local document, whose environment is in `envs`."""


def plan_join(stage: JoinStage, run: Run) -> Join:
    if stage.pipeline is not None and stage.pipeline.is_search:
        if stage.equality is not None or first_correlated(stage) is not None:
            return SearchJoin(stage, run)
    if stage.equality is not None:
        if not stage.collection:
            return DocumentsJoin(stage, run)
        equality = EqualityJoin(stage, run)
        if stage.pipeline is None or not stage.pipeline.stages:
            return equality
        return EqualityPipelineJoin(stage, run, equality)
    assert stage.pipeline is not None
    at = first_correlated(stage)
    if at is None:
        return UncorrelatedJoin(stage, run)
    return CorrelatedJoin(stage, run, at)


def first_correlated(stage: JoinStage) -> int | None:
    """Return the position of the first stage that uses a `let` variable, or None."""
    assert stage.pipeline is not None
    for at, spec in enumerate(stage.pipeline.spec):
        if references_variable(spec, stage.let):
            return at
    return None


def references_variable(spec: Any, names: dict[str, Any]) -> bool:
    """Return whether a specification may reference one of the variables."""
    kind = type(spec)
    if kind is str:
        return spec.startswith("$$") and spec[2:].partition(".")[0] in names
    if kind is dict:
        return any(references_variable(value, names) for value in spec.values())
    if kind is list:
        return any(references_variable(value, names) for value in paced(spec))
    return False


def compile_slice(stage: JoinStage, spec: list[Document]) -> Pipeline:
    """Compile a slice of the stage's sub-pipeline."""
    context = stage.context
    part: Pipeline = context.compile(
        spec,
        context.expressions.binding(*stage.let),
        database=stage.database,
        collection=stage.collection,
        place="$lookup",
        depth=context.depth + 1,
    )
    return part


def open_foreign(stage: JoinStage, run: Run) -> ForeignSource:
    return run.ports.foreign(stage.database, stage.collection)


def run_foreign(stage: JoinStage, run: Run, pipeline: Pipeline, env: Env) -> AsyncIterator[Batch]:
    """Run a pipeline over the foreign collection, or without input if there is none."""
    if not stage.collection:
        return pipeline.run(empty(), Run(run.ports, env, run.allow_disk_use, run.memory_bytes))
    return open_foreign(stage, run).run(pipeline, env)


async def collect(source: AsyncIterator[Batch], limit_bytes: int | None = None) -> Batch | None:
    """Collect all documents of a stream. Return None if they exceed `limit_bytes`."""
    found: Batch = []
    size = 0
    try:
        async for batch in source:
            found += batch
            if limit_bytes is not None and (size := size + sizes_of(batch)) > limit_bytes:
                return None
    finally:
        await close(source)
    return found


class EqualityJoin(Join):
    """Joins on `localField` and `foreignField`."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        assert stage.equality is not None
        local, self._path = stage.equality
        self._parts = paths.split(local)
        self._stage = stage
        self._run = run
        self._collation = stage.context.expressions.collation
        self._foreign = open_foreign(stage, run)
        self._full_scan = stage.context.compile(
            [], stage.context.expressions, place="$lookup", depth=stage.context.depth + 1
        )
        self._mode = "index"
        self._table: HashTable | None = None
        self._cache: dict[Any, Batch] = {}
        self._cache_bytes = 0

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:  # noqa: ARG002
        """Use an index if there is one, otherwise a hash table, otherwise a scan."""
        if self._table is not None and len(self._parts) == 1:
            column = column_of(batch, self._parts[0], None)
            if list not in set(map(type, column)):
                return self._table.find_each(keys_of(column, self._collation))
        values = [local_values(doc, self._parts) for doc in batch]
        wanted = [
            [key_of(value, self._collation) for value in paced(doc_values)] for doc_values in values
        ]
        if self._mode == "index":
            found = await self._by_index(values, wanted)
            if found is not None:
                return found
            self._mode, self.builds_results = "hash", False
        if self._mode == "hash":
            if self._table is None:
                self._table = await self._build()
            if self._table is not None:
                table = self._table
                return [table.find(keys) for keys in wanted]
            self._mode = "scan"
            self.block_documents = _SCAN_BLOCK
        return await self._by_scan(wanted)

    async def _by_index(
        self, values: list[list[Any]], wanted: list[list[Any]]
    ) -> list[Batch] | None:
        """Fetch the values that are not cached, then join from the cache. None means no index."""
        missing = {
            key: value
            for doc_values, keys in zip(values, wanted, strict=True)
            for value, key in zip(paced(doc_values), keys, strict=True)
            if key not in self._cache
        }
        if missing and self._cache_bytes > min(_CACHE_BYTES, self._run.memory_bytes):
            self._cache, self._cache_bytes = {}, 0
            return await self._by_index(values, wanted)
        rest = iter(missing.items())
        while part := dict(islice(rest, LOOKUP_VALUES)):
            found = await self._foreign.lookup(self._path, list(part.values()), self._collation)
            if found is None:
                return None
            table = HashTable(self._path, self._collation)
            table.add(found)
            self._cache_bytes += sizes_of(found)
            for key in paced(part, 2):
                self._cache[key] = table.find([key])
        return [
            self._cached_matches(doc_values, keys)
            for doc_values, keys in zip(values, wanted, strict=True)
        ]

    def _cached_matches(self, values: list[Any], keys: list[Any]) -> Batch:
        """Return the cached matches of one document's values, in ascending order of value."""
        if len(keys) == 1:
            return list(self._cache[keys[0]])
        ranks = [order.key(value, self._collation) for value in paced(values, 2)]
        found: Batch = []
        for at in paced(paced_sorted(range(len(keys)), ranks.__getitem__)):
            found += self._cache[keys[at]]
        return _deduplicate(found)

    async def _build(self) -> HashTable | None:
        """Build a hash table of the foreign collection. Return None if it exceeds the limit."""
        source = run_foreign(self._stage, self._run, self._full_scan, self._run.env)
        table = HashTable(self._path, self._collation)
        size = 0
        try:
            async for batch in source:
                await self._run.ports.yield_point(len(batch))
                table.add(batch)
                size += sizes_of(batch)
                if size > self._run.memory_bytes:
                    return None
        finally:
            await close(source)
        return table

    async def _by_scan(self, wanted: list[list[Any]]) -> list[Batch]:
        """Scan the foreign collection, keeping only the documents that match this block."""
        needed = {key: None for keys in wanted for key in keys}
        kept = HashTable(self._path, self._collation)
        source = run_foreign(self._stage, self._run, self._full_scan, self._run.env)
        try:
            async for batch in source:
                await self._run.ports.yield_point(len(batch))
                table = HashTable(self._path, self._collation)
                table.add(batch)
                kept.add(table.find(list(needed)))
        finally:
            await close(source)
        return [kept.find(keys) for keys in wanted]


def _deduplicate(documents: Batch) -> Batch:
    """Drop repeated `_id`s, which occur when a document matches several values."""
    seen: dict[Any, None] = {}
    result = []
    for doc in paced(documents):
        key = key_of(doc["_id"]) if "_id" in doc else id(doc)
        if key not in seen:
            seen[key] = None
            result.append(doc)
    return result


class EqualityPipelineJoin(Join):
    """An equality join that runs the sub-pipeline over the matches of each local document."""

    def __init__(self, stage: JoinStage, run: Run, equality: EqualityJoin) -> None:
        assert stage.pipeline is not None
        assert stage.equality is not None
        local, self._path = stage.equality
        self._parts = paths.split(local)
        self._stage = stage
        self._pipeline = stage.pipeline
        self._run = run
        self._equality = equality
        self._foreign = open_foreign(stage, run)
        self._is_repeatable = first_correlated(stage) is None and not is_nondeterministic(
            list(stage.pipeline.spec)
        )
        self._results: dict[Any, Batch] = {}
        self._results_bytes = 0

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        stage, pipeline = self._stage, self._pipeline
        values = [local_values(doc, self._parts) for doc in batch]
        if await has_many_matches(self._foreign, pipeline, self._path, values):
            return [
                await self._subquery(own, stage.bind(doc, env))
                for doc, env, own in zip(batch, envs, values, strict=True)
            ]
        found = await self._equality.matches(batch, envs)
        self.block_documents = self._equality.block_documents
        self.builds_results = self.block_documents == 1
        return [
            await run_over(pipeline, documents, self._run, stage.bind(doc, env))
            for doc, env, documents in zip(batch, envs, found, strict=True)
        ]

    async def _subquery(self, values: list[Any], env: Env) -> Batch:
        """Return the result for one local document, and keep it for others with its values."""
        key = order.key(values, self._pipeline.context.expressions.collation)
        if (found := self._results.get(key)) is not None:
            return found
        await self._run.ports.yield_point(_SUBQUERY_WORK)
        query = restricted(self._pipeline, self._path, values)
        found = await collect(self._foreign.run(query, env)) or []
        if self._is_repeatable and self._results_bytes < min(_CACHE_BYTES, self._run.memory_bytes):
            self._results[key] = found
            self._results_bytes += len(key) + sizes_of(found)
        return found


class DocumentsJoin(Join):
    """An equality join with the output of `$documents`, followed by the remaining stages."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        assert stage.pipeline is not None
        assert stage.equality is not None
        local, self._path = stage.equality
        self._parts = paths.split(local)
        self._stage = stage
        self._run = run
        self._collation = stage.context.expressions.collation
        spec = list(stage.pipeline.spec)
        self._generator = compile_slice(stage, spec[:1])
        self._rest = compile_slice(stage, spec[1:])
        self._is_correlated = references_variable(spec[0], stage.let)
        self._generated: HashTable | None = None

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        results = []
        for doc, env in zip(batch, envs, strict=True):
            await self._run.ports.yield_point(1)
            bound = self._stage.bind(doc, env)
            table = await self._table(bound)
            keys = [key_of(value, self._collation) for value in local_values(doc, self._parts)]
            results.append(await run_over(self._rest, table.find(keys), self._run, bound))
        return results

    async def _table(self, env: Env) -> HashTable:
        if self._generated is None or self._is_correlated:
            self._generated = HashTable(self._path, self._collation)
            self._generated.add(
                await collect(run_foreign(self._stage, self._run, self._generator, env)) or []
            )
        return self._generated


async def run_over(pipeline: Pipeline, documents: Batch, run: Run, env: Env) -> Batch:
    """Run a pipeline over a list of documents."""
    bound_run = Run(run.ports, env, run.allow_disk_use, run.memory_bytes)
    return await collect(pipeline.run(rechunk(documents), bound_run)) or []


class UncorrelatedJoin(Join):
    """Runs an uncorrelated sub-pipeline once and reuses its result for every document."""

    builds_results = False

    def __init__(self, stage: JoinStage, run: Run) -> None:
        self._stage = stage
        self._run = run
        self._found: Batch | None = None

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        assert self._stage.pipeline is not None
        if self._found is None:
            source = run_foreign(self._stage, self._run, self._stage.pipeline, envs[0])
            self._found = await collect(source) or []
        return [self._found for _ in batch]


class SearchJoin(Join):
    """Runs a sub-pipeline that begins with a search. An equality condition filters the hits."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        self._stage = stage
        self._run = run

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        results = []
        for doc, env in zip(batch, envs, strict=True):
            await self._run.ports.yield_point(1)
            bound = self._stage.bind(doc, env)
            source = run_foreign(self._stage, self._run, self._pipeline_for(doc), bound)
            results.append(await collect(source) or [])
        return results

    def _pipeline_for(self, doc: Document) -> Pipeline:
        stage = self._stage
        assert stage.pipeline is not None
        if stage.equality is None:
            return stage.pipeline
        local, foreign = stage.equality
        equal = [{foreign: {"$eq": value}} for value in local_values(doc, paths.split(local))]
        search, *rest = stage.pipeline.spec
        return compile_slice(stage, [search, {"$match": {"$or": equal}}, *rest])


class CorrelatedJoin(Join):
    """Runs a sub-pipeline whose first use of a `let` variable is in stage `at`, as written."""

    def __init__(self, stage: JoinStage, run: Run, at: int) -> None:
        assert stage.pipeline is not None
        self._stage = stage
        self._run = run
        self._at = at
        self._pipeline = stage.pipeline
        self._collation = stage.context.expressions.collation
        match = stage.pipeline.leading().match if stage.collection else None
        self._match: Document = {} if match is None else match.spec
        self._index_keys = find_equalities(self._match, stage)
        self._cache: _CachedInput | None = None
        # `$geoNear` needs the collection's index, so it cannot run over cached documents.
        self._may_cache = "$geoNear" not in stage.pipeline.spec[at]

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        bound_envs = [self._stage.bind(doc, env) for doc, env in zip(batch, envs, strict=True)]
        while self._index_keys:
            if (found := await self._by_index(self._index_keys[0], bound_envs)) is not None:
                return found
            del self._index_keys[0]
        if self._may_cache:
            self._may_cache = False
            if not await self._has_indexed_range(bound_envs[0]):
                self._cache = await self._read_uncorrelated(envs[0])
        if self._cache is not None:
            return [await self._cache.join(self._run, env) for env in bound_envs]
        return [await self._subquery(self._pipeline, env) for env in bound_envs]

    async def _subquery(self, pipeline: Pipeline, env: Env) -> Batch:
        await self._run.ports.yield_point(_SUBQUERY_WORK)
        return await collect(run_foreign(self._stage, self._run, pipeline, env)) or []

    async def _read_uncorrelated(self, env: Env) -> _CachedInput | None:
        """Read the output of the stages before `at`. Return None if it exceeds the limit."""
        stage, spec = self._stage, list(self._pipeline.spec)
        source = run_foreign(stage, self._run, compile_slice(stage, spec[: self._at]), env)
        documents = await collect(source, self._run.memory_bytes)
        if documents is None:
            return None
        match = spec[self._at].get("$match")
        keys = find_equalities(match, stage) or find_equalities(match, stage, "$in")
        key = keys[0] if keys else None
        return _CachedInput(documents, key, compile_slice(stage, spec[self._at :]), self._run.env)

    async def _has_indexed_range(self, env: Env) -> bool:
        """Return whether an index bounds a comparison with a variable in the leading `$match`."""
        ranges = [
            each.path
            for conjunct in _expr_conjuncts(self._match)
            if references_variable(conjunct, self._stage.let)
            for each in comparisons(conjunct, env)
            if each.op != "$eq"
        ]
        for path in ranges:
            foreign = open_foreign(self._stage, self._run)
            if await foreign.index_entries(path, [], self._collation) is not None:
                return True
        return False

    async def _by_index(self, key: EqualityKey, envs: list[Env]) -> list[Batch] | None:
        """Join through an index on the key's foreign path. Return None if there is none."""
        path, values = key.foreign.path, [key.value(env) for env in envs]
        assert path is not None
        if "." in path and any(type(value) is list for value in values):
            return None
        foreign, pipeline = open_foreign(self._stage, self._run), self._pipeline
        if await has_many_matches(foreign, pipeline, path, [[value] for value in values]):
            return [
                await self._subquery(restricted(pipeline, path, [value]), env)
                for value, env in zip(values, envs, strict=True)
            ]
        distinct = {key_of(value, key.collation): value for value in values}
        found = await foreign.lookup(path, list(distinct.values()), key.collation)
        if found is None:
            return None
        candidates = _CachedInput(found, key, pipeline, self._run.env)
        return [await candidates.join(self._run, env) for env in envs]


class _CachedInput:
    """The input of a correlated pipeline, hashed on the foreign path of its equality, if any."""

    def __init__(
        self, documents: Batch, key: EqualityKey | None, pipeline: Pipeline, env: Env
    ) -> None:
        self._documents = documents
        self._key = key
        self._pipeline = pipeline
        self._positions: dict[Any, list[int]] = {}
        if key is not None:
            evaluate, collation = key.foreign.evaluate, key.collation
            for at, doc in enumerate(paced(documents)):
                self._positions.setdefault(key_of(evaluate(doc, env), collation), []).append(at)

    async def join(self, run: Run, env: Env) -> Batch:
        await run.ports.yield_point(1)
        documents = self._documents
        if self._key is not None and (keys := self._key.keys(env)) is not None:
            found = [at for key in paced(keys) for at in self._positions.get(key, ())]
            documents = [documents[at] for at in paced(paced_sorted(found))]
        return await run_over(self._pipeline, documents, run, env)


class EqualityKey:
    """The condition `$expr: {$eq: [foreign path, local value]}` of a correlated `$match`.

    With `is_list`, the operator is `$in`.
    """

    def __init__(self, foreign: Expr, local: Expr, collation: Any, *, is_list: bool) -> None:
        self._is_list = is_list
        self.foreign = foreign
        self.collation = collation
        self._local = local

    def keys(self, env: Env) -> set[Any] | None:
        """Return the hash keys of the local values, or None if the condition raises an error."""
        value = self._local.evaluate({}, env)
        if not self._is_list:
            return {key_of(value, self.collation)}
        if type(value) is not list:
            return None
        return {key_of(each, self.collation) for each in paced(value)}

    def value(self, env: Env) -> Any:
        """Return the local value, with null for a missing one."""
        value = self._local.evaluate({}, env)
        return None if value is MISSING else value


def find_equalities(match: Any, stage: JoinStage, operator: str = "$eq") -> list[EqualityKey]:
    """Return the `$eq` or `$in` conjuncts of a filter that can serve as a join key."""
    found, is_list = [], operator == "$in"
    ctx = stage.context.expressions.binding(*stage.let)
    for conjunct in _expr_conjuncts(match):
        operands = conjunct.get(operator) if type(conjunct) is dict else None
        if type(operands) is not list or len(operands) != 2:
            continue
        for first, second in (operands,) if is_list else (operands, operands[::-1]):
            if not (_is_path(first) and references_variable(second, stage.let)):
                continue
            local = compile_expression(second, ctx)
            if not local.paths:
                foreign = compile_expression(first, ctx)
                found.append(EqualityKey(foreign, local, ctx.collation, is_list=is_list))
    return found


def _is_path(spec: Any) -> bool:
    return type(spec) is str and spec.startswith("$") and not spec.startswith("$$")


def _expr_conjuncts(match: Any) -> list[Any]:
    """Return the conjuncts of a filter's `$expr` conditions, flattening nested `$and`s."""
    if type(match) is not dict:
        return []
    found: list[Any] = []
    for name, value in match.items():
        if name == "$and" and type(value) is list:
            for part in value:
                found += _expr_conjuncts(part)
        elif name == "$expr":
            found += _conjuncts(value)
    return found


def _conjuncts(expression: Any) -> list[Any]:
    if type(expression) is dict and len(expression) == 1 and type(expression.get("$and")) is list:
        return [conjunct for part in expression["$and"] for conjunct in _conjuncts(part)]
    return [expression]
