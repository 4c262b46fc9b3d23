"""The hash join of a `$lookup` whose foreign side is the output of `$documents`."""

from __future__ import annotations

from psdb_query.accumulators.keys import key_of
from psdb_query.context import Env
from psdb_query.stages.joins.cached_input import run_over
from psdb_query.stages.joins.hash_join import HashTable, local_values
from psdb_query.stages.joins.join_algorithms import Join, JoinStage, compile_slice, varies
from psdb_query.stages.model import Run, collect
from psdb_query.stages.ports import Batch


class DocumentsJoin(Join):
    """An equality join with the output of `$documents`, followed by the remaining stages."""

    def __init__(self, stage: JoinStage, run: Run) -> None:
        super().__init__(stage, run)
        spec = list(self._pipeline.spec)
        self._generator = compile_slice(stage, spec[:1])
        self._rest = compile_slice(stage, spec[1:])
        self._is_correlated = varies(self._generator.dependencies, stage)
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
