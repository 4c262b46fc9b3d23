"""The `Read`: what a command, a pipeline or a join wants from one collection."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final, TypedDict

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import DEFAULT_CONTEXT, CompileContext, Env
from psdb_query.filters import Filter
from psdb_query.numeric import fits_long
from psdb_query.projection import Projection, compile_projection
from psdb_query.sorting import Sorter
from psdb_query.stages.grouping.group import ignores_order
from psdb_query.stages.model import Stage
from psdb_query.stages.pipeline import Pipeline, needed_paths
from psdb_query.stages.sort import SortStage
from psdb_query.stages.streaming.slicing import LimitStage, SkipStage

_CACHED_CHARACTERS_MAX: Final = 512


class QueryOptions(TypedDict, total=False):
    """The fields of `Query` that only a command sets."""

    projection: Projection | None
    min: Document | None
    max: Document | None
    count: bool
    distinct: str
    sort_memory_bytes: int
    spill_bytes: float
    bounds_memory: bool


class Read(Struct):
    """A selection (filter, sort, skip and limit), and what is done with its documents.

    Attributes:
        spec, filter: The filter, and its compiled form once there is one. A lookup needs none.
        needed: The paths that matter after the filter, or None for whole documents.
        is_live: Its records are used across yields, so they must come from a query plan.
        is_unordered: For a command, the value of `accepts_any_order`.
        after_filter, after_selection: How many stages of `pipeline` those two stand for.
    """

    context: CompileContext
    env: Env
    spec: Document
    filter: Filter | None = None
    sort: Sorter | None = None
    skip: int = 0
    limit: int | None = None
    hint: Any = None
    needed: frozenset[str] | None = None
    options: QueryOptions = field(default_factory=QueryOptions)
    is_live: bool = False
    is_unordered: bool = False
    pipeline: Pipeline | None = None
    after_filter: int = 0
    after_selection: int = 0

    @property
    def stages(self) -> tuple[Stage, ...]:
        """The stages after the selection."""
        return () if self.pipeline is None else self.pipeline.stages[self.after_selection :]

    @property
    def is_sliced(self) -> bool:
        return bool(self.skip or self.limit)

    @property
    def has_total_order(self) -> bool:
        return self.sort is not None and "_id" in self.sort.paths

    @property
    def accepts_any_order(self) -> bool:
        """Whether it reads all matches, and their order is irrelevant."""
        if self.context.collation is not None:
            return False  # of the strings that a collation equates, the first represents its group
        if self.pipeline is None:
            return self.is_unordered
        if self.sort is not None or self.is_sliced:
            return self.has_total_order
        return ignores_order(self.stages)

    @property
    @pausable
    def projection(self) -> Projection | None:
        """A projection of the needed paths, by which the planner recognizes a covered query."""
        if not self.needed:
            return None
        is_short = sum(map(len, self.needed)) <= _CACHED_CHARACTERS_MAX
        return _cached_inclusion(self.needed) if is_short else _inclusion(self.needed)


@pausable
def read_of(pipeline: Pipeline, env: Env, hint: Any = None) -> Read:
    """Return the read whose selection is the leading stages of a pipeline."""
    read = Read(pipeline.context.expressions, env, {}, hint=hint, pipeline=pipeline)
    if (selecting := pipeline.input_filter(env)) is not None:
        read.spec, read.filter = selecting.spec, selecting
        read.after_filter = read.after_selection = int(pipeline.match is not None)
    stages = read.stages
    read.needed = needed_paths(stages)
    for stage in stages:
        if type(stage) is SortStage and stage is stages[0] and not stage.sets_metadata:
            read.sort, read.limit = stage.sorter, stage.limit
        elif type(stage) is LimitStage and fits_long(read.skip + stage.count):
            read.limit = min(stage.count, read.limit or stage.count)
        elif type(stage) is SkipStage and stage.count < (read.limit or 2**63 - read.skip):
            read.skip, read.limit = read.skip + stage.count, read.limit and read.limit - stage.count
        else:
            break
        read.after_selection += 1
    return read


@pausable
def _inclusion(needed: frozenset[str]) -> Projection | None:
    paths = [path for path in paced(paced_sorted(needed)) if not _is_within(path, needed)]
    if any(
        part.isdigit() or part.startswith("$") for path in paced(paths) for part in path.split(".")
    ):
        return None
    spec: dict[str, Any] = dict.fromkeys(paced(paths), 1)
    if not any(path.partition(".")[0] == "_id" for path in paced(paths)):
        spec["_id"] = 0  # with a subfield of `_id` included, this would be a path collision
    return compile_projection(spec, DEFAULT_CONTEXT)


_cached_inclusion: Final = lru_cache(maxsize=256)(_inclusion)


def _is_within(path: str, paths: frozenset[str]) -> bool:
    """Return whether one of `paths` is a proper prefix of `path`."""
    parts = path.split(".")
    return any(".".join(parts[:count]) in paths for count in range(1, len(parts)))
