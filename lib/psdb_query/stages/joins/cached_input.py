"""Foreign documents in memory, over which a correlated sub-pipeline runs for each local one."""

from __future__ import annotations

from functools import cached_property
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import MISSING
from psdb_base.errors import MongoError, is_interruption
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query import columnar
from psdb_query.accumulators.keys import key_of
from psdb_query.context import Collation, Env
from psdb_query.filters.conditions import Comparison, Condition
from psdb_query.stages.joins.full_read import COLUMN_SPEEDUP
from psdb_query.stages.model import Run, collect, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch

_COLUMN_DOCUMENTS_MIN: Final = 1000
"""This many cached documents repay the fixed costs of vectorized execution."""


async def run_over(pipeline: Pipeline, documents: Batch, run: Run, env: Env) -> Batch:
    """Run a pipeline over a list of documents."""
    return await collect(pipeline.run(rechunk(documents), replace(run, env=env))) or []


class CachedInput:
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

    def candidates(self, env: Env) -> list[list[int]] | None:
        """Return the positions of the documents with each local value, or None for all."""
        if self._key is None or (keys := self._key.keys(env)) is None:
            return None
        return [self._positions.get(key, []) for key in paced(keys)]

    def work_of(self, candidates: list[list[int]] | None) -> int:
        """Return the cost of `join`, in the unit of `full_read`."""
        if candidates is not None:
            return sum(map(len, candidates))
        return len(self._documents) // (1 if self._columns is None else COLUMN_SPEEDUP)

    async def join(self, candidates: list[list[int]] | None, run: Run, env: Env) -> Batch:
        await run.ports.yield_point(1)
        documents = self._documents
        if candidates is not None:
            found = [at for positions in paced(candidates) for at in positions]
            documents = [documents[at] for at in paced(paced_sorted(found))]
        elif self._columns is not None:
            return await collect(self._columns.run(self._pipeline, replace(run, env=env))) or []
        return await run_over(self._pipeline, documents, run, env)

    @cached_property
    def _columns(self) -> columnar.pipeline.SharedInput | None:
        pipeline, context = self._pipeline, self._pipeline.context.expressions
        if len(self._documents) < _COLUMN_DOCUMENTS_MIN or not (
            pipeline.match or pipeline.prefilter
        ):
            return None
        if pipeline.dependencies.metadata or not (context.vectorized and has_numpy()):
            return None
        context.note_use("vectorized")
        return columnar.pipeline.SharedInput(self._documents)


class EqualityKey:
    """The condition `$expr: {$eq: [foreign path, local value]}` of a correlated `$match`, or `$in`.

    A local value that fails gives no key. Another condition may protect it, so only the filter
    itself raises the error.
    """

    def __init__(self, comparison: Comparison, collation: Collation | None) -> None:
        self._is_list = comparison.op == "$in"
        self._local = comparison.operand
        self.path = comparison.path
        self.foreign = comparison.field
        self.collation = collation

    def keys(self, env: Env) -> set[Any] | None:
        """Return the hash keys of the local values, or None if the condition raises an error."""
        values = self._evaluate([env])
        if values is not None and self._is_list:
            values = values[0] if type(values[0]) is list else None
        return None if values is None else {key_of(each, self.collation) for each in paced(values)}

    def index_values(self, envs: list[Env]) -> list[Any] | None:
        """Return the value that a filter needs for each local document, or None if one has none."""
        values = self._evaluate(envs)
        if values is None or ("." in self.path and list in map(type, values)):
            return None
        return [None if value is MISSING else value for value in values]

    def _evaluate(self, envs: list[Env]) -> list[Any] | None:
        try:
            return [self._local.evaluate({}, env) for env in envs]
        except MongoError as error:
            if is_interruption(error):
                raise
            return None


def equalities(
    conditions: list[Condition], op: str, collation: Collation | None
) -> list[EqualityKey]:
    """Return the join keys among some conditions, for `$eq` or `$in`."""
    return [
        EqualityKey(each, collation)
        for each in conditions
        if isinstance(each, Comparison) and each.op == op
    ]
