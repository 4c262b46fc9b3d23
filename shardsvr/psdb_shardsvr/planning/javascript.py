"""Execution of queries that call JavaScript, such as `$where`, or are otherwise slow.

The query is planned without those conditions, and the full filter is then applied to batches of the
plan's results. JavaScript runs on a script thread, and any other filter pauses. Documents are
immutable, but a record can be replaced while a batch is being filtered. Where `Execution.refreshed`
substitutes the new version, that is filtered again if it differs in a field that the filter reads.
It is then returned even if it has changed once more, or a frequent writer could starve the query.
"""

from __future__ import annotations

from functools import partial
from itertools import compress
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.order import identical
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.sorting import Sorter, key_values
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.query import Query
from psdb_store.records.field_reader import FieldReader
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_server.execution.scripting import Scripts
    from psdb_shardsvr.planning.nodes import Node
    from psdb_shardsvr.planning.stages.scanning import Stage

BATCH_SIZE_MAX: Final = 256
"""A batch is decoded at once, whatever the size of its documents."""


class CandidateSorter(Sorter):
    """Sorts the candidates of a filter. A document that has no valid sort key comes first.

    Such a document must fail the query only if it passes the filter, which is applied later.
    """

    __slots__ = ()

    def __init__(self, sorter: Sorter) -> None:
        super().__init__(sorter.spec, sorter.parts, sorter.collation)

    def key(self, doc: Document, env: Env | None = None) -> bytes:
        try:
            return super().key(doc, env or {})
        except MongoError:
            return b""


class ScriptedExecution:
    """An `Execution` whose rows must also pass a filter that runs JavaScript."""

    def __init__(self, query: Query, plan: Plan, scripts: Scripts) -> None:
        self.query = query
        self._inner: Execution = plan.open()
        self._scripts = scripts
        # The plan has already applied the guard, and the predicates that need an index.
        rest = query.filter.after_guard.answered_by_index()
        self._matches = rest.matches
        fields = rest.fields if query.sort is None else None
        self._documents = FieldReader(query.state, fields, query.filter.context.uses).documents
        self._accepted: list[Record] = []
        self._skip = query.skip
        self._remaining = query.limit
        self._min_batch_size = 1
        self.returned = 0

    @property
    def root(self) -> Stage:
        return self._inner.root

    @property
    def node(self) -> Node:
        return self._inner.node

    @property
    def done(self) -> bool:
        """Whether all records have been returned."""
        if self._remaining == 0:
            return True
        return self._inner.done and not self._accepted

    @pausable
    async def fetch(self, op: Operation, count: int) -> list[Record]:
        """Return up to `count` records; possibly none, even though `done` is still False."""
        if not self._accepted:
            records = self._inner.next_batch(self._batch_size(count))
            await op.yield_point(len(records))
            if records:
                self._accepted = kept = await self._select(op, records)
                doubled = 2 * max(len(records), self._min_batch_size)
                self._min_batch_size = 1 if kept else min(BATCH_SIZE_MAX, doubled)
        wanted = self._skip + (count if self._remaining is None else min(count, self._remaining))
        taken, self._accepted = self._accepted[:wanted], self._accepted[wanted:]
        matches = await self._passing(op, taken, list(map(self._inner.refreshed, taken)))
        results, self._skip = matches[self._skip :], max(0, self._skip - len(matches))
        if self._remaining is not None:
            self._remaining -= len(results)
        self.returned += len(results)
        return results

    def _batch_size(self, count: int) -> int:
        """Return how many candidates to filter: the number needed, or more while few match.

        Scripts can be slow, so a query that needs few documents should not filter a full batch.
        """
        wanted = count if self._remaining is None else min(count, self._skip + self._remaining)
        return min(BATCH_SIZE_MAX, max(wanted, self._min_batch_size))

    @pausable
    async def _select(self, op: Operation, records: list[Record]) -> list[Record]:
        documents, scripts = self._documents(records), self._scripts
        matches, env = self._matches, self.query.env
        if scripts.used:
            work = partial(scripts.each, lambda doc: matches(doc, env), documents)
            verdicts = await scripts.run(op, work)
        else:
            verdicts = [matches(doc, env) for doc in paced(documents, 8)]
        if self.query.sort is not None:
            paths = [part.parts for part in self.query.sort.parts if part.meta is None]
            for document in compress(documents, verdicts):
                key_values(document, paths)  # raises the errors that the sort deferred
        return list(compress(records, verdicts))

    async def rechecked(self, op: Operation, returned: list[Record]) -> list[Record]:
        """Return the latest versions of records that still match. Unlike `matches`, this waits."""
        latest = (self.query.state.get(record.rid) for record in returned)
        candidates = [new if new and self._inner.matches(new) else None for new in latest]
        return await self._passing(op, returned, candidates)

    async def _passing(
        self, op: Operation, accepted: list[Record], latest: list[Record | None]
    ) -> list[Record]:
        """Return those of the latest versions of accepted records that pass the filter."""
        pairs = [(old, new) for old, new in zip(accepted, latest, strict=True) if new is not None]
        changed = [new for old, new in pairs if new is not old and self._reads_change(old, new)]
        failed = set(changed).difference(changed and await self._select(op, changed))
        return [new for _, new in pairs if new not in failed]

    def _reads_change(self, old: Record, new: Record) -> bool:
        """Return whether two versions may differ in a field that the filter reads."""
        names, before, after = self.query.filter.fields, old.document(), new.document()
        return "" in names or not all(
            identical(before.get(name, MISSING), after.get(name, MISSING)) for name in names
        )

    def matches(self, record: Record) -> bool:
        """Return whether a modified record still matches, without leaving the event loop."""
        return self._inner.matches(record) and self._matches(record.document(), self.query.env)

    def examined(self) -> tuple[int, int]:
        """Return the numbers of keys and documents examined so far."""
        return self._inner.examined()

    def meta(self, record: Record) -> dict[str, Any]:
        """Return the metadata of a record; see `Execution.meta`."""
        return self._inner.meta(record)


class ScriptedPlan(Plan):
    """A plan that finds candidate records and filters them with JavaScript."""

    __slots__ = ("_inner",)

    def __init__(self, query: Query, inner: Plan) -> None:
        super().__init__(query, inner.winner)
        self._inner = inner

    def open(self) -> Any:
        scripts = self.query.filter.scripts
        return ScriptedExecution(self.query, self._inner, scripts)


type AnyExecution = Execution | ScriptedExecution
"""A running plan, with or without JavaScript in its filter."""


@pausable
async def next_records(execution: AnyExecution, op: Operation, count: int) -> list[Record]:
    """Return the next records of any execution; see `Execution.next_batch`."""
    if isinstance(execution, Execution):
        return execution.next_batch(count)
    return await execution.fetch(op, count)  # `explain` of an update supplies its own class
