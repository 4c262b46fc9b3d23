"""Join algorithms for `$lookup`: index lookup, hash join and block nested loop join.

- An equality join uses batched index lookups. Without an index it builds one hash table. If the
  table exceeds the memory limit, it scans the foreign collection once per block of local documents.
  If the local documents are few, a filtered scan reads only their matches.
- An equality join with a sub-pipeline then runs the sub-pipeline over each document's matches.
- An equality join with `$documents` does the same with those documents; see `documents_join`.
- An uncorrelated sub-pipeline, which uses no `let` variable and nothing random, runs once.
- For a correlated sub-pipeline, the result of the stages before the first use of a variable is
  cached. If it exceeds the memory limit, the whole sub-pipeline runs for each document. See
  `correlated_join`.
- A sub-pipeline that bounds the time of a time series runs as a query for each local document,
  until those would cost more than one of the above. An uncorrelated bound narrows their scan.
- A nested loop runs a query for each local document. It is the reference for the others, and
  serves a correlated search, whose metadata a cache would lose.

Queries may repeat work: that of a view, of the uncorrelated stages or of overlapping ranges. A join
counts it, and changes to a full read by the rule in `full_read`. Each later local document takes
its matches from that result, unless the queries have been cheaper.

A scan for a sub-pipeline keeps only the fields that it reads. Many cached documents that cannot be
hashed are filtered as columns.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from functools import cached_property, partial
from itertools import chain, takewhile
from math import inf
from typing import Any, Final, Protocol

from msgspec.structs import replace

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, SCALAR_TYPES, Document
from psdb_base.encoding import bson_codec
from psdb_base.former_behavior import Former
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.keys import key_of, keys_of
from psdb_query.context import Env
from psdb_query.dependencies import Dependencies
from psdb_query.expressions.core import Expr
from psdb_query.sizes import sizes_of
from psdb_query.stages.joins.cached_input import run_over
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.full_read import (
    COLUMN_SPEEDUP,
    FILTERED_VALUES_MAX,
    QUERY_WORK,
    FullRead,
    stage_can_fail,
)
from psdb_query.stages.joins.hash_join import (
    HashTable,
    keys_by_position,
    local_values,
    single_values,
)
from psdb_query.stages.joins.lookahead import Lookahead
from psdb_query.stages.joins.match_order import (
    WITH_RECORD_ID,
    MatchOrder,
    Reading,
    is_cheap_on_documents,
    match_order,
    own_sort,
    shows_order,
)
from psdb_query.stages.joins.subqueries import equals_any, has_many_matches, restricted
from psdb_query.stages.joins.time_bounds import bounds_time, series_length
from psdb_query.stages.joins.views import ExpandedView, stored_of, stored_path_of
from psdb_query.stages.model import Run, StageContext, collect, empty, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import NATURAL_ORDER, ScanOrder, most_frequent

LOOKUP_VALUES: Final = 8192
"""The most values in one index lookup, which is planned without pause points."""
_CACHE_BYTES: Final = 8 * 1024 * 1024
"""The limit on the results of index lookups that are kept for later local documents."""
_SCAN_BLOCK: Final = 8192
"""The number of local documents per scan of a foreign collection that does not fit in memory."""
_SUBQUERY_WORK: Final = 32
"""Planning a subquery counts as this many documents toward a yield."""
_SEEK_WORK: Final = 4
"""A query seeks to every series, so each entry or document costs this many of a full read."""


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
        # Another stage may have the scripts, and a thread for each document would cost more.
        self._run = replace(
            run, scripted=run.scripted and self._pipeline.dependencies.calls_scripts
        )
        self._results: dict[bytes, Batch] = {}
        self._results_bytes = 0
        self._queried: set[bytes] = set()
        self._repeats_values = False
        self._prefix: list[Document] = []
        """The leading stages of the sub-pipeline that a full read applies."""
        self._order = MatchOrder({})
        """The order of the index whose queries a full read replaces."""
        self._indexed: set[str] = set()
        """The stored paths in that index, if the queries are equalities."""
        self._reading: Reading | None = None
        """The stages and the plan of the full read, once the join has attempted it."""
        self._entries: int | None = None
        """The index entries of that read, if an attempt has counted them."""

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        """Return the foreign documents for each local document, whose environment is in `envs`."""
        stage, path = self._stage, self._path
        return [
            await self._subquery(
                stage.bind(doc, env), path, local_values(doc, self._parts) if path else []
            )
            for doc, env in zip(batch, envs, strict=True)
        ]

    async def bounded_by_time(self) -> Join:
        """Return the algorithm to use if `foreign` is a time series, or a view of one."""
        return self

    async def _after_view(self, *stages: Document) -> Pipeline:
        view = await self.foreign.view() or self._full_scan
        return compile_slice(self._stage, [*view.spec, *stages])

    async def _bounds_time(self, stages: Iterable[Document]) -> bool:
        """Return whether a query with some stages can skip the history of a series."""
        if self._pipeline.needs_index or self._pipeline.source_stage is not None:
            return False
        query = await self._after_view(*stages)
        return bounds_time(self.foreign, query) and self._context.uses("seriesScan")

    async def _has_natural_order(self, query: Pipeline, env: Env) -> bool:
        """Return whether the plan of a query would return its matches as a scan does."""
        with self._full_read.optional():
            scan = await self.foreign.order_of_plan(query, replace(self._run, env=env))
            return scan == NATURAL_ORDER
        return False

    @property
    def _full_scan(self) -> Pipeline:
        context = self._stage.context
        return Pipeline((), (), None, replace(context, place="$lookup", depth=context.depth + 1))

    def _projection(self, reader: Pipeline) -> list[Document]:
        """Return the stage, if any, that keeps only the join path and the input of a pipeline."""
        if reader.paths is None:
            return []
        needed = reader.paths.union(self._order.sort, [self._path] if self._path else [])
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
        return await self._remembered(env, values, partial(self._query, env, path, values))

    async def _query(self, env: Env, path: str, values: list[Any]) -> Batch:
        await self._run.ports.yield_point(_SUBQUERY_WORK)
        pipeline = self._pipeline
        if path and pipeline.source_stage is not None:
            equal = {"$match": equals_any(path, values)}
            pipeline = compile_slice(self._stage, [pipeline.spec[0], equal, *pipeline.spec[1:]])
        elif path:
            pipeline = restricted(pipeline, path, values)
            self._note_queried(values)
        return await collect(self._read(pipeline, env)) or []

    async def _remembered(
        self, env: Env, values: list[Any], compute: Callable[[], Awaitable[Batch]]
    ) -> Batch:
        """Return the result of the sub-pipeline, which is computed once for equal inputs."""
        key = self._key_of(env, values)
        if key in self._results and self._context.uses("subqueryCache"):
            return self._results[key]
        found = await compute()
        if key and self._results_bytes < min(_CACHE_BYTES, self._run.memory_bytes):
            self._results[key] = found
            self._results_bytes += len(key) + sizes_of(found)
        return found

    def _note_queried(self, values: list[Any]) -> None:
        keys = {order.key(value, self._collation) for value in paced(values)}
        self._repeats_values |= not keys.isdisjoint(self._queried)
        if len(self._queried) < LOOKUP_VALUES:
            self._queried |= keys

    async def _in_memory(
        self, env: Env, values: list[Any], work: int, compute: Callable[[], Awaitable[Batch]]
    ) -> Batch:
        """Run the sub-pipeline over fetched documents. Only a costly result is worth keeping."""
        if work < QUERY_WORK and not self._has_joins:
            return await compute()
        return await self._remembered(env, values, compute)

    @cached_property
    def _has_joins(self) -> bool:
        return bool(self._pipeline.foreign)

    @cached_property
    def _full_read(self) -> FullRead:
        stages = self._pipeline.stages if self._prefix else ()
        return FullRead(self.foreign, self._run, self._context, stages)

    @property
    def _repeats_work(self) -> bool:
        """Whether its queries by equality do more than fetch each document once."""
        return self._repeats_values or isinstance(self.foreign, ExpandedView)

    async def _attempt_full_read(
        self, reader: Pipeline, equated: str, useful: float = inf
    ) -> Batch | None:
        """Try to read the input of a pipeline, in the order of the queries.

        `equated` is the path that those compare with their values, or nothing for a range.
        """
        if not await self._full_read.begins(useful):
            return None
        with self._full_read.optional():
            equated = equated and (stored_path_of(self.foreign, equated) or equated)
            # The first attempt decides, because a source counts an abandoned read as a query.
            if self._reading is None:
                self._reading = await self._plan_full_read(reader, equated)
            if not await self._is_worth_reading(self._reading, reader):
                return None
            if self._order.precedes_stages:
                return await self._attempt_stored_read(self._reading.pipeline, reader)
            read = partial(self._read_all, self._prefix, reader)
            return await self._full_read.attempt(read, self._order)
        return None

    async def _plan_full_read(self, reader: Pipeline, equated: str) -> Reading:
        """Find the plan of the full read, and set `_order`, if the order of its result matters."""
        whole = await self._after_view(*self._prefix)
        if not shows_order(whole, reader):
            return Reading(whole, None)
        query = await self._after_view(*self._pipeline.spec)
        queries, read = (
            Reading(query, await self._order_of_queries()),
            Reading(whole, NATURAL_ORDER),
        )
        if whole.stages:
            prefix = compile_slice(self._stage, self._prefix)
            read = Reading(whole, await self.foreign.order_of_plan(prefix, self._run))
        self._order = match_order(queries, read, reader, equated)
        self._indexed = {equated, *queries.varying()} if equated else set()
        return read

    async def _is_worth_reading(self, read: Reading, reader: Pipeline) -> bool:
        """Require of a read that gains little from columns that it spares documents."""
        order, work = self._order, self._full_read
        has_costly_stages = order.precedes_stages and not is_cheap_on_documents(read.pipeline)
        must_spare = order.has_record_ids or has_costly_stages
        has_other_fields = read.varying().keys() - self._indexed
        if not (must_spare or has_other_fields) or own_sort(read.pipeline, reader):
            return True
        if work.spares_documents(None):
            return True  # a count would cost a router a query
        if self._entries is None:
            self._entries = await read.entries(stored_of(self.foreign), self._run)
        return not must_spare if self._entries is None else work.spares_documents(self._entries)

    async def _order_of_queries(self) -> ScanOrder | None:
        return most_frequent(await self.foreign.orders_of_queries())

    async def _attempt_stored_read(self, whole: Pipeline, reader: Pipeline) -> Batch | None:
        """Try to read and arrange the input of a full read's stages, and then apply those."""
        if whole.dependencies.calls_scripts or whole.dependencies.metadata:
            self._full_read.give_up()
            return None
        pruned = compile_slice(self._stage, [*whole.spec, *self._projection(reader)])
        leading = [{"$match": pruned.match.spec}] if pruned.match else []
        last = [WITH_RECORD_ID] if self._order.has_record_ids else []
        source = compile_slice(self._stage, [*leading, *self._projection(pruned), *last])
        read = partial(stored_of(self.foreign).run, source, self._run)
        if (found := await self._full_read.attempt(read, self._order)) is None:
            return None
        return await collect(pruned.run(rechunk(found), self._run), self._run.memory_bytes)

    def _waiting_queries(self, envs: list[Env], values: list[list[Any]]) -> list[int]:
        """Return the number of subqueries that remain at each document, or 0 if it needs none."""
        is_cached = "subqueryCache" not in self._context.disabled
        first: dict[bytes | int, int] = {}
        for at, env in enumerate(paced(envs, 4)):
            key = self._key_of(env, values[at]) if is_cached else b""
            if key not in self._results:
                first.setdefault(key or at, at)
        waiting = {at: len(first) - done for done, at in enumerate(first.values())}
        return [waiting.get(at, 0) for at in range(len(envs))]

    async def _filter(
        self, path: str, values_of: Callable[[Document], list[Any]]
    ) -> list[Document]:
        """Return a stage that selects the matches of all remaining documents, if those are few."""
        context = self._context
        # The filter would use an index that a switch excludes, or report the scan a second time.
        if self.local is None or "indexJoin" in context.disabled or context.report_scan is not None:
            return []
        if "filteredHashJoin" in context.disabled:
            return []
        documents = await self.local.remaining(FILTERED_VALUES_MAX) or []
        values = [value for doc in documents for value in paced(values_of(doc))]
        if (
            0 < len(values) <= FILTERED_VALUES_MAX
            and all(value is None or type(value) in SCALAR_TYPES for value in values)
            and context.uses("filteredHashJoin")
        ):
            return [{"$match": equals_any(path, values)}]
        return []

    def _read_all(self, leading: list[Document], reader: Pipeline) -> AsyncIterator[Batch]:
        """Read the output of some stages, with only the fields that a pipeline needs."""
        projection = self._projection(reader) if self._stage.collection else []
        stages = [*leading, *projection]
        scan = compile_slice(self._stage, stages) if stages else self._full_scan
        return self._read(scan, self._run.env)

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


class TimeSeriesJoin(Join):
    """A nested loop that changes to `fallback` if its queries fail, or would cost more than that.

    It also changes if a query follows an index, whose order the fallback's scan would not have.

    Args:
        length: The length of a series, if the fallback can decode only the series that it needs.
    """

    def __init__(self, stage: JoinStage, run: Run, fallback: Join, length: int = 0) -> None:
        super().__init__(stage, run)
        self.foreign, self._fallback = fallback.foreign, fallback
        self._length, self._queries, self._has_fallen_back = length, 0, False

    def _work_of_fallback(self, size: int, waiting: int) -> float:
        """A filtered scan reads one column of all documents, and decodes only the matches."""
        if not self._length:
            return size
        return min(size, size / COLUMN_SPEEDUP + (self._queries + waiting) * self._length)

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        results: list[Batch] = []
        if not self._has_fallen_back:
            # A query can fail on another series, which the fallback excludes first.
            with self._full_read.optional():
                results = await self._by_queries(batch, envs)
        if (done := len(results)) < len(batch):
            other, self._has_fallen_back = self._fallback, True
            other.local = self.local
            results += await other.matches(batch[done:], envs[done:])
            self.block_documents, self.builds_results = other.block_documents, other.builds_results
        return results

    async def _by_queries(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        """Join the leading documents of a batch, for as long as queries are cheaper."""
        values = [local_values(doc, self._parts) if self._path else [] for doc in batch]
        bound = list(map(self._stage.bind, batch, envs))
        size, work = await self.foreign.size() or 0, self._full_read
        results = []
        for env, own, waiting in zip(
            bound, values, self._waiting_queries(bound, values), strict=True
        ):
            if waiting:
                if work.expected(waiting) >= self._work_of_fallback(size, waiting):
                    break
                if not self._queries and not await self._scans(env, own):
                    break
                work.count_query()
                self._queries += 1
            with work.counting(bool(waiting), _SEEK_WORK):
                found = await self._subquery(env, self._path, own)
            if (await self.foreign.orders_of_queries()).keys() - {NATURAL_ORDER}:
                break
            results.append(found)
        return results

    async def _scans(self, env: Env, values: list[Any]) -> bool:
        query = restricted(self._pipeline, self._path, values) if self._path else self._pipeline
        return await self._has_natural_order(query, env)


def varies(needs: Dependencies, stage: JoinStage) -> bool:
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
        self._scan_filters: list[Document] = []
        self._table: HashTable | None = None
        self._cache: dict[Any, Batch] = {}
        self._cache_bytes = 0

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:  # noqa: ARG002
        with self._full_read.counting(await self._prepare_lookups(batch)):
            return await self._matches_in(batch)

    async def _prepare_lookups(self, batch: Batch) -> int:
        """Consider a full read, and return the number of keys that a batch has to look up."""
        if self._mode != "index" or not self._repeats_work:
            return len(batch)
        values = [value for doc in batch for value in paced(local_values(doc, self._parts))]
        waiting = len(
            {key_of(each, self._collation) for each in paced(values)}.difference(self._cache)
        )
        await self._consider_full_read(waiting)
        return waiting

    async def _consider_full_read(self, waiting: int) -> None:
        may_gain = waiting and self._mode == "index" and self._repeats_work
        if may_gain and await self._full_read.is_due(waiting):
            found = await self._attempt_full_read(self._pipeline, self._path)
            if found is not None:
                self._table = await self._new_table().load(rechunk(found), self._run, None, inf)
                self._mode, self.builds_results, self._cache = "hash", False, {}

    async def _matches_in(self, batch: Batch) -> list[Batch]:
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
                None,
                self._run.memory_bytes,
                *await self._filter(self._path, partial(local_values, parts=self._parts)),
            )
            if self._table is None:
                self._mode, self.block_documents = "scan", _SCAN_BLOCK
        table = self._table or await self._scan({key for keys in wanted for key in keys}, inf)
        assert table is not None
        return [self._find(table, *each) for each in zip(values, wanted, strict=True)]

    def _find(self, table: HashTable, values: list[Any], keys: list[Any]) -> Batch:
        """Return the matches of one document, by value if the table replaces an index."""
        if len(keys) == 1 or not self._order.direction:
            return table.find(keys)
        return self._by_value(values, keys, table.find_one, self._order.direction)

    async def _fetch(self, pairs: Iterable[tuple[Any, Any]]) -> bool:
        """Cache the matches for each key and its value. Return False if there is no index."""
        if self._mode != "index":
            return False
        wanted = dict(pairs)
        missing = [key for key in paced(wanted) if key not in self._cache]
        if missing and self._cache_bytes > min(_CACHE_BYTES, self._run.memory_bytes):
            for key in paced(list(self._cache), 32):  # freeing all matches at once would stall
                del self._cache[key]
            self._cache_bytes, missing = 0, list(wanted)
        for start in range(0, len(missing), LOOKUP_VALUES):
            keys = missing[start : start + LOOKUP_VALUES]
            values = list(map(wanted.__getitem__, keys))
            found = await self.foreign.lookup(self._path, values, self._context, self._run)
            if found is None:
                self._mode, self.builds_results = "hash", False
                return False
            self._full_read.count_lookup(found)
            self._cache_bytes += sizes_of(found)
            fetched: dict[Any, Batch] = {key: [] for key in keys}
            for at, key in self._keys_of(found):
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
        self._full_read.count_lookup(found)
        return await self._new_table().load(rechunk(found), self._run, None, inf)

    def _cached_matches(self, values: list[Any], keys: list[Any]) -> Batch:
        """Return the cached matches of one document's values, in ascending order of value."""
        if len(keys) == 1:
            return list(self._cache[keys[0]])
        return self._by_value(values, keys, self._cache.__getitem__)

    def _by_value(
        self, values: list[Any], keys: list[Any], find: Callable[[Any], Batch], direction: int = 1
    ) -> Batch:
        """Return each match once, under the first of its values.

        `_id` does not identify a match: it can repeat in a time series, or on different shards.
        """
        ranks = [order.key(value, self._collation) for value in paced(values, 2)]
        found: Batch = []
        ends: dict[Any, int] = {}
        for at in paced(paced_sorted(range(len(keys)), ranks.__getitem__)[::direction]):
            if keys[at] not in ends:
                found += find(keys[at])
                ends[keys[at]] = len(found)
        if self._table is not None:  # unlike the cache, it has one object for each document
            return list({id(doc): doc for doc in paced(found)}.values())
        ids = {key_of(doc.get("_id")) for doc in paced(found)}
        if len(ids) == len(found):
            return found
        repeated = {at for at, key in self._keys_of(found) if ends.get(key, inf) <= at}
        return [doc for at, doc in enumerate(paced(found)) if at not in repeated]

    def _keys_of(self, found: Batch) -> Iterable[tuple[int, Any]]:
        """Return the position and the key of each join value in some foreign documents."""
        parts = paths.split(self._path)
        return keys_by_position(found, parts, self._collation, self._undefined_is_null)

    async def _scan(
        self, keys: set[Any] | None, bytes_max: float, *leading: Document
    ) -> HashTable | None:
        source = self._read_all([*leading, *self._scan_filters], self._pipeline)
        return await self._new_table().load(source, self._run, keys, bytes_max)


class EqualityPipelineJoin(EqualityJoin):
    """An equality join that runs the sub-pipeline over the matches of each local document."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        super().__init__(stage, run)
        self._has_planned = False
        # A filter can be applied twice, so the whole sub-pipeline runs over a full read.
        written = zip(self._pipeline.spec, self._pipeline.stage_dependencies, strict=False)
        filters = takewhile(lambda each: "$match" in each[0] and not each[1].names, written)
        self._prefix = [spec for spec, _ in filters]

    async def bounded_by_time(self) -> Join:
        # The scan applies its filters to documents that no local document may need.
        filters = compile_slice(self._stage, self._prefix)
        if not any(map(stage_can_fail, filters.stages)) and await self._bounds_time(self._prefix):
            if await self._has_natural_order(restricted(filters, self._path, [0]), self._run.env):
                self._scan_filters = self._prefix
        elif length := series_length(self.foreign, self._path):  # or a filtered scan is cheaper
            if await self._bounds_time(self._pipeline.spec):
                return TimeSeriesJoin(self._stage, self._run, self, length)
        return self

    async def matches(self, batch: Batch, envs: list[Env]) -> list[Batch]:
        values = [local_values(doc, self._parts) for doc in batch]
        if self._table is None:
            self._has_planned = await has_many_matches(
                self.foreign, self._pipeline, self._path, values
            )
        bound = list(map(self._stage.bind, batch, envs))
        if self._has_planned:
            rows = zip(bound, values, self._waiting_queries(bound, values), strict=True)
            results = [await self._planned(*each) for each in rows]
        else:
            with self._full_read.counting(await self._prepare_lookups(batch)):
                found = await self._matches_of(values)
            results = [await self._over(*each) for each in zip(bound, values, found, strict=True)]
        self.builds_results = self.block_documents == 1
        return results

    async def _over(self, env: Env, values: list[Any], found: Batch) -> Batch:
        compute = partial(run_over, self._pipeline, found, self._run, env)
        return await self._in_memory(env, values, len(found), compute)

    async def _planned(self, env: Env, values: list[Any], waiting: int) -> Batch:
        """Join one document by a subquery, or from the full read if that is cheaper."""
        await self._consider_full_read(waiting)
        if self._table is not None:
            keys = [key_of(value, self._collation) for value in paced(values)]
            found = self._find(self._table, values, keys)
            if self._full_read.is_cheaper(len(found)):
                return await self._over(env, values, found)
        with self._full_read.counting(bool(waiting)):
            return await self._subquery(env, self._path, values)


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
