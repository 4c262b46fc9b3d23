"""Join algorithms for `$lookup`: index lookup, hash join and block nested loop join.

- An equality join uses batched index lookups. Without an index it builds one hash table. If the
  table exceeds the memory limit, it scans the foreign collection once per block of local documents.
- An equality join with a sub-pipeline then runs the sub-pipeline over each document's matches.
- An equality join with `$documents` does the same with those documents as the foreign side.
- An uncorrelated sub-pipeline, which uses no `let` variable and nothing random, runs once.
- For a correlated sub-pipeline, the result of the stages before the first use of a variable is
  cached. If it exceeds the memory limit, the whole sub-pipeline runs for each document.
- A nested loop runs a query for each local document. It is the reference for the others, and
  serves a correlated search, whose metadata a cache would lose.

If the first correlated stage is a `$match` whose `$expr` equates a foreign path with a local value,
the cached documents are hashed on that path. If the optimizer has moved such a `$match` to the
front, an index on the path is used instead. With many matches for each local document, or with an
index for a range, the sub-pipeline runs as a planned query; see `subqueries`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from functools import cached_property
from itertools import chain
from math import inf
from typing import Any, Final, Protocol

from msgspec.structs import replace

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.keys import key_of, keys_of
from psdb_query.bounds.expr import comparisons
from psdb_query.context import Env
from psdb_query.dependencies import Dependencies
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.expressions.logic.boolean import conjuncts_of
from psdb_query.sizes import sizes_of
from psdb_query.stages.joins.hash_join import (
    HashTable,
    keys_by_position,
    local_values,
    single_values,
)
from psdb_query.stages.joins.subqueries import equals_any, has_many_matches, restricted
from psdb_query.stages.model import Run, StageContext, collect, empty, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch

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


class Join:
    """The nested loop join, and the base of the other algorithms. It serves one execution.

    Attributes:
        block_documents: The preferred minimum number of documents per call of `matches`.
        builds_results: Whether each call reads or computes its results, and so should be small.
    """

    block_documents = 1
    builds_results = True

    def __init__(self, stage: JoinStage, run: Run) -> None:
        local, self._path = stage.equality or ("", "")
        self._parts = paths.split(local)
        self._stage = stage
        self._context = stage.context.expressions
        self._collation = self._context.collation
        self._pipeline = stage.pipeline or self._full_scan
        # Loops over arrays have pause points, and a thread for each document would cost more.
        self._run = replace(
            run, scripted=run.scripted and self._pipeline.dependencies.calls_scripts
        )
        if stage.collection:
            self._foreign = run.ports.foreign(stage.database, stage.collection)
        self._results: dict[bytes, Batch] = {}
        self._results_bytes = 0

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        """Return the foreign documents for each local document, whose environment is in `envs`."""
        stage, path = self._stage, self._path
        return [
            await self._subquery(
                stage.bind(doc, env), path, local_values(doc, self._parts) if path else []
            )
            for doc, env in zip(batch, envs, strict=True)
        ]

    @property
    def _full_scan(self) -> Pipeline:
        context = self._stage.context
        return Pipeline((), (), None, replace(context, place="$lookup", depth=context.depth + 1))

    def _read(self, pipeline: Pipeline, env: Env) -> AsyncIterator[Batch]:
        """Run a pipeline over the foreign collection, or without input if there is none."""
        run = replace(self._run, env=env)
        if not self._stage.collection:
            return pipeline.run(empty(), run)
        return self._foreign.run(pipeline, run)

    async def _subquery(self, env: Env, path: str, values: list[Any]) -> Batch:
        """Run the sub-pipeline as a query. With a `path`, it gets the documents with the values."""
        pipeline, key = self._pipeline, self._key_of(env, values)
        if key in self._results and self._context.uses("subqueryCache"):
            return self._results[key]
        await self._run.ports.yield_point(_SUBQUERY_WORK)
        if path and pipeline.source_stage is not None:
            equal = {"$match": equals_any(path, values)}
            pipeline = compile_slice(self._stage, [pipeline.spec[0], equal, *pipeline.spec[1:]])
        elif path:
            pipeline = restricted(pipeline, path, values)
        found = await collect(self._read(pipeline, env)) or []
        if key and self._results_bytes < min(_CACHE_BYTES, self._run.memory_bytes):
            self._results[key] = found
            self._results_bytes += len(key) + sizes_of(found)
        return found

    def _key_of(self, env: Env, values: list[Any]) -> bytes:
        """Return the exact inputs of a subquery, or nothing if its result is not to be kept."""
        if self._variables is None:
            return b""
        bound = {name: env[name] for name in self._variables if env[name] is not MISSING}
        return bson_codec.encode(bound) + order.key(values, self._collation)

    @cached_property
    def _variables(self) -> list[str] | None:
        """The variables that determine the result of a subquery, or None if it is random."""
        needs = self._pipeline.dependencies
        return None if needs.is_volatile else sorted(needs.names & self._stage.let.keys())


class RandomViewJoin(Join):
    """A nested loop that reuses no result."""

    _variables = None


async def plan_join(stage: JoinStage, run: Run) -> Join:
    if stage.collection:
        view = await run.ports.foreign(stage.database, stage.collection).view()
        if view is not None and view.dependencies.is_random:
            return RandomViewJoin(stage, run)
    pipeline, uses = stage.pipeline, stage.context.expressions.uses
    is_search = pipeline is not None and pipeline.is_search
    if pipeline is not None and stage.equality is None:
        written = enumerate(pipeline.stage_dependencies)
        at = next((at for at, each in written if _varies(each, stage)), None)
        if at is None and uses("uncorrelatedCache"):
            return UncorrelatedJoin(stage, run)
        return Join(stage, run) if at is None or is_search else CorrelatedJoin(stage, run, at)
    if is_search or not uses("hashJoin"):
        return Join(stage, run)
    if not stage.collection:
        return DocumentsJoin(stage, run)
    return (EqualityPipelineJoin if pipeline and pipeline.stages else EqualityJoin)(stage, run)


def _varies(needs: Dependencies, stage: JoinStage) -> bool:
    """Return whether a stage of the sub-pipeline must run again for each local document."""
    return needs.reads_any(stage.let) or needs.is_random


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


class EqualityJoin(Join):
    """Joins on `localField` and `foreignField`."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        super().__init__(stage, run)
        self._mode = "index"
        self._table: HashTable | None = None
        self._cache: dict[Any, Batch] = {}
        self._cache_bytes = 0

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:  # noqa: ARG002
        """Use an index if there is one, otherwise a hash table, otherwise a scan."""
        if (column := single_values(batch, self._parts)) is not None:
            keys = keys_of(column, self._collation)
            if self._table is not None:
                return self._table.find_each(keys)
            if await self._fetch(zip(keys, column, strict=True)):
                return list(map(self._cache.__getitem__, keys))
        return await self._matches_of([local_values(doc, self._parts) for doc in batch])

    async def _matches_of(self, values: list[list[Any]]) -> list[Batch]:
        wanted = [
            [key_of(value, self._collation) for value in paced(doc_values)] for doc_values in values
        ]
        pairs = (
            zip(paced(keys), own, strict=True) for keys, own in zip(wanted, values, strict=True)
        )
        if await self._fetch(chain.from_iterable(pairs)):
            return [self._cached_matches(*each) for each in zip(values, wanted, strict=True)]
        if self._mode == "hash":
            self._table = self._table or await self._scan(None, self._run.memory_bytes)
            if self._table is None:
                self._mode, self.block_documents = "scan", _SCAN_BLOCK
        table = self._table or await self._scan({key for keys in wanted for key in keys}, inf)
        assert table is not None
        return [table.find(keys) for keys in wanted]

    async def _fetch(self, pairs: Iterable[tuple[Any, Any]]) -> bool:
        """Cache the matches for each key and its value. Return False if there is no index."""
        if self._mode != "index":
            return False
        wanted = dict(pairs)
        missing = [key for key in paced(wanted) if key not in self._cache]
        if missing and self._cache_bytes > min(_CACHE_BYTES, self._run.memory_bytes):
            self._cache, self._cache_bytes, missing = {}, 0, list(wanted)
        for start in range(0, len(missing), LOOKUP_VALUES):
            keys = missing[start : start + LOOKUP_VALUES]
            values = list(map(wanted.__getitem__, keys))
            found = await self._foreign.lookup(self._path, values, self._context, self._run)
            if found is None:
                self._mode, self.builds_results = "hash", False
                return False
            self._cache_bytes += sizes_of(found)
            fetched: dict[Any, Batch] = {key: [] for key in keys}
            for at, key in keys_by_position(found, paths.split(self._path), self._collation):
                if key in fetched:
                    fetched[key].append(found[at])
            self._cache |= fetched
        return True

    def _cached_matches(self, values: list[Any], keys: list[Any]) -> Batch:
        """Return the cached matches of one document's values, in ascending order of value."""
        if len(keys) == 1:
            return list(self._cache[keys[0]])
        ranks = [order.key(value, self._collation) for value in paced(values, 2)]
        found: Batch = []
        for at in paced(paced_sorted(range(len(keys)), ranks.__getitem__)):
            found += self._cache[keys[at]]
        return _deduplicate(found)

    async def _scan(self, keys: set[Any] | None, bytes_max: float) -> HashTable | None:
        source = self._read(self._full_scan, self._run.env)
        return await HashTable(self._path, self._collation).load(source, self._run, keys, bytes_max)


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


class EqualityPipelineJoin(EqualityJoin):
    """An equality join that runs the sub-pipeline over the matches of each local document."""

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        values = [local_values(doc, self._parts) for doc in batch]
        if await has_many_matches(self._foreign, self._pipeline, self._path, values):
            return await Join.matches(self, batch, envs)
        found = await self._matches_of(values)
        self.builds_results = self.block_documents == 1
        return [
            await run_over(self._pipeline, documents, self._run, self._stage.bind(doc, env))
            for doc, env, documents in zip(batch, envs, found, strict=True)
        ]


class DocumentsJoin(Join):
    """An equality join with the output of `$documents`, followed by the remaining stages."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        super().__init__(stage, run)
        spec = list(self._pipeline.spec)
        self._generator = compile_slice(stage, spec[:1])
        self._rest = compile_slice(stage, spec[1:])
        self._is_correlated = _varies(self._generator.dependencies, stage)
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
            self._generated.add(await collect(self._read(self._generator, env)) or [])
        return self._generated


async def run_over(pipeline: Pipeline, documents: Batch, run: Run, env: Env) -> Batch:
    """Run a pipeline over a list of documents."""
    return await collect(pipeline.run(rechunk(documents), replace(run, env=env))) or []


class UncorrelatedJoin(Join):
    """Runs an uncorrelated sub-pipeline once and reuses its result for every document."""

    builds_results = False
    _found: Batch | None = None

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        for doc, env in zip(batch, envs, strict=True) if self._stage.let else ():
            self._stage.bind(doc, env)  # an unused variable can still fail
        if self._found is None:
            self._found = await collect(self._read(self._pipeline, envs[0])) or []
        return [self._found for _ in batch]


class CorrelatedJoin(Join):
    """Runs a sub-pipeline whose stage `at`, as written, is the first that `_varies`."""

    def __init__(self, stage: JoinStage, run: Run, at: int) -> None:
        super().__init__(stage, run)
        self._at = at
        match = self._pipeline.match if stage.collection else None
        self._match: Document = {} if match is None else match.spec
        self._index_keys = find_equalities(self._match, stage)
        self._cache: _CachedInput | None = None
        # Cached documents have neither an index nor metadata.
        self._may_cache = not (
            self._pipeline.needs_index and (not at or self._pipeline.dependencies.metadata)
        )

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        bound_envs = [self._stage.bind(doc, env) for doc, env in zip(batch, envs, strict=True)]
        while self._index_keys:
            if (found := await self._by_index(self._index_keys[0], bound_envs)) is not None:
                return found
            del self._index_keys[0]
        if self._may_cache:
            self._may_cache = False
            if not await self._has_indexed_range(bound_envs[0]) and self._context.uses(
                "prefixCache"
            ):
                self._cache = await self._read_uncorrelated(envs[0])
        if self._cache is not None:
            return [await self._cache.join(self._run, env) for env in bound_envs]
        return [await self._subquery(env, "", []) for env in bound_envs]

    async def _read_uncorrelated(self, env: Env) -> _CachedInput | None:
        """Read the output of the stages before `at`. Return None if it exceeds the limit."""
        stage, spec = self._stage, list(self._pipeline.spec)
        source = self._read(compile_slice(stage, spec[: self._at]), env)
        documents = await collect(source, self._run.memory_bytes)
        if documents is None:
            return None
        match = spec[self._at].get("$match")
        keys = find_equalities(match, stage) or find_equalities(match, stage, "$in")
        key = keys[0] if keys and self._context.uses("hashJoin") else None
        return _CachedInput(documents, key, compile_slice(stage, spec[self._at :]), self._run.env)

    async def _has_indexed_range(self, env: Env) -> bool:
        """Return whether an index bounds a comparison with a variable in the leading `$match`."""
        ctx = self._stage.context.expressions.binding(*self._stage.let)
        ranges = [
            each.path
            for conjunct in _expr_conjuncts(self._match)
            if (expr := compile_expression(conjunct, ctx)).variables & self._stage.let.keys()
            for each in comparisons(expr, env)
            if each.has_range
        ]
        for path in ranges:
            if await self._foreign.index_entries(path, [], self._collation) is not None:
                return True
        return False

    async def _by_index(self, key: EqualityKey, envs: list[Env]) -> list[Batch] | None:
        """Join through an index on the key's foreign path. Return None if there is none."""
        path, values = key.foreign.path, [key.value(env) for env in envs]
        assert path is not None
        if "." in path and any(type(value) is list for value in values):
            return None
        foreign, pipeline = self._foreign, self._pipeline
        if await has_many_matches(foreign, pipeline, path, [[value] for value in values]):
            return [
                await self._subquery(env, path, [value])
                for value, env in zip(values, envs, strict=True)
            ]
        distinct = {key_of(value, key.collation): value for value in values}
        found = await foreign.lookup(path, list(distinct.values()), self._context, self._run)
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
            if not _is_path(first):
                continue
            local = compile_expression(second, ctx)
            needs = Dependencies(local.variables)
            if not local.paths and needs.reads_any(stage.let) and not needs.is_volatile:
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
            found += conjuncts_of(value)
    return found
