"""Vectorized `$setWindowFields`. Each step evaluates all the complete partitions of a batch."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.former_behavior import Former
from psdb_base.numpy_import import np
from psdb_query.accumulators.core import Ranking, compile_named_accumulator
from psdb_query.accumulators.n_argument import n_of_group
from psdb_query.columnar.accumulators import ranking_keys
from psdb_query.columnar.column import ARRAY, OBJECT, STRING, Column
from psdb_query.columnar.expressions.core import ColumnScope, evaluate, is_vectorizable, nullish
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.nested import with_path
from psdb_query.columnar.ordering import collated, compare
from psdb_query.columnar.segments import Ints, Mask
from psdb_query.columnar.sorting import key_values
from psdb_query.columnar.stages.model import BATCH_ROWS_MAX, Batches, ColumnStage, stream_of
from psdb_query.columnar.windows import (
    KERNELS,
    WindowKernel,
    Windows,
    edge_n,
    extreme_n,
    range_edges,
    ranked,
    run_starts,
    shifted,
    sort_numbers,
)
from psdb_query.context import Env
from psdb_query.expressions.core import Expr, compile_expression, constant
from psdb_query.numeric import as_int32
from psdb_query.stages.coalescing import coalesce_batches
from psdb_query.stages.model import Run, Stage
from psdb_query.stages.ports import Batch
from psdb_query.stages.series.set_window_fields import SetWindowFieldsStage
from psdb_query.stages.table import STAGES as STAGE_TRAITS
from psdb_query.windows.bounds import CURRENT, UNBOUNDED, WHOLE_PARTITION, Bounds, parse_bounds
from psdb_query.windows.table import VECTORIZED

_ROW_BYTES: Final = 80
_PARTITION_ROWS_MAX: Final = 1 << 20
"""The largest partition, which is evaluated in one step."""


type _Compute = Callable[[Column, Windows, ColumnScope], Column]
"""A window kernel that may evaluate further operands."""
_WITH_N: Final[dict[str, Callable[..., Column]]] = {
    "$firstN": partial(edge_n, last=False),
    "$lastN": partial(edge_n, last=True),
    "$maxN": partial(extreme_n, greatest=True),
    "$minN": partial(extreme_n, greatest=False),
}
_EXTREMES: Final = ("$max", "$maxN", "$min", "$minN")


class _Output(Struct, frozen=True):
    """One output field."""

    parts: Sequence[str]
    operand: Expr
    bounds: Bounds
    compute: _Compute


def _parse_output(path: str, spec: Document, stage: SetWindowFieldsStage) -> _Output | None:
    """Read a specification that the stage has validated. None means that it has no kernel."""
    context, window = stage.context, spec.get("window")
    function = next(name for name in spec if name.startswith("$"))
    argument = spec[function]
    if function not in VECTORIZED:
        return None
    bounds = WHOLE_PARTITION if window is None else parse_bounds(window, stage.sorter, context)
    compute: _Compute | None
    if function in KERNELS:
        operand, compute = argument, partial(_simple, KERNELS[function])
    elif function in _WITH_N:
        if (count := compile_expression(argument["n"], context)).variables:
            return None
        n = n_of_group(count)(None, {})
        operand, compute = argument["input"], partial(_simple, partial(_WITH_N[function], n=n))
    elif function == "$shift":
        default = compile_expression(argument.get("default"), context)
        operand, compute = argument["output"], None
        if default.value is not MISSING:
            bounds = Bounds(as_int32(argument["by"]), as_int32(argument["by"]))
            compute = partial(_shift, default)
    else:
        ranking = compile_named_accumulator(function, argument, context).ranking
        operand = argument["output"]
        compute = partial(_rank, ranking, "n" in argument) if ranking and ranking.sorter else None
    if compute is not None and function in _EXTREMES and stage.collation is not None:
        compute = partial(_without_text, compute)
    expression = compile_expression(operand, context)
    if compute is None or not is_vectorizable(expression):
        return None
    is_supported = not bounds.by_range or bounds.range_offsets() is not None
    return _Output(path.split("."), expression, bounds, compute) if is_supported else None


def _simple(kernel: WindowKernel, values: Column, windows: Windows, _scope: ColumnScope) -> Column:
    return kernel(values, windows)


def _without_text(
    compute: _Compute, values: Column, windows: Windows, scope: ColumnScope
) -> Column:
    """Leave collated strings to row code, which knows which of several equal ones wins."""
    require(STRING not in values.kinds)
    return compute(values, windows, scope)


def _shift(default: Expr, values: Column, windows: Windows, scope: ColumnScope) -> Column:
    return shifted(values, windows, evaluate(default, scope))


def _rank(
    ranking: Ranking, has_n: bool, values: Column, windows: Windows, scope: ColumnScope
) -> Column:
    keys = ranking_keys(ranking, scope.documents)
    return ranked(values, keys, windows, ranking.n if has_n else None, last=ranking.last)


class SetWindowFields(ColumnStage[SetWindowFieldsStage]):
    """Regroups its input so that no partition spans batches, which makes them independent."""

    def __init__(self, stage: SetWindowFieldsStage, later: Sequence[Stage]) -> None:
        super().__init__(stage, later)
        specs = stage.spec["output"].items()
        self._outputs = [_parse_output(path, spec, stage) for path, spec in specs]
        has_ranks = any("$rank" in spec or "$denseRank" in spec for _, spec in specs)
        self._ranks_by_value = has_ranks and Former.RANKS_BY_VALUE.applies(stage.context.version)

    @property
    def is_supported(self) -> bool:
        partition, sorter = self.stage.partition_by, self.stage.sorter
        return (
            None not in self._outputs
            and (partition is None or is_vectorizable(partition))
            and (sorter is None or not sorter.needs_meta)
        )

    async def run(self, source: Batches, run: Run) -> Batches:
        unfinished: list[Column] = []
        rows_max = min(_PARTITION_ROWS_MAX, run.memory_bytes // _ROW_BYTES)
        async for batch in source:
            cut = attempt(self._last_partition_start, unfinished[-1:], batch, run.env)
            if cut is None or sum(map(len, unfinished)) > rows_max:
                async for result in self.fall_back(stream_of([*unfinished, batch], source), run):
                    yield result
                return
            if cut >= 0:
                async for result in self._finish([*unfinished, batch.take(slice(cut))], run):
                    yield result
                unfinished, batch = [], batch.take(slice(cut, None))
            unfinished.append(batch)
        async for result in self._finish(unfinished, run):
            yield result

    def run_rows(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Row code yields a batch for each partition, which may be too small for a kernel."""
        results = super().run_rows(source, run)
        is_vectorized = self.later and STAGE_TRAITS[self.later[0].name].vectorized
        return coalesce_batches(results, run) if is_vectorized else results

    async def _finish(self, batches: list[Column], run: Run) -> Batches:
        """Evaluate complete partitions, which must not be divided for row code either."""
        if not any(map(len, batches)):
            return
        partitions = Column.concat(batches)
        await run.ports.yield_point(len(partitions))
        if (result := attempt(self._evaluate, partitions, run.env)) is None:
            async for result in self.fall_back(stream_of([partitions]), run):
                yield result
            return
        self.vectorized_rows += len(partitions)
        for start in range(0, len(result), BATCH_ROWS_MAX):
            yield result.take(slice(start, start + BATCH_ROWS_MAX))

    def _last_partition_start(self, before: list[Column], batch: Column, env: Env) -> int:
        """Return the row at which the batch's last partition starts, or -1 if that is earlier."""
        previous = [documents.take(slice(-1, None)) for documents in before]
        keys = [self._partition_keys(documents, env) for documents in (*previous, batch)]
        return int(np.flatnonzero(self._changes(Column.concat(keys)))[-1]) - len(previous)

    def _partition_keys(self, batch: Column, env: Env) -> Column:
        expr = self.stage.partition_by or constant(None)
        return evaluate(expr, ColumnScope(batch, env)).null_if_missing()

    def _evaluate(self, batch: Column, env: Env) -> Column:
        is_first = self._changes(self._partition_keys(batch, env))
        first = run_starts(is_first)
        end = np.append(np.flatnonzero(is_first)[1:], len(batch))[np.cumsum(is_first) - 1]
        is_new_peer, sorter = is_first, self.stage.sorter
        if sorter is not None and any(f.wants_sort_keys for f in self.stage.output.values()):
            is_new_peer = is_first | self._changes(key_values(sorter.parts[0], batch, env))
        result, scope = batch, ColumnScope(batch, env)
        if self._ranks_by_value and self.stage.sort_path is not None:
            values = evaluate(self.stage.sort_path, scope)
            require(not nullish(values).any())
            is_new_peer = is_first | self._changes(values)
        for output in filter(None, self._outputs):
            starts, ends = self._windows(output.bounds, first, end, scope)
            is_sliding = output.bounds.lower != UNBOUNDED
            windows = Windows(starts, np.maximum(starts, ends), first, is_new_peer, is_sliding)
            values = output.compute(evaluate(output.operand, scope), windows, scope)
            result = _assigned(result, output.parts, values)
        return result

    def _windows(self, bounds: Bounds, first: Ints, end: Ints, scope: ColumnScope) -> list[Ints]:
        """Return the starts and the ends of the windows, given those of the partitions."""
        if bounds.by_range:
            assert self.stage.sort_path is not None
            values = evaluate(self.stage.sort_path, scope)
            sort_numbers(values, bounds)  # row code reports an invalid one, whatever the bounds are
        edges = []
        for is_upper, bound in enumerate((bounds.lower, bounds.upper)):
            if bound == UNBOUNDED:
                edges.append(end if is_upper else first)
            elif bounds.by_range and bound != CURRENT:
                edges.append(range_edges(values, first, bounds, is_upper=bool(is_upper)))
            else:
                offset = is_upper + (0 if bound == CURRENT else bound)
                edges.append(np.clip(np.arange(len(first)) + offset, first, end))
        return edges

    def _changes(self, keys: Column) -> Mask:
        """Return which rows differ from the previous one. The first row does."""
        collation = self.stage.collation
        require(ARRAY not in keys.kinds and (collation is None or OBJECT not in keys.kinds))
        keys = collated(keys, collation)
        return np.append(True, compare(keys.take(slice(-1)), keys.take(slice(1, None))) != 0)


def _assigned(documents: Column, parts: Sequence[str], values: Column) -> Column:
    parent = documents
    for name in parts[:-1]:
        parent = parent.field(name)
        require(ARRAY not in parent.kinds)
    return with_path(documents, parts, values)


STAGES: Final = {"$setWindowFields": SetWindowFields}
