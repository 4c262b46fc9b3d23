"""The `$facet` stage, which runs several sub-pipelines over the same input in one pass."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any, Final, Protocol

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import hosted, paced
from psdb_query.describe import type_name
from psdb_query.expressions.core import check_field_name
from psdb_query.sizes import check_results, sizes_of
from psdb_query.stages.model import REPLACED, ModifiedPaths, Run, Stage, StageContext, close
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch

OUTPUT_BYTES_MAX: Final = 100 * 1024 * 1024
"""The limit on the total size of the output arrays (MongoDB's default)."""
_SHARD_BYTES_MAX: Final = 4 * OUTPUT_BYTES_MAX
"""The limit on a shard's part, which includes the documents that the router will skip."""


class SubPipeline(Protocol):
    """A `Pipeline`, or its vectorized form."""

    def run(self, source: AsyncIterator[Any], run: Run) -> AsyncIterator[Batch]: ...


class FacetStage(Stage):
    """Outputs one document with an array of results for each sub-pipeline.

    Attributes:
        checks_expansion: Whether its input may hold one value very many times, unlike a stored
            document. The stages of its sub-pipelines check their own output.
    """

    name = "$facet"
    reads_exhaustive = True
    checks_expansion = True

    def __init__(self, pipelines: dict[str, Pipeline], bytes_max: int = OUTPUT_BYTES_MAX) -> None:
        self.pipelines = pipelines
        self.bytes_max = bytes_max
        paths: set[str] = set()
        for pipeline in pipelines.values():
            paths |= {""} if pipeline.paths is None else pipeline.paths
        self.reads = frozenset(paths)

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        return tuple(pair for pipeline in self.pipelines.values() for pair in pipeline.foreign)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        yield [await self.gather(source, run, self.pipelines)]

    async def gather(
        self, source: AsyncIterator[Any], run: Run, pipelines: Mapping[str, SubPipeline]
    ) -> Document:
        """Run sub-pipelines concurrently over the same batches, and return all their results."""
        tee = _Tee(source)
        outputs = [_Output(pipeline, tee, run, self) for pipeline in pipelines.values()]
        failure: BaseException | None = None
        try:
            async with asyncio.TaskGroup() as group:
                for output in outputs:
                    group.create_task(hosted(output.collect()))  # a new task cannot pause otherwise
        except BaseExceptionGroup as errors:
            failure = _first(errors)
        if failure is not None:
            raise failure
        _check_size(sum(output.size_bytes for output in outputs), self.bytes_max)
        return {name: output.documents for name, output in zip(pipelines, outputs, strict=True)}

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        """Return the stage with its optimized sub-pipelines."""
        return {"$facet": {name: pipeline.serialize() for name, pipeline in self.pipelines.items()}}

    def wire(self) -> list[Document]:
        """Return the stage with its original sub-pipelines."""
        return [
            {"$facet": {name: list(pipeline.spec) for name, pipeline in self.pipelines.items()}}
        ]


_PARTS_COUNTED: Final = 100_000
"""Above this many nested values, a batch's size is estimated from their number.

Values can be shared many times, so measuring each occurrence could take very long.
"""
_PART_BYTES: Final = 10


def _first(errors: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first leaf exception of a group."""
    found: BaseException = errors
    while isinstance(found, BaseExceptionGroup):
        found = found.exceptions[0]
    return found


def _check_size(size_bytes: int, bytes_max: int) -> None:
    if size_bytes > bytes_max:
        raise MongoError(
            4031700,
            f"document constructed by $facet is {size_bytes} bytes, which exceeds the limit of "
            f"{bytes_max} bytes",
        )


class _Output:
    """Collects the results of one sub-pipeline."""

    def __init__(self, pipeline: SubPipeline, tee: _Tee, run: Run, stage: FacetStage) -> None:
        self._stage = stage
        self.documents: Batch = []
        self.size_bytes = 0
        self._turn = _Turn(tee.lock)
        self._source = tee.branch(self._turn)
        self._stream = pipeline.run(self._source, run)

    async def collect(self) -> None:
        try:
            await self._turn.begin()
            async for batch in self._stream:
                self.documents += batch
                checked = batch if self._stage.checks_expansion else []
                parts = check_results(checked, "$facet")
                if parts > _PARTS_COUNTED:
                    self.size_bytes += parts * _PART_BYTES
                else:
                    self.size_bytes += sizes_of(batch)
                _check_size(self.size_bytes, self._stage.bytes_max)
        finally:
            self._turn.end()
            await close(self._source)


class _Turn:
    """The right of one sub-pipeline to run.

    Each is a task, and would otherwise get a first slice and a share of the scheduler's time.
    """

    def __init__(self, lock: asyncio.Lock) -> None:
        self._lock = lock
        self._is_held = False

    async def begin(self) -> None:
        is_free = not self._lock.locked()
        self._is_held = await self._lock.acquire()
        if is_free:  # the previous turn may have ended in this iteration
            await asyncio.sleep(0)  # a small `$facet` must not wait in the queue of long work

    def end(self) -> None:
        if self._is_held:
            self._is_held = False
            self._lock.release()


class _Tee:
    """Reads the source once and delivers every batch to every branch.

    The fastest branch reads the next batch once all others have taken the current one, so at most
    one batch is buffered. A branch that ends early, as with `$limit`, no longer blocks the others.
    A branch gives up its turn while it waits for a batch.
    """

    def __init__(self, source: AsyncIterator[Batch]) -> None:
        self.lock = asyncio.Lock()
        self._source = source
        self._branches: list[_Branch] = []
        self._changed = asyncio.Event()
        self._reading = False
        self._ended = False

    def branch(self, turn: _Turn) -> AsyncIterator[Batch]:
        branch = _Branch()
        self._branches.append(branch)
        return self._read(branch, turn)

    async def _read(self, branch: _Branch, turn: _Turn) -> AsyncIterator[Batch]:
        try:
            while True:
                turn.end()
                while branch.batch is None and not self._ended:
                    await self._advance()
                batch, branch.batch = branch.batch, None
                self._wake()
                await turn.begin()
                if batch is None:
                    return
                yield batch
        finally:
            branch.open = False
            branch.batch = None
            self._wake()

    async def _advance(self) -> None:
        """Read the next batch if all branches have taken the current one; otherwise wait."""
        if self._reading or any(other.batch is not None for other in self._branches):
            await self._changed.wait()
            return
        self._reading = True
        try:
            batch = await anext(self._source, None)
        finally:
            self._reading = False
        if batch is None:
            self._ended = True
        else:
            for other in self._branches:
                if other.open:
                    other.batch = batch
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


class _Branch:
    """A buffer for the one batch that a branch has not yet taken."""

    __slots__ = ("batch", "open")

    def __init__(self) -> None:
        self.batch: Batch | None = None
        self.open = True


def _parse_facet(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict or not spec:
        raise MongoError(40169, "the $facet specification must be a non-empty object")
    pipelines = {}
    for name, value in paced(spec.items(), 50):
        check_field_name(name)
        if type(value) is not list:
            raise MongoError(
                40170, f"arguments to $facet must be arrays, {name} is type {type_name(value)}"
            )
        for element in value:
            if type(element) is not dict:
                raise MongoError(
                    40171,
                    "elements of arrays in $facet spec must be non-empty objects, "
                    f"{name} argument contained an element of type {type_name(element)}",
                )
        pipelines[name] = context.compile(
            value,
            context.expressions,
            database=context.database,
            collection=context.collection,
            place="$facet",
            depth=context.depth + 1,
        )
    is_shard_part = context.place == "internal"
    return [FacetStage(pipelines, _SHARD_BYTES_MAX if is_shard_part else OUTPUT_BYTES_MAX)]


PARSERS: Final = {"$facet": _parse_facet}
