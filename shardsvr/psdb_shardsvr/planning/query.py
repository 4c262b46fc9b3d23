"""What the planner is asked: one query with everything that may shape its plan."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct

from psdb_base.limits import SORT_MEMORY_BYTES_MAX
from psdb_base.values import Document
from psdb_query.context import Collation, Env
from psdb_query.filters import Filter, tree
from psdb_query.projection import Projection
from psdb_query.sorting import Sorter
from psdb_store.records.collection import Collection
from psdb_store.records.states import State


class Advice(Struct, frozen=True):
    """What stands in a query's hint when there are settings for its shape.

    Args:
        settings: The settings, for `explain`.
        hint: The hint of the command itself, for collections that the settings do not name.
        indexes: Names, key patterns and `$natural` that are allowed, by namespace.

    """

    settings: Document
    hint: Any
    indexes: dict[str, list[Any]]


@dataclass(slots=True)
class Query:
    """A query over one collection.

    Args:
        state: What is read: a collection as it is now, or as it is to be seen.
        filter: Which documents.
        env: Runtime variables.
        sort: In which order, None for any.
        projection: What the caller makes of the records; the planner only looks for covering.
        hint: Index name, key pattern or `{$natural: ±1}`.
        skip, limit: Counts of documents; limit None is all.
        collation: The compiled collation that the filter and the sort use.
        min, max: Bounds in the hinted index as documents, lower inclusive, upper exclusive.
        count: Only the number of documents is wanted: rows of the execution may be anything.
        distinct: Only the values of this field are wanted: documents that would show no new one
            may be left out.
        meta: The caller wants the metadata of the records (scores); see `Execution.meta`.
        allowed: Names of the indexes that an index filter or query settings leave; None for all.
        sort_memory_bytes: What a sort in memory may hold; beyond it the run raises
            `SortOverflowError` before it has given anything.
        bounds_memory: False lets a sort hold more, to be explained.
        settings: The settings of the query's shape, if there are any.
        shown: The filter's tree as it was asked, where `filter` has been made to test `$text`.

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
    distinct: str | None = None
    meta: bool = False
    shown: tree.Node | None = None
    allowed: frozenset[str] | None = None
    sort_memory_bytes: int = SORT_MEMORY_BYTES_MAX
    bounds_memory: bool = True
    settings: Document | None = None
    collection: Collection = field(init=False, repr=False)

    def __post_init__(self) -> None:
        """Keep the collection at hand: its indexes and options are those of every state."""
        self.collection = self.state.collection
        if self.sort is not None and not self.sort.parts:
            self.sort = None

    @property
    def needs_meta(self) -> bool:
        """Whether scores have to be known."""
        return (
            self.meta
            or (self.sort is not None and self.sort.needs_meta)
            or (self.projection is not None and bool(self.projection.needs_meta))
        )

    @property
    def needed(self) -> int | None:
        """How many documents have to be found before skip and limit have all they want."""
        return None if self.limit is None else self.limit + self.skip
