"""Stages that only select rows: `$match`, `$skip`, `$limit` and `$sample`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.numpy_import import np
from psdb_query.columnar.column import DOUBLE, Column, batch_of
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.filters import ColumnFilter
from psdb_query.columnar.nested import objects
from psdb_query.columnar.ordering import sorted_rows
from psdb_query.columnar.segments import Floats
from psdb_query.columnar.stages.model import (
    Batches,
    ColumnStage,
    ColumnTransform,
    Needs,
    materialized,
    stream_of,
)
from psdb_query.context import Env, evaluate_each
from psdb_query.stages.model import Run, Stage, close
from psdb_query.stages.ports import Batch
from psdb_query.stages.spilling import memory_limit_error
from psdb_query.stages.streaming.match import FilterStage, PrefilterStage
from psdb_query.stages.streaming.slicing import LimitStage, SampleStage, SkipStage

_MEASURED_ROWS: Final = 3


class Match(ColumnTransform[FilterStage]):
    def __init__(self, stage: FilterStage, later: Sequence[Stage]) -> None:
        super().__init__(stage, later)
        self._filter = ColumnFilter(stage.filter)

    def transform(self, batch: Column, env: Env) -> Column:
        return self._filter.select(batch, env)

    async def process(self, batch: Column, run: Run) -> Batches:
        """Apply the conditions without a kernel to documents with only the fields they read."""
        rest = self._filter.rest
        if rest is None:
            async for result in super().process(batch, run):
                yield result
            return
        await run.ports.yield_point(len(batch))
        matches = attempt(self.transform, batch, run.env)
        try:
            if matches is not None:
                matches = await _matching(rest.matches, rest.read_paths, matches, run)
        except MongoError as error:
            if is_interruption(error):
                raise
            matches = None
        if matches is None:
            async for result in self.fall_back(stream_of([batch]), run):
                yield result
            return
        self.vectorized_rows += len(batch)
        if len(matches):
            yield matches

    def fall_back(self, source: Batches, run: Run) -> Batches:
        if isinstance(self.stage, PrefilterStage):
            return self._prefiltered(self.stage, source, run)
        return super().fall_back(source, run)

    async def _prefiltered(self, stage: PrefilterStage, source: Batches, run: Run) -> Batches:
        """Keep the columns for later stages, because errors are routine in a copied condition."""
        async for batch in source:
            self.fallback_rows += len(batch)
            if len(kept := await _matching(stage.keeps, stage.reads, batch, run)):
                yield kept


async def _matching(
    matches: Callable[[Document, Env], object], paths: frozenset[str], batch: Column, run: Run
) -> Column:
    def test(documents: Batch) -> list[bool]:
        return list(map(bool, evaluate_each(matches, documents, run.env)))

    mask: list[bool] = []
    async for documents in materialized(stream_of([batch]), Needs(paths), run):
        mask += await run.ports.apply(partial(test, documents)) if run.scripted else test(documents)
    return batch.take(np.array(mask, bool))


class Skip(ColumnStage[SkipStage]):
    async def run(self, source: Batches, run: Run) -> Batches:  # noqa: ARG002
        remaining = self.stage.count
        async for batch in source:
            self.vectorized_rows += len(batch)
            if remaining < len(batch):
                yield batch.take(slice(remaining, None))
            remaining = max(0, remaining - len(batch))


class Limit(ColumnStage[LimitStage]):
    async def run(self, source: Batches, run: Run) -> Batches:  # noqa: ARG002
        remaining = self.stage.count
        async for batch in source:
            self.vectorized_rows += len(batch)
            yield batch.take(slice(remaining))
            remaining -= len(batch)
            if remaining <= 0:
                return


class Sample(ColumnStage[SampleStage]):
    """Gives each row a random key, and outputs those with the smallest keys in key order."""

    is_final = True

    @property
    def is_supported(self) -> bool:
        return not (self.stage.merging or self.stage.sets_metadata)

    async def run(self, source: Batches, run: Run) -> Batches:
        if (first := await anext(source, None)) is None:
            return
        select = self._select if self._fits(first, run) else self.fall_back
        results = select(stream_of([first], source), run)
        del first
        try:
            async for batch in results:
                yield batch
        finally:
            await close(results)

    def _fits(self, first: Column, run: Run) -> bool:
        """Return whether the sample needs neither the spill nor the memory error of row code."""
        if first.heap.is_stored and run.allow_disk_use:  # only references to the records are kept
            return True
        some = self.needs.documents(first.take(slice(0, _MEASURED_ROWS)))
        return run.size_of(some) * self.stage.size <= run.sort_buffer_bytes * len(some)

    async def _select(self, source: Batches, run: Run) -> Batches:
        generator = np.random.default_rng(int(run.ports.random() * 2**53))
        # Ordered fields come from the few records, and not from whole columns.
        needs = Needs(None if self.stage.partial else self.needs.paths, is_ordered=True)
        size, keys = self.stage.size, np.zeros(0)
        parts: list[tuple[Floats, Column]] = []
        held_bytes = 0
        async for batch in source:
            await run.ports.yield_point(len(batch))
            self.vectorized_rows += len(batch)
            keys = np.concatenate((keys, drawn := generator.random(len(batch))))
            if len(keys) > size:
                keys = np.partition(keys, size - 1)[:size]
            cutoff = keys.max()
            for own, rows in _up_to(cutoff, [(drawn, batch)]):
                parts.append((own, await _detached(rows, needs, run)))
                held_bytes += _limited_bytes(parts[-1][1], run)
            if sum(len(own) for own, _ in parts) > 2 * size or held_bytes > run.sort_buffer_bytes:
                parts = [(own, _compacted(rows)) for own, rows in _up_to(cutoff, parts)]
                held_bytes = sum(_limited_bytes(rows, run) for _, rows in parts)
                if held_bytes > run.sort_buffer_bytes:  # later rows were larger than the first
                    raise memory_limit_error("Sort", run.memory_bytes)
        if not parts:
            return
        keys = np.concatenate([own for own, _ in parts])
        documents = Column.concat([rows for _, rows in parts])
        if self.stage.partial:
            documents = objects({"r": Column.uniform(DOUBLE, keys), "d": documents}, len(keys))
        for order in sorted_rows([keys.view(np.int64)], len(keys), size):
            await run.ports.yield_point()
            if len(order):
                chosen = documents.take(order)
                yield chosen if needs.paths is None else await _decoded(chosen, needs, run)


def _up_to(cutoff: float, parts: list[tuple[Floats, Column]]) -> list[tuple[Floats, Column]]:
    """Select the rows whose keys do not exceed a cutoff."""
    masks = ((keys, rows, keys <= cutoff) for keys, rows in parts)
    return [(keys[mask], rows.take(mask)) for keys, rows, mask in masks if mask.any()]


def _limited_bytes(rows: Column, run: Run) -> int:
    """Return what decoded rows count toward the limit of a sample that may not spill."""
    return 0 if run.allow_disk_use or rows.heap.is_stored else run.size_of(rows.values())


async def _detached(rows: Column, needs: Needs, run: Run) -> Column:
    """Decode rows that would otherwise retain the columns of their whole batch."""
    is_free = rows.heap.is_stored and not rows.heap.retained()
    return rows if is_free else await _decoded(rows, needs, run)


async def _decoded(rows: Column, needs: Needs, run: Run) -> Column:
    batches = materialized(stream_of([rows]), needs, run)
    return batch_of([document async for batch in batches for document in batch])


def _compacted(rows: Column) -> Column:
    """Release the decoded documents that are no longer selected."""
    return rows if rows.heap.is_stored else batch_of(rows.values())


STAGES: Final = {"$limit": Limit, "$match": Match, "$sample": Sample, "$skip": Skip}
