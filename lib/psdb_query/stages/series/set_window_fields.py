"""The `$setWindowFields` stage, which evaluates window functions over sorted partitions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from itertools import groupby, islice
from typing import Any, Final

from psdb_base.documents.paths import PathSet
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import Values
from psdb_query.accumulators.keys import key_of
from psdb_query.context import CompileContext, Env
from psdb_query.dependencies import META
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, compile_expression, split_path
from psdb_query.projections.placeholders import may_be_missing
from psdb_query.sorting import Sorter, SortPart, compile_sort
from psdb_query.stages.meta import MetaBatch, envs
from psdb_query.stages.model import ModifiedPaths, Run, Stage, StageContext, modified_by_setting
from psdb_query.stages.ports import Batch
from psdb_query.stages.sort import SortStage
from psdb_query.stages.specs import read_object
from psdb_query.stages.spilling import DocumentBuffer
from psdb_query.windows.core import (
    Partition,
    WindowFunction,
    compile_window_function,
    without_repetitions,
)

_FILLS: Final = ("$linearFill", "$locf")


class SetWindowFieldsStage(Stage):
    """Adds the results of window functions to input that is sorted by partition and `sortBy`.

    Args:
        spec: The specification as the client sent it.
        partition_by: The partition expression, or None for a single partition.
        sorter: The order within a partition, or None.
        sort_path: The expression for the first `sortBy` path.
        output: The window function of each dotted output path.

    Attributes:
        reads_except_gaps: `reads` without the fields that are only filled where they are null or
            missing.
        always_set: The output paths that get a value in every document.
    """

    name = "$setWindowFields"

    def __init__(
        self,
        spec: Document,
        partition_by: Expr | None,
        sorter: Sorter | None,
        sort_path: Expr | None,
        output: dict[str, WindowFunction],
        ctx: CompileContext,
    ) -> None:
        self.spec = spec
        self.partition_by = partition_by
        self.sorter = sorter
        self.sort_path = sort_path
        self.output = output
        self.context = ctx
        self.collation = ctx.collation
        self.paths = [split_path(path) for path in paced(output, 3)]
        reads = set() if partition_by is None else set(partition_by.paths)
        if sorter is not None:
            reads |= sorter.paths
        gaps: set[str] = set()
        for path, function in paced(output.items(), 3):
            is_fill = any(spec["output"][path].get(name) == f"${path}" for name in _FILLS)
            (gaps if is_fill else reads).update(function.reads)
        self.reads = frozenset(reads | gaps)
        self.reads_except_gaps = frozenset(reads)
        self.always_set = frozenset(
            path
            for path, operand in spec["output"].items()
            if not may_be_missing(operand.get("$shift", {}).get("default"))
        )

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Buffer, evaluate and output one partition at a time."""
        current = _PartitionBuffer(self, run)
        try:
            async for batch in source:
                await run.ports.yield_point(len(batch))
                for key, part in self._split(batch, run.env):
                    if key != current.key and current.partition.count:
                        async for result in current.results():
                            yield result
                    current.key = key
                    await current.add(part)
            if current.partition.count:
                async for result in current.results():
                    yield result
        finally:
            await current.buffer.close()

    def _split(self, batch: Batch, env: Env) -> Iterator[tuple[Any, Batch]]:
        """Split a batch at partition boundaries."""
        if self.partition_by is None:
            yield None, batch
            return
        keys = [
            self._partition_key(doc, doc_env)
            for doc, doc_env in zip(batch, envs(batch, env), strict=True)
        ]
        at = 0
        for key, run in groupby(keys):
            count = sum(1 for _ in run)
            if type(batch) is MetaBatch:
                yield key, batch.cut(at, at + count)
            else:
                yield key, batch[at : at + count]
            at += count

    def _partition_key(self, doc: Document, env: Env) -> Any:
        assert self.partition_by is not None
        return (key_of(partition_value(self.partition_by, doc, env), self.collation),)

    def modified(self) -> ModifiedPaths:
        return modified_by_setting(*self.output)

    def serialize(self) -> Document:
        return {"$setWindowFields": self.spec}


def partition_value(expr: Expr, doc: Document, env: Env) -> Any:
    """Return a document's partition value. Missing counts as null, and an array is an error."""
    value = expr.evaluate(doc, env)
    if type(value) is list:
        raise MongoError(Code.TYPE_MISMATCH, "Cannot 'partitionBy' an expression of type array")
    return None if value is MISSING else value


class _ColumnWithErrors(list[Any]):
    """A column that holds the error of each failed evaluation and raises it when it is read."""

    def __getitem__(self, position: Any) -> Any:
        value = super().__getitem__(position)
        if isinstance(value, MongoError):
            raise value
        return value


def _value_or_error(values: Values, doc: Document, env: Env) -> Any:
    try:
        return values([doc], env)[0]
    except MongoError as error:
        if is_interruption(error):
            raise
        return error.with_traceback(None)


class _PartitionBuffer:
    """The documents and function inputs of the current partition."""

    def __init__(self, stage: SetWindowFieldsStage, run: Run) -> None:
        self.stage = stage
        self.run = run
        self.key: Any = None
        self.buffer = DocumentBuffer(
            run,
            MongoError(5643011, "Exceeded max memory. Set 'allowDiskUse: true' to spill to disk"),
        )
        functions = stage.output.values()
        self._wants_values = any(function.wants_sort_values for function in functions)
        self._wants_keys = any(function.wants_sort_keys for function in functions)
        self.partition = Partition()
        self._reset()

    def _reset(self) -> None:
        self.partition = Partition(preceding=self.partition.sort_values[-1:], env=self.run.env)
        self.columns: list[list[Any]] = [[] for _ in self.stage.output]
        self.metas: list[dict[str, Any]] | None = None

    async def add(self, batch: Batch) -> None:
        if type(batch) is MetaBatch:
            for doc, meta in zip(batch, batch.meta, strict=True):
                self._evaluate([doc], {**self.run.env, META: meta})
            self.metas = self.metas or []
            self.metas += batch.meta
        else:
            self._evaluate(batch, self.run.env)
        await self.buffer.add(list(batch), self.run.size_of(batch))

    def _evaluate(self, batch: Batch, env: Env) -> None:
        stage, partition = self.stage, self.partition
        partition.count += len(batch)
        for at, function in enumerate(paced(stage.output.values(), len(batch))):
            if function.values is None:
                continue
            try:
                self.columns[at] += function.values(batch, env)
            except MongoError as error:
                if not function.lazy or is_interruption(error):
                    raise
                if type(self.columns[at]) is not _ColumnWithErrors:
                    self.columns[at] = _ColumnWithErrors(self.columns[at])
                self.columns[at] += [_value_or_error(function.values, doc, env) for doc in batch]
        if self._wants_values:
            assert stage.sort_path is not None
            evaluate = stage.sort_path.evaluate
            partition.sort_values += [evaluate(doc, env) for doc in batch]
        if self._wants_keys:
            assert stage.sorter is not None
            partition.sort_keys += [stage.sorter.key(doc, env) for doc in batch]

    async def results(self) -> AsyncIterator[Batch]:
        """Evaluate the window functions, yield the documents and reset the buffer."""
        functions = self.stage.output.values()
        results = [
            function.compute(column, self.partition)
            for function, column in zip(functions, paced(self.columns, 20), strict=True)
        ]
        metas = self.metas
        at = 0
        async for docs in self.buffer.drain():
            output_docs = self._with_results(docs, results)
            if metas is not None:
                yield MetaBatch(output_docs, metas[at : at + len(docs)])
            else:
                yield output_docs
            at += len(docs)
        self._reset()

    def _with_results(self, docs: Batch, results: list[Iterator[Any]]) -> Batch:
        copies: Batch = list(map(dict, docs))
        for parts, result in zip(paced(self.stage.paths, len(docs)), results, strict=True):
            name, rest = parts[0], parts[1:]
            for doc, value in zip(copies, islice(result, len(docs)), strict=True):
                if value is not MISSING:
                    doc[name] = assign(doc.get(name), rest, value) if rest else value
        return copies


def assign(value: Any, parts: tuple[str, ...], new: Any) -> Any:
    """Return a copy with the value set at a path, in every element of any array on the path."""
    if not parts:
        return new
    if type(value) is list:
        return [assign(element, parts, new) for element in value]
    copy = dict(value) if type(value) is dict else {}
    copy[parts[0]] = assign(copy.get(parts[0]), parts[1:], new)
    return copy


def _parse(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"the $setWindowFields stage specification must be an object, found {type_name(spec)}",
        )
    fields: dict[str, tuple[str, ...]] = {
        "output": ("object",), "partitionBy": (), "sortBy": ("object",),
    }  # fmt: skip
    spec = read_object("$setWindowFields", spec, fields, ("output",))
    ctx = context.expressions
    partition: Expr | None = None
    if "partitionBy" in spec:
        partition = compile_expression(spec["partitionBy"], ctx)
        if partition.is_constant:
            if type(partition.value) is list:
                raise MongoError(
                    Code.TYPE_MISMATCH,
                    "An expression used to partition cannot evaluate to value of type array",
                )
            partition = None
    sorter = compile_sort(spec["sortBy"], ctx) if "sortBy" in spec else None
    sort_path = _sort_path(sorter, ctx)
    _check_conflicts(list(spec["output"]))
    spec["output"] = {path: without_repetitions(each) for path, each in spec["output"].items()}
    output = {
        path: compile_window_function(operand, sorter, sort_path, ctx, path)
        for path, operand in paced(spec["output"].items(), 20)
    }
    stage = SetWindowFieldsStage(spec, partition, sorter, sort_path, output, ctx)
    before = _sort_before(partition, spec.get("partitionBy"), sorter, ctx)
    return [stage] if before is None else [before, stage]


def _sort_path(sorter: Sorter | None, ctx: CompileContext) -> Expr | None:
    if sorter is None or not sorter.parts or sorter.parts[0].meta is not None:
        return None
    return compile_expression(f"${sorter.parts[0].path}", ctx)


def _check_conflicts(paths: list[str]) -> None:
    seen = PathSet()
    for path in paced(paths, 2):
        if seen.overlapping(path) is not None:
            raise MongoError(
                6307900, "$setWindowFields 'output' specification contains two conflicting paths"
            )
        seen.add(path)


def _sort_before(
    partition: Expr | None, spec: Any, sorter: Sorter | None, ctx: CompileContext
) -> SortStage | None:
    """Return the implied sort by partition and `sortBy`, or None if there is no sort key."""
    parts = () if sorter is None else sorter.parts
    keys: Document = {} if sorter is None else dict(sorter.spec)
    if partition is not None:
        if partition.path is not None and "." not in partition.path:
            name = partition.path
            lead = SortPart(name, (name,), ascending=True)
            keys = {name: 1, **{key: direction for key, direction in keys.items() if key != name}}
            parts = tuple(part for part in parts if part.path != name)
        else:
            evaluate = _partition_evaluate(partition)
            lead = SortPart("", (), True, "partitionBy", evaluate, partition.paths, partition)
            keys = {"partitionBy": {"$computed": spec}, **keys}
        parts = (lead, *parts)
    if not parts:
        return None
    return SortStage(Sorter(keys, parts, ctx.collation), implied=True)


def _partition_evaluate(expr: Expr) -> Callable[[Any, Env], Any]:
    return lambda doc, env: partition_value(expr, doc, env)


PARSERS: Final = {"$setWindowFields": _parse}
