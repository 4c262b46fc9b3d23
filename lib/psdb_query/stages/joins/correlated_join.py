"""The join for a sub-pipeline that uses variables, and no `localField`; see `join_algorithms`.

If the first correlated stage is a `$match` whose `$expr` equates a foreign path with a local value,
the cached documents are hashed on that path. If the optimizer has moved such a `$match` to the
front, an index on the path is used instead. With many matches for each local document, or with an
index for a range, the sub-pipeline runs as a planned query; see `subqueries`.
"""

from __future__ import annotations

from functools import partial
from itertools import compress
from math import inf
from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.keys import key_of
from psdb_query.bounds.expr import comparisons
from psdb_query.context import Env
from psdb_query.filters.conditions import Comparison, Condition, Junction, required_conditions
from psdb_query.stages.joins.cached_input import CachedInput, EqualityKey, equalities
from psdb_query.stages.joins.full_read import COLUMN_SPEEDUP, QUERY_WORK
from psdb_query.stages.joins.join_algorithms import Join, JoinStage, TimeSeriesJoin, compile_slice
from psdb_query.stages.joins.subqueries import KEEPING_ORDER, has_many_matches
from psdb_query.stages.joins.views import ExpandedView
from psdb_query.stages.model import Run, collect
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import ScanOrder


class CorrelatedJoin(Join):
    """Runs a sub-pipeline whose stage `at`, as written, is the first that `varies`."""

    def __init__(self, stage: JoinStage, run: Run, at: int) -> None:
        super().__init__(stage, run)
        self._prefix = list(self._pipeline.spec[:at])
        may_choose_index = stage.collection and not self._pipeline.needs_index
        self._conditions = _correlated(self._pipeline, stage) if may_choose_index else []
        self._index_keys = equalities(self._conditions, "$eq", self._collation)
        self._compiled_rest: Pipeline | None = None
        self._has_index: bool | None = None
        self._range_path = ""
        self._counted: Run | None = None
        self._cache: CachedInput | None = None
        # Cached documents have neither an index nor metadata.
        needs_index, later = self._pipeline.needs_index, self._pipeline.stage_dependencies[at:]
        may_set_metadata = needs_index or not all(map(KEEPING_ORDER.issuperset, self._prefix))
        self._may_cache = "prefixCache" not in self._context.disabled and not (
            (needs_index and not at) or (may_set_metadata and any(each.metadata for each in later))
        )

    async def bounded_by_time(self) -> Join:
        caches_all = all(each.one_to_one for each in (await self._after_view(*self._prefix)).stages)
        if caches_all and await self._bounds_time(self._pipeline.spec):
            return TimeSeriesJoin(self._stage, self._run, self)
        return self

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        bound = [self._stage.bind(doc, env) for doc, env in zip(batch, envs, strict=True)]
        while self._index_keys and self._cache is None:
            if (found := await self._by_index(self._index_keys[0], bound)) is not None:
                return found
            del self._index_keys[0]
            self._has_index = None
        if self._has_index is None:
            indexed = [await self._is_indexed(each, bound[0]) for each in self._conditions]
            self._has_index = any(indexed)
            served = compress(self._conditions, indexed)
            self._range_path = next((each.path for each in served if type(each) is Comparison), "")
            if self._may_cache and self._range_path and len(bound) > 1:
                await self._count_range(bound[0])
            if self._may_cache and not self._has_index:  # a single query would read as much
                source = self._read_all(self._prefix or await self._key_filter(), self._rest)
                self._keep(await collect(source, self._run.memory_bytes))
        return await self._join_each(bound)

    async def _key_filter(self) -> list[Document]:
        """Return `_filter` for the equality, if its local value can be known in advance."""
        stage, key = (
            self._stage,
            next(iter(equalities(self._conditions, "$eq", self._collation)), None),
        )
        if key is None or not all(each.path or each.is_constant for each in stage.let.values()):
            return []
        # A document without a value yields one that is not a scalar, which prevents the filter.
        return await self._filter(
            key.path, lambda doc: key.index_values([stage.bind(doc, self._run.env)]) or [[]]
        )

    async def _count_range(self, env: Env) -> None:
        """Count the first query's index entries, because it alone can cost several full reads."""
        source, path = self.foreign, self._range_path
        if source.query_cost > 1 or any(s.name not in KEEPING_ORDER for s in self._pipeline.stages):
            return  # a router's count could need another shard, and a limit ends a query early
        if (await source.size() or 0) < QUERY_WORK * COLUMN_SPEEDUP:
            return
        bounds: Document = {}
        for each in self._conditions:
            if type(each) is not Comparison or each.path != path or each.op in ("$in", "$ne"):
                return
            if not (values := each.values(env)) or type(values[0]) not in SCALAR_TYPES:
                return
            bounds[each.op] = values[0]
        if isinstance(source, ExpandedView):
            path = source.stored_path(path) or path
            source = source.stored
        elif not self._prefix:
            return  # a full read would drop nothing
        count = compile_slice(self._stage, [{"$match": {path: bounds}}, {"$count": "n"}])
        self._counted = replace(self._run, env=env)
        with self._full_read.counting():
            await collect(source.run(count, self._run))

    async def _join_each(self, envs: list[Env]) -> list[Batch]:
        waiting = [1] * len(envs)
        if self._has_index and self._cache is None:
            waiting = self._waiting_queries(envs, list(map(self._index_values, paced(envs))))
        return [await self._join(*each) for each in zip(envs, waiting, strict=True)]

    def _index_values(self, env: Env) -> list[Any]:
        """Return the value by which a document's subquery reads an index, if there is one."""
        return self._index_keys[0].index_values([env]) or [] if self._index_keys else []

    async def _join(self, env: Env, waiting: int) -> Batch:
        """Join one document by a subquery, or from the cache if that is cheaper."""
        if self._has_index and waiting:
            await self._consider_full_read(waiting)
        if (cache := self._cache) is not None:
            candidates = cache.candidates(env)
            if not self._has_index or self._full_read.is_cheaper(cache.work_of(candidates)):
                return await self._over(cache, candidates, env)
        if not self._has_index:
            return await self._subquery(env, "", [])
        with self._full_read.counting(bool(waiting)):
            if values := self._index_values(env):
                return await self._subquery(env, self._index_keys[0].path, values)
            return await self._remembered(env, [], partial(self._unkeyed_query, env))

    async def _over(
        self, cache: CachedInput, candidates: list[list[int]] | None, env: Env
    ) -> Batch:
        compute = partial(cache.join, candidates, self._run, env)
        return await self._in_memory(env, [], cache.work_of(candidates), compute)

    async def _unkeyed_query(self, env: Env) -> Batch:
        """Run a subquery and count its planning, which only a full read can save."""
        self._full_read.count_query()
        return await self._query(env, "", [])

    async def _consider_full_read(self, waiting: int) -> None:
        if self._may_cache and (self._repeats_work or not self._index_keys):
            if await self._full_read.is_due(waiting):
                # Without a key, every local document filters the whole result.
                useful = inf if self._key else self._full_read.mean * COLUMN_SPEEDUP
                equated = self._index_keys[0].path if self._index_keys else ""
                self._keep(await self._attempt_full_read(self._rest, equated, useful))

    async def _order_of_queries(self) -> ScanOrder | None:
        """The count of the first query's entries can cause a full read before that query runs."""
        if (scan := await super()._order_of_queries()) is not None or self._counted is None:
            return scan
        return await self.foreign.order_of_plan(self._pipeline, self._counted)

    @property
    def _rest(self) -> Pipeline:
        """The stages that run over the result of a full read."""
        if self._compiled_rest is None:  # `cached_property` would prevent pauses
            spec = list(self._pipeline.spec[len(self._prefix) :])
            self._compiled_rest = compile_slice(self._stage, spec)
        return self._compiled_rest

    @property
    def _key(self) -> EqualityKey | None:
        conditions = _correlated(self._rest, self._stage)
        keys = (key for op in ("$eq", "$in") for key in equalities(conditions, op, self._collation))
        return next(keys, None)

    def _keep(self, documents: Batch | None) -> None:
        if documents is not None:
            self._context.note_use("prefixCache")
            key = self._key if self._key and self._context.uses("hashJoin") else None
            self._cache = CachedInput(documents, key, self._rest, self._run.env)

    async def _is_indexed(self, condition: Condition, env: Env) -> bool:
        if isinstance(condition, Junction):
            parts = [await self._is_indexed(part, env) for part in paced(condition.parts, 8)]
            return any(parts) if condition.op == "$and" else all(parts)
        found = next(comparisons(condition, env), None)
        return found is not None and await self.foreign.is_indexed(found.path, [], self._collation)

    async def _by_index(self, key: EqualityKey, envs: list[Env]) -> list[Batch] | None:
        """Join through an index on the key's foreign path. Return None if there is none."""
        if (values := key.index_values(envs)) is None:
            return None
        foreign, pipeline, self._has_index = self.foreign, self._pipeline, True
        if await has_many_matches(foreign, pipeline, key.path, [[value] for value in values]):
            return await self._join_each(envs)
        distinct = [*{key_of(value, key.collation): value for value in values}.values()]
        await self._consider_full_read(len(distinct))
        if self._cache is not None:
            return await self._join_each(envs)
        with self._full_read.counting(len(distinct)):
            found = await foreign.lookup(key.path, distinct, self._context, self._run)
        if found is None:
            return None
        self._full_read.count_lookup(found)
        fetched = CachedInput(found, key, pipeline, self._run.env)
        return [await self._over(fetched, fetched.candidates(env), env) for env in envs]


def _correlated(pipeline: Pipeline, stage: JoinStage) -> list[Condition]:
    """Return the conjuncts of the leading filters that read a variable of the join."""
    leading = filter(None, (pipeline.match, pipeline.prefilter))
    required = [each for first in leading for each in required_conditions(first.filter.tree)]
    return [each for each in required if not each.node.expression.variables.isdisjoint(stage.let)]
