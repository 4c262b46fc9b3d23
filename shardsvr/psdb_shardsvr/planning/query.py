"""The planner's input: a compiled query and all options that can affect its plan."""

from __future__ import annotations

from math import inf
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.limits import SORT_MEMORY_BYTES_MAX
from psdb_query.context import Collation, Env
from psdb_query.filters import Filter, tree
from psdb_query.projection import Projection
from psdb_query.sorting import Sorter
from psdb_store.records.collection import Collection
from psdb_store.records.states import State


class QuerySettingsHint(Struct, frozen=True):
    """The value of `Query.hint` when query settings exist for the query's shape.

    Args:
        settings: The query settings, for `explain`.
        hint: The command's own hint, used for collections that the settings do not name.
        indexes: The allowed index names, key patterns and `$natural` hints, by namespace.
    """

    settings: Document
    hint: Any
    indexes: dict[str, list[Any]]


class Query(Struct):
    """A query over one collection.

    Args:
        state: The data to read: the collection's latest state or a snapshot of it.
        filter: The compiled filter.
        env: The runtime variables.
        sort: The sort order, or None for any order.
        projection: The projection. The caller applies it; the planner uses it to find covered
            plans.
        hint: An index name, a key pattern or `{$natural: ±1}`.
        skip, limit: Document counts. A limit of None means no limit.
        collation: The compiled collation of the filter and the sort.
        min, max: Inclusive lower and exclusive upper bounds in the hinted index.
        count: Whether only the number of matches is needed. The rows may then be of any type.
        counted_later: With `count`: the plan has no COUNT stage, because a pipeline counts.
        distinct: The field whose distinct values are needed. The plan may omit documents that
            contribute no new value.
        meta: Whether the caller needs record metadata (scores); see `Execution.meta`.
        original_tree: The filter tree as submitted, if `filter` was rewritten to evaluate `$text`.
        allowed: The index names that an index filter or query settings allow, or None for all.
        sort_memory_bytes: The memory limit of a blocking sort. Exceeding it raises
            `SortOverflowError` before any row is returned.
        spill_bytes: If memory is scarce and the caller can sort externally, the memory of rows and
            keys at which that error is raised too.
        bounds_memory: Whether those limits are enforced. `explain` may turn it off.
        settings: The query settings for the query's shape, if any.
        any_order: Whether the answer is the same for any order in which the matches are found.
        later_paths: With `any_order`, the paths that the caller is known to read.
        is_on_trial: Whether the plan that is running may yet lose, and be abandoned.
        had_trial: Whether several plans have competed, which the profiler reports.
    """

    state: State
    filter: Filter
    env: Env
    sort: Sorter | None = None
    projection: Projection | None = None
    hint: Any = None
    skip: int = 0
    limit: int | None = None
    collation: Collation | None = None
    min: Document | None = None
    max: Document | None = None
    count: bool = False
    counted_later: bool = False
    distinct: str | None = None
    meta: bool = False
    original_tree: tree.Node | None = None
    allowed: frozenset[str] | None = None
    sort_memory_bytes: int = SORT_MEMORY_BYTES_MAX
    spill_bytes: float = inf
    bounds_memory: bool = True
    settings: Document | None = None
    any_order: bool = False
    later_paths: frozenset[str] = frozenset()
    is_on_trial: bool = False
    had_trial: bool = False

    def __post_init__(self) -> None:
        if self.sort is not None and not self.sort.parts:
            self.sort = None

    @property
    def collection(self) -> Collection:
        """The collection, whose indexes and options are shared by all its snapshots."""
        return self.state.collection

    @property
    def needs_meta(self) -> bool:
        """Whether the caller, the sort or the projection needs scores."""
        return (
            self.meta
            or (self.sort is not None and self.sort.needs_meta)
            or (self.projection is not None and bool(self.projection.needs_meta))
        )

    @property
    def needed(self) -> int | None:
        """The number of matches needed to satisfy skip and limit, or None without a limit."""
        return None if self.limit is None else self.limit + self.skip
