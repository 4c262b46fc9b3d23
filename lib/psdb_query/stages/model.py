"""Base classes of pipeline stages, and their compilation and execution contexts.

A compiled stage is immutable. All execution state is local to `Stage.run`, so a compiled pipeline
can be run repeatedly and concurrently.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from itertools import chain
from math import inf
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.documents.paths import PathSet, array_index
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.limits import SORT_MEMORY_BYTES_MAX, YIELD_DOCUMENTS, SpillSizes
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.sizes import check_results, decoded_size_of, size_of, sizes_of
from psdb_query.stages.batch_sizes import BatchSizer
from psdb_query.stages.meta import MetaBatch, cut, per_document
from psdb_query.stages.ports import Batch, PipelinePorts
from psdb_query.stages.statistics import Report, Work

if TYPE_CHECKING:
    from psdb_query.geo.regions import NearPoint

EVERYTHING: Final[frozenset[str]] = frozenset(("",))
"""The set of paths that stands for the whole document."""
NOTHING: Final[frozenset[str]] = frozenset()

SELECTING_STAGES: Final = ("$limit", "$match", "$skip", "$sort")
"""The stages that return some of their input documents unchanged."""
SUB_PIPELINE_DEPTH_MAX: Final = 20
BATCH_DOCUMENTS: Final = 1024
"""The approximate batch size of stages that produce more documents than they read."""


class Run(Struct, frozen=True):
    """The context of one pipeline execution, which its sub-pipelines inherit.

    Attributes:
        ports: The server's services.
        env: The values of variables, by name.
        allow_disk_use: Whether blocking stages may spill to disk. Otherwise, exceeding
            `memory_bytes` raises QueryExceededMemoryLimitNoDiskUseAllowed (292).
        memory_bytes: The memory limit of each blocking stage.
        spill_sizes: Lower sizes at which to spill, if any. They never make a stage fail.
        nearest_first: The field and query point, if the source already returns the documents of a
            leading `$geoNear` in order of distance.
        scripted: Whether expressions may call JavaScript and must run through `ports.apply`.
        report: Collects the work of each stage for `explain`, which omits `$out` and `$merge`.
        work: Within a stage of such a pipeline, collects its reads of other collections.
    """

    ports: PipelinePorts
    env: Env
    allow_disk_use: bool = True
    memory_bytes: int = SORT_MEMORY_BYTES_MAX
    spill_sizes: SpillSizes | None = None
    nearest_first: tuple[str, NearPoint] | None = None
    scripted: bool = False
    report: Report | None = None
    work: Work | None = None

    @property
    def buffer_bytes(self) -> int:
        """The size beyond which a blocking stage spills, or fails if it may not."""
        if self.allow_disk_use and self.spill_sizes is not None:
            return min(self.memory_bytes, self.spill_sizes.other_bytes)
        return self.memory_bytes

    @property
    def sort_buffer_bytes(self) -> int:
        """Like `buffer_bytes`, for `$sort`."""
        if self.allow_disk_use and self.spill_sizes is not None:
            return min(self.memory_bytes, self.spill_sizes.sort_bytes)
        return self.memory_bytes

    @property
    def is_memory_scarce(self) -> bool:
        """Whether stages spill early, because the machine is small."""
        return self.allow_disk_use and self.spill_sizes is not None

    @property
    def measure(self) -> Callable[[Any], int]:
        """The function that estimates what a decoded value counts toward `buffer_bytes`.

        Values take several times their encoded size. That memory counts only where it is scarce,
        because a spill is costly. It never makes a stage fail, which MongoDB would not.
        """
        return decoded_size_of if self.is_memory_scarce else size_of

    def size_of(self, documents: Batch) -> int:
        """Estimate what documents count toward `buffer_bytes`."""
        if self.is_memory_scarce:  # a sample can miss a few large documents
            return sum(map(decoded_size_of, paced(documents)))
        return sizes_of(documents)

    def streams(
        self, stage: Stage, start: Callable[[Any, Run], AsyncIterator[Any]], source: Any
    ) -> list[AsyncIterator[Any]]:
        """Start a stage, and return the streams to close, of which the last is its output."""
        if self.report is None:
            return [start(source, self)]
        work = self.report.setdefault(stage, Work())
        output = start(source, replace(self, report=None, work=work))
        return [output, self.report.observed(work, output)]

    def binding(self, values: Mapping[str, Any]) -> Run:
        """Return a copy with additional variables."""
        return replace(self, env={**self.env, **values})


class StageContext(Struct, frozen=True):
    """The context in which a stage is compiled.

    Attributes:
        expressions: The context for its expressions and filters.
        database: The database of the command.
        collection: The collection of the command, or None for `{aggregate: 1}`.
        place: Where the pipeline occurs; see `compile_pipeline`.
        depth: The nesting depth of the pipeline.
        compile: `compile_pipeline`, injected so that stages need not import the compiler.
    """

    expressions: CompileContext
    database: str
    collection: str | None
    place: str
    depth: int
    compile: Callable[..., Any]


class ModifiedPaths(Struct, frozen=True):
    """The effect of a stage on document fields, which decides whether a `$match` can precede it.

    Attributes:
        everything: Whether every field is replaced, except for `renames` and `kept`.
        paths: The paths that are set or removed. Setting a dotted path counts as modifying its
            top-level field, because arrays and scalars along the path may be replaced.
        kept: With `everything`, the paths that an inclusion projection preserves.
        renames: Output path to input path, for values that move unchanged. Neither path traverses
            an array.
    """

    everything: bool = False
    paths: frozenset[str] = NOTHING
    kept: frozenset[str] = NOTHING
    renames: Mapping[str, str] = field(default_factory=dict)


class InputPaths:
    """Maps the output paths of a stage to its input paths."""

    def __init__(self, modified: ModifiedPaths) -> None:
        self._renames = modified.renames
        self._renamed = PathSet(modified.renames)
        self._changed = PathSet(modified.paths)
        self._kept = PathSet(modified.kept) if modified.everything else None

    def source_of(self, path: str) -> str | None:
        """Return the input path that holds the same value as an output path, or None."""
        new = self._renamed.containing(path)
        if new is not None:
            return self._renames[new] + path[len(new) :]
        source = _before_array_index(path)
        if self._kept is not None and self._kept.containing(source) is None:
            return None
        return path if self._changed.overlapping(source) is None else None


def _before_array_index(path: str) -> str:
    """Return the prefix of a filter path that precedes its first possible array index.

    A filter reads `items.0.sku` as a field of the first element, which a stage addresses as
    `items.sku`; to a stage, `0` is only a field name. The two kinds of path cannot be compared
    beyond that component, so the filter is taken to depend on all of `items`.
    """
    parts = path.split(".")
    for at in range(1, len(parts)):
        if array_index(parts[at]) is not None:
            return ".".join(parts[:at])
    return path


def modified_by_setting(*paths: str | None) -> ModifiedPaths:
    """Return the effect of setting these dotted paths."""
    return ModifiedPaths(paths=frozenset(path.partition(".")[0] for path in paths if path))


UNMODIFIED: Final = ModifiedPaths()
REPLACED: Final = ModifiedPaths(everything=True)


class Stage:
    """Base class of compiled stages. The defaults describe a stage that touches no field.

    Attributes:
        name: The stage's name in the stage table.
        reads: The input paths that it reads; `""` stands for the whole document.
        reads_exhaustive: Whether its output depends only on `reads`, as for `$group` or an
            inclusion projection. No other input field reaches later stages.
        sets_metadata: Whether a `$sort` or `$sample` records its key for `$meta`. That is costly,
            so the compiler enables it only if the pipeline reads the key.
        placeholders: The top-level fields that it sets to a value instead of removing them,
            because a later stage sets them again; see `psdb_query.stages.emulation.field_order`.
        binds_variables: Whether it may define variables for the later stages. Such a stage comes
            first, and implements `begin` instead of `run`.
        is_redundant: Whether it only saves work, by dropping documents that a later stage would
            drop. A query plan cannot stand in for it; see `PrefilterStage`.
    """

    name: str = ""
    reads: frozenset[str] = NOTHING
    reads_exhaustive: bool = False
    sets_metadata: bool = False
    placeholders: Mapping[str, Any] = MappingProxyType({})
    binds_variables: bool = False
    is_redundant: bool = False

    def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Consume the batches of `source` and yield the output batches."""
        raise NotImplementedError

    async def begin(
        self, source: AsyncIterator[Batch], run: Run
    ) -> tuple[AsyncIterator[Batch], Run]:
        """Return the output batches, and the context in which the later stages run."""
        raise NotImplementedError

    def serialize(self) -> Document:
        """Return the stage as one specification, which includes the stages that it has absorbed."""
        raise NotImplementedError

    def explained(self) -> Document:
        """Return the stage as `explain` shows it."""
        return self.serialize()

    def wire(self) -> list[Document]:
        """Return specifications from which another server can compile the same stage."""
        return [self.serialize()]

    def modified(self) -> ModifiedPaths:
        return UNMODIFIED

    @property
    def one_to_one(self) -> bool:
        """Whether each input yields exactly one output, in order and independently of others."""
        return False

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The other collections that it reads or writes, as (database, collection) pairs."""
        return ()


class Transform(Stage):
    """A stateless streaming stage that maps each document to zero or more documents.

    Attributes:
        checks_expansion: Whether to check the size of each output document, which may have grown
            exponentially over many stages.
    """

    checks_expansion: bool = False

    @property
    def builds_values(self) -> bool:
        """Whether it has one output for each input, which may be far larger."""
        return False

    @property
    def may_expand(self) -> bool:
        """Whether its output may repeat parts of its input."""
        return True

    @property
    def may_be_slow(self) -> bool:
        """Whether it needs the thread of a pipeline that has scripts."""
        return True

    def split(self, batch: Batch) -> Iterable[Batch]:
        """Split a large batch, such as the output of a sort, so that other tasks can run."""
        if len(batch) <= YIELD_DOCUMENTS or type(batch) is MetaBatch:
            return [batch]
        return [batch[at : at + YIELD_DOCUMENTS] for at in range(0, len(batch), YIELD_DOCUMENTS)]

    def transform(self, batch: Batch, env: Env) -> Batch:
        raise NotImplementedError

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Transform each batch, keeping metadata with its document."""
        yield_point = run.ports.yield_point
        sizer = BatchSizer() if self.builds_values else None
        async for whole in source:
            parts = self.split(whole)
            for batch in parts if sizer is None else chain.from_iterable(map(sizer.split, parts)):
                await yield_point(len(batch))
                try:
                    result = await self._apply(batch, run)
                except MongoError as error:
                    # As in MongoDB, the documents before the failing one go on first. A later
                    # stage may fail on them or reach its limit, whatever the size of the batch.
                    if len(batch) > 1 and not is_interruption(error):
                        for at in range(len(batch)):
                            if result := await self._apply(cut(batch, at, at + 1), run):
                                yield result
                    raise
                if sizer is not None:
                    sizer.observe(result)
                if result:
                    yield result

    async def _apply(self, batch: Batch, run: Run) -> Batch:
        if type(batch) is MetaBatch:
            work: Callable[[], Batch] = partial(per_document, self.transform, batch, run.env)
            result = await run.ports.apply(work) if run.scripted else work()
        elif run.scripted and self.may_be_slow:
            result = await run.ports.apply(partial(self.transform, batch, run.env))
        else:
            result = self.transform(batch, run.env)
        if self.checks_expansion:
            check_results(result, self.name)
        return result


async def close(source: AsyncIterator[object]) -> None:
    """Close a stream, whether or not it is exhausted."""
    closer = getattr(source, "aclose", None)
    if closer is not None:
        await closer()


async def collect(
    source: AsyncIterator[Batch], limit_bytes: int | None = None, count_max: float = inf
) -> Batch | None:
    """Collect all documents of a stream. Return None if they exceed a limit."""
    found: Batch = []
    size = 0
    try:
        async for batch in source:
            found += batch
            if len(found) > count_max:
                return None
            if limit_bytes is not None and (size := size + sizes_of(batch)) > limit_bytes:
                return None
    finally:
        await close(source)
    return found


async def empty() -> AsyncIterator[Batch]:
    """Return a stream without batches."""
    return
    yield []


async def rechunk(documents: Batch) -> AsyncIterator[Batch]:
    """Yield a list of documents in batches."""
    if type(documents) is MetaBatch:
        for at in range(0, len(documents), BATCH_DOCUMENTS):
            yield documents.cut(at, at + BATCH_DOCUMENTS)
        return
    for at in range(0, len(documents), BATCH_DOCUMENTS):
        yield documents[at : at + BATCH_DOCUMENTS]
