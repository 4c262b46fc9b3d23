"""Join algorithms for `$lookup`: index lookup, hash join and block nested loop join.

- An equality join uses batched index lookups. Without an index it builds one hash table. If the
  table exceeds the memory limit, it scans the foreign collection once per block of local documents.
  If the local documents are few, a filtered scan reads only their matches.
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

A scan for a sub-pipeline keeps only the fields that it reads. Many cached documents that cannot be
hashed are filtered as columns.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from functools import cached_property
from itertools import chain
from math import inf
from typing import Any, Final, Protocol

from msgspec.structs import replace

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, SCALAR_TYPES, Document
from psdb_base.encoding import bson_codec
from psdb_base.former_behavior import Former
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query import columnar
from psdb_query.accumulators.keys import key_of, keys_of
from psdb_query.bounds.expr import comparisons
from psdb_query.context import Env
from psdb_query.dependencies import Dependencies
from psdb_query.expressions.core import Expr
from psdb_query.filters.conditions import Comparison, Condition, Junction, required_conditions
from psdb_query.sizes import sizes_of
from psdb_query.stages.joins.hash_join import (
    HashTable,
    keys_by_position,
    local_values,
    single_values,
)
from psdb_query.stages.joins.lookahead import Lookahead
from psdb_query.stages.joins.subqueries import equals_any, has_many_matches, restricted
from psdb_query.stages.joins.views import ExpandedView, open_foreign
from psdb_query.stages.model import Run, StageContext, collect, empty, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch, ForeignSource

LOOKUP_VALUES: Final = 8192
"""The most values in one index lookup, which is planned without pause points."""
_CACHE_BYTES: Final = 8 * 1024 * 1024
"""The limit on the results of index lookups that are kept for later local documents."""
_SCAN_BLOCK: Final = 8192
"""The number of local documents per scan of a foreign collection that does not fit in memory."""
_FEW_DOCUMENTS: Final = 3
"""For this many local documents, even routed subqueries cost less than reading a collection."""
_FILTERED_VALUES_MAX: Final = 100
"""The most join values for a filtered scan."""
_COLUMN_DOCUMENTS_MIN: Final = 1000
"""This many cached documents repay the fixed costs of vectorized execution."""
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
        foreign: The joined collection or view, if there is one. `plan_join` opens it.
        local: The stream of the documents that `matches` receives, if the caller has one.
        builds_results: Whether each call reads or computes its results, and so should be small.
    """

    block_documents = 1
    builds_results = True
    foreign: ForeignSource
    local: Lookahead | None = None

    def __init__(self, stage: JoinStage, run: Run) -> None:
        local, self._path = stage.equality or ("", "")
        self._parts = paths.split(local)
        self._stage = stage
        self._context = stage.context.expressions
        self._collation = self._context.collation
        self._undefined_is_null = Former.NULL_MATCHES_UNDEFINED.applies(self._context.version)
        self._pipeline = stage.pipeline or self._full_scan
        # Loops over arrays have pause points, and a thread for each document would cost more.
        self._run = replace(
            run, scripted=run.scripted and self._pipeline.dependencies.calls_scripts
        )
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

    def _projection(self, reader: Pipeline) -> list[Document]:
        """Return the stage, if any, that keeps only the join path and the input of a pipeline."""
        if reader.paths is None:
            return []
        needed = reader.paths | {self._path} if self._path else reader.paths
        roots = paced_sorted(list({path.partition(".")[0] for path in paced(needed)}))
        if not roots or any(root[:1] in ("", "$") for root in roots):
            return []  # a projection cannot name them
        if not self._context.uses("pruneFields"):
            return []
        return [{"$project": {"_id": 0} | dict.fromkeys(roots, 1)}]

    def _new_table(self) -> HashTable:
        return HashTable(self._path, self._collation, self._undefined_is_null)

    def _read(self, pipeline: Pipeline, env: Env) -> AsyncIterator[Batch]:
        """Run a pipeline over the foreign collection, or without input if there is none."""
        run = replace(self._run, env=env)
        if not self._stage.collection:
            return pipeline.run(empty(), run)
        return self.foreign.run(pipeline, run)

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
    if not stage.collection:
        return _algorithm(stage, run)
    foreign = await open_foreign(run, stage.context, stage.database, stage.collection)
    view = await foreign.view()
    is_random = view is not None and view.dependencies.is_random
    join = RandomViewJoin(stage, run) if is_random else _algorithm(stage, run)
    join.foreign = foreign
    return join


def _algorithm(stage: JoinStage, run: Run) -> Join:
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
        if isinstance(self.foreign, ExpandedView) and any(len(keys) > 1 for keys in wanted):
            if (matching := await self._fetch_together(chain.from_iterable(pairs))) is not None:
                return [matching.find(keys) for keys in wanted]
        elif await self._fetch(chain.from_iterable(pairs)):
            return [self._cached_matches(*each) for each in zip(values, wanted, strict=True)]
        if self._mode == "hash":
            self._table = self._table or await self._scan(
                None, self._run.memory_bytes, *await self._filter()
            )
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
            found = await self.foreign.lookup(self._path, values, self._context, self._run)
            if found is None:
                self._mode, self.builds_results = "hash", False
                return False
            self._cache_bytes += sizes_of(found)
            fetched: dict[Any, Batch] = {key: [] for key in keys}
            for at, key in keys_by_position(
                found, paths.split(self._path), self._collation, self._undefined_is_null
            ):
                if key in fetched:
                    fetched[key].append(found[at])
            self._cache |= fetched
        return True

    async def _fetch_together(self, pairs: Iterable[tuple[Any, Any]]) -> HashTable | None:
        """Fetch matches in one query: a view has its own order, and its `_id` may repeat."""
        if self._mode != "index":
            return None
        values, found = list(dict(pairs).values()), None
        if len(values) <= LOOKUP_VALUES:
            found = await self.foreign.lookup(self._path, values, self._context, self._run)
        if found is None:
            self._mode, self.builds_results = "hash", False
            return None
        return await self._new_table().load(rechunk(found), self._run, None, inf)

    def _cached_matches(self, values: list[Any], keys: list[Any]) -> Batch:
        """Return the cached matches of one document's values, in ascending order of value."""
        if len(keys) == 1:
            return list(self._cache[keys[0]])
        ranks = [order.key(value, self._collation) for value in paced(values, 2)]
        found: Batch = []
        for at in paced(paced_sorted(range(len(keys)), ranks.__getitem__)):
            found += self._cache[keys[at]]
        return _deduplicate(found)

    async def _filter(self) -> list[Document]:
        """Return a stage that selects the matches of all remaining documents, if those are few."""
        context = self._context
        # The filter would use an index that a switch excludes, or report the scan a second time.
        if self.local is None or "indexJoin" in context.disabled or context.report_scan is not None:
            return []
        if "filteredHashJoin" in context.disabled:
            return []
        documents = await self.local.remaining(_FILTERED_VALUES_MAX) or []
        values = [value for doc in documents for value in paced(local_values(doc, self._parts))]
        if (
            0 < len(values) <= _FILTERED_VALUES_MAX
            and all(value is None or type(value) in SCALAR_TYPES for value in values)
            and context.uses("filteredHashJoin")
        ):
            return [{"$match": equals_any(self._path, values)}]
        return []

    async def _scan(
        self, keys: set[Any] | None, bytes_max: float, *leading: Document
    ) -> HashTable | None:
        stages = [*leading, *self._projection(self._pipeline)]
        scan = compile_slice(self._stage, stages) if stages else self._full_scan
        source = self._read(scan, self._run.env)
        return await self._new_table().load(source, self._run, keys, bytes_max)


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
        if await has_many_matches(self.foreign, self._pipeline, self._path, values):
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
            self._generated = self._new_table()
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
        self._conditions = _correlated(self._pipeline, stage) if stage.collection else []
        self._index_keys = _equalities(self._conditions, "$eq", self._collation)
        self._documents = 0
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
        self._documents += len(batch)
        if self._may_cache and await self._prefers_subqueries(bound_envs[0]):
            self._may_cache = self._documents <= _FEW_DOCUMENTS  # more documents may still follow
        elif self._may_cache:
            self._may_cache = False
            if self._context.uses("prefixCache"):
                self._cache = await self._read_uncorrelated(envs[0])
        if self._cache is not None:
            return [await self._cache.join(self._run, env) for env in bound_envs]
        return [await self._subquery(env, "", []) for env in bound_envs]

    async def _read_uncorrelated(self, env: Env) -> _CachedInput | None:
        """Read the output of the stages before `at`. Return None if it exceeds the limit."""
        stage, spec = self._stage, list(self._pipeline.spec)
        rest = compile_slice(stage, spec[self._at :])
        projection = self._projection(rest) if stage.collection else []
        source = self._read(compile_slice(stage, spec[: self._at] + projection), env)
        documents = await collect(source, self._run.memory_bytes)
        if documents is None:
            return None
        conditions = _correlated(rest, stage)
        keys = [k for op in ("$eq", "$in") for k in _equalities(conditions, op, self._collation)]
        key = keys[0] if keys and self._context.uses("hashJoin") else None
        return _CachedInput(documents, key, rest, self._run.env)

    async def _prefers_subqueries(self, env: Env) -> bool:
        """Return whether an indexed query for each document costs less than one full read."""
        are_few = self._documents <= _FEW_DOCUMENTS
        for condition in self._conditions:
            is_hashable = isinstance(condition, Comparison) and condition.op in ("$eq", "$in")
            is_cheap = are_few or (self.foreign.query_cost == 1 and not is_hashable)
            if is_cheap and await self._is_indexed(condition, env):
                return True
        return False

    async def _is_indexed(self, condition: Condition, env: Env) -> bool:
        if isinstance(condition, Junction):
            parts = [await self._is_indexed(part, env) for part in paced(condition.parts, 8)]
            return any(parts) if condition.op == "$and" else all(parts)
        found = next(comparisons(condition, env), None)
        return found is not None and await self.foreign.is_indexed(found.path, [], self._collation)

    async def _by_index(self, key: EqualityKey, envs: list[Env]) -> list[Batch] | None:
        """Join through an index on the key's foreign path. Return None if there is none."""
        path, values = key.foreign.path, [key.value(env) for env in envs]
        assert path is not None
        if "." in path and any(type(value) is list for value in values):
            return None
        foreign, pipeline = self.foreign, self._pipeline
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
        elif self._columns is not None:
            return await collect(self._columns.run(self._pipeline, replace(run, env=env))) or []
        return await run_over(self._pipeline, documents, run, env)

    @cached_property
    def _columns(self) -> columnar.pipeline.SharedInput | None:
        pipeline, context = self._pipeline, self._pipeline.context.expressions
        if len(self._documents) < _COLUMN_DOCUMENTS_MIN or pipeline.match is None:
            return None
        if pipeline.dependencies.metadata or not (context.vectorized and has_numpy()):
            return None
        context.note_use("vectorized")
        return columnar.pipeline.SharedInput(self._documents)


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


def _correlated(pipeline: Pipeline, stage: JoinStage) -> list[Condition]:
    """Return the conjuncts of a leading `$match` that read a variable of the join."""
    required = required_conditions(pipeline.match.filter.tree) if pipeline.match else ()
    return [each for each in required if not each.node.expression.variables.isdisjoint(stage.let)]


def _equalities(conditions: list[Condition], op: str, collation: Any) -> list[EqualityKey]:
    """Return the join keys among some conditions, for `$eq` or `$in`."""
    return [
        EqualityKey(each.field, each.operand, collation, is_list=op == "$in")
        for each in conditions
        if isinstance(each, Comparison) and each.op == op
    ]
