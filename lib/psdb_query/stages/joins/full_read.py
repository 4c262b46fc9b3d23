"""The break-even rule by which a join replaces repeated queries with one full read.

An index does not show what a query costs: it may select the whole collection for a view that keeps
thirty documents. A join therefore starts with queries, and counts their work. Once that reaches the
cost of a full read, it makes the read, and so spends about twice the better choice at most.

Work is counted in documents. The cost of a full read depends on its result, which is unknown in
advance, so there can be several attempts:

1. At the cost of a column scan, if the read has stages that may drop or group documents, and no
   join. This attempt is abandoned when it has returned more documents than the join has spent.
2. At the cost of decoding every document.
3. If the documents were too large for the work spent, whenever that has quadrupled.

Some reads gain little from columns: those that follow an index with other fields than that of an
equality's queries, and those that sort their documents ahead of a stage such as `$unwind`. They are
attempted only if they also examine fewer documents than the queries, or if the sub-pipeline sorts
its matches anyway.

A read with an unindexed join also decodes the whole joined collection, whereas a lookup of a few
documents only scans one column of it. That cost postpones the read while lookups fetch few.

A router reads only from shards that the queries have needed, because another may be down.
The join continues with queries if the result does not fit in memory, or if the read fails: it may
have met a document that no query needs. But an error on a shard aborts a
transaction, so there a router attempts only a read that cannot fail.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Final

from psdb_base.errors import MongoError, is_interruption
from psdb_query.accumulators.core import cannot_fail
from psdb_query.context import CompileContext
from psdb_query.filters.conditions import can_fail
from psdb_query.projections.tree import Compute
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.joins.match_order import MatchOrder
from psdb_query.stages.model import SELECTING_STAGES, Run, Stage, collect
from psdb_query.stages.ports import Batch
from psdb_query.stages.streaming.match import MatchStage
from psdb_query.stages.streaming.projection import ProjectionStage

QUERY_WORK: Final = 128
"""Planning and starting a query costs about as much as a full read of this many documents."""
COLUMN_SPEEDUP: Final = 16
"""The number of documents that vectorized stages handle for the cost of decoding one."""
FILTERED_VALUES_MAX: Final = 100
"""The most join values for a filtered scan."""
_DOCUMENT_BYTES: Final = 1024
"""Reading this many bytes of a large document costs about as much as a small document."""


class FullRead:
    """The work of one execution of a join, and its decision.

    Args:
        stages: Those of the sub-pipeline, if the full read applies some of them.
    """

    def __init__(
        self,
        foreign: ForeignSource,
        run: Run,
        context: CompileContext,
        stages: tuple[Stage, ...] = (),
    ) -> None:
        self._foreign, self._run, self._context = foreign, run, context
        self._stages = stages
        self._query_work = QUERY_WORK * foreign.query_cost
        self._spent = self._served = self._examined = 0
        self._expected = self._least = self._most = 0.0
        self._size = self._waiting = self._hashing_work = 0
        self._fetched: int | None = None
        self._is_first = True
        # A client that forbids or reports scans wants to learn whether its indexes suffice.
        self._is_open = context.table_scans and context.report_scan is None

    @property
    def mean(self) -> float:
        """The work that the queries have needed for a key that was not cached."""
        return self._spent / max(self._served, 1)

    def expected(self, waiting: int) -> float:
        """Return the work of the queries so far, and of those for `waiting` new keys."""
        return self._spent + waiting * self.mean

    @contextmanager
    def counting(self, served: int = 1, weight: int = 1) -> Iterator[None]:
        """Count the queries that a block makes for some keys that were not cached.

        `weight` is the work of each document or index entry that they examine.
        """
        before = self._foreign.examined
        yield
        self._examined += (examined := self._foreign.examined - before)
        self._spent += weight * examined
        self._served += served

    def count_query(self) -> None:
        """Count the fixed cost of a query."""
        self._spent += self._query_work
        self._fetched = None  # unlike a lookup, it may run the joins of a whole view

    def count_lookup(self, found: Batch) -> None:
        """Count the results of an index lookup."""
        self._fetched = (self._fetched or 0) + len(found)

    def is_cheaper(self, work: float) -> bool:
        """Return whether this much work on the result costs less than another query."""
        return work <= self.mean + self._query_work

    async def is_due(self, waiting: int) -> bool:
        """Return whether to call `begins`. The expected work of `waiting` new keys counts too."""
        # The read is a query itself, and so is a router's request for the size.
        self._expected = self.expected(waiting) - 2 * self._query_work
        self._waiting = waiting
        if not self._is_open or self._expected <= self._least or self._prefers_filtered_scans:
            return False
        if not self._size:
            with self.optional():
                if (size := await self._foreign.size()) is None:
                    return False
                self._size = max(1, size)
        speedup = COLUMN_SPEEDUP if self._is_first else 1
        return self._is_open and self._expected * speedup >= self._size

    @property
    def _prefers_filtered_scans(self) -> bool:
        """Whether the next lookup should spare the read's unindexed joins their hash tables."""
        if self._fetched is None or self._expected >= self._hashing_work:
            return False
        matches = self._waiting * max(1, self._fetched / max(self._served, 1))
        return matches <= FILTERED_VALUES_MAX < self._size

    async def _work_of_hashing(self, stages: tuple[Stage, ...]) -> int:
        """Return the cost of the hash tables of unindexed joins, in rows of a column scan."""
        work = 0
        for stage in stages:
            if stage.foreign and (equality := getattr(stage, "equality", None)):
                joined = self._run.ports.foreign(*stage.foreign[0])
                # Every kind of index that can serve an equality finds a number.
                is_indexed = await joined.is_indexed(equality[1], [0], self._context.collation)
                if not is_indexed and await joined.view() is None:
                    work += (await joined.size() or 0) * COLUMN_SPEEDUP * joined.query_cost
        return work

    async def begins(self, useful: float = inf) -> bool:
        """Return whether to `attempt` a read that is due, given its stages.

        `useful` is the largest result that would serve the join better than its queries.
        """
        is_last, self._is_first = self._expected >= self._size, False
        self._most = most = useful if is_last else min(self._expected, useful)
        view = await self._foreign.view()
        stages = self._stages + (() if view is None else view.stages)
        if most < self._size and all(each.one_to_one or each.name == "$sort" for each in stages):
            return False
        joined = [self._run.ports.foreign(*ns) for each in stages for ns in each.foreign]
        if joined and not is_last:
            return False
        self._is_open = self._foreign.survives_errors or not any(map(stage_can_fail, stages))
        if self._is_open and "filteredHashJoin" not in self._context.disabled:
            with self.optional():
                self._hashing_work = await self._work_of_hashing(stages)
        if (
            not self._is_open
            or self._prefers_filtered_scans
            or "fullRead" in self._context.disabled
        ):
            return False
        self._least = 4 * self._expected if is_last else 0
        with self.optional():
            return None not in [await each.size() for each in joined]
        return False

    def spares_documents(self, count: int | None) -> bool:
        """Return whether further queries would examine more than `count` documents, or than all."""
        # The documents of later batches are unknown, and are assumed to need half the work so far.
        remaining = self._examined * max(self._waiting / max(self._served, 1), 0.5)
        return remaining > 2 * (self._size if count is None else count)  # each has an index entry

    async def attempt(
        self, read: Callable[[], AsyncIterator[Batch]], order: MatchOrder | None = None
    ) -> Batch | None:
        """Return the documents of a read, or None if the join is to continue with queries.

        `order` is that of the queries' index, which clients see in unsorted matches.
        """
        self._context.note_use("fullRead")
        is_last = self._expected >= self._size
        bytes_max = min(self._run.memory_bytes, int(self._expected * _DOCUMENT_BYTES))
        with self.optional():
            found = await collect(read(), bytes_max, self._most)
            self._is_open = found is None and (not is_last or bytes_max < self._run.memory_bytes)
            if found and order:
                return order.arranged(found, self._context, self._run.env)
            return found
        return None

    def give_up(self) -> None:
        self._is_open = False

    @contextmanager
    def optional(self) -> Iterator[None]:
        """Give the full read up if a block fails."""
        try:
            yield
        except MongoError as error:
            if is_interruption(error):
                raise
            self.give_up()


def stage_can_fail(stage: Stage) -> bool:
    if isinstance(stage, MatchStage):
        return can_fail(stage.filter.tree)
    if isinstance(stage, GroupStage):
        operands = [part for each in stage.accumulators.values() for part in each.operands]
        return not all(map(cannot_fail, [*stage.key.expressions, *operands]))
    if isinstance(stage, ProjectionStage):
        computed = [leaf for _, leaf in stage.projection.leaves if isinstance(leaf, Compute)]
        return not all(cannot_fail(leaf.expression) for leaf in computed)
    return stage.name not in (*SELECTING_STAGES, "$unwind")
