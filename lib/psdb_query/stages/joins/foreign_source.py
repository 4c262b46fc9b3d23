"""The interface through which a join reads another collection."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Any, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_query.context import Collation, CompileContext
from psdb_query.stages.model import Run
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.scan_order import ScanOrder


class TimeSeries(Struct, frozen=True):
    """What a join needs to know of a time series.

    Attributes:
        series_length: Estimates the matches of a value at a path. It returns 0 unless the path is
            in the metadata, and the series are long enough to be worth a query each.
    """

    time_field: str
    series_length: Callable[[str], int]


class ForeignSource(Protocol):
    """Another collection or view, as read by `$lookup`, `$graphLookup` and `$unionWith`.

    Attributes:
        query_cost: The fixed cost of `run`, as a multiple of that on a local collection.
        survives_errors: Whether the operation can go on after a query has failed.
    """

    query_cost: int
    survives_errors: bool

    @property
    def examined(self) -> int:
        """A counter that every query raises by the documents and index entries that it examines."""
        ...

    @property
    def time_series(self) -> TimeSeries | None:
        """Its description, if this is a time series on the server that runs the stage."""
        ...

    async def size(self) -> int | None:
        """Return the approximate number of stored documents that a full read examines.

        Return None if some are on a shard that the operation has not needed, which may be down.
        """
        ...

    async def count(self, spec: Document, context: CompileContext, run: Run) -> int:
        """Like `size`, which must have succeeded, for a filter that an index answers alone."""
        ...

    async def orders_of_queries(self) -> Counter[ScanOrder]:
        """Count the orders in which its queries and lookups have read the stored documents."""
        ...

    async def order_of_plan(self, pipeline: Pipeline, run: Run) -> ScanOrder | None:
        """Plan a pipeline without running it, and return its order if it has a single one."""
        ...

    def run(self, pipeline: Pipeline, run: Run) -> AsyncIterator[Batch]:
        """Run a pipeline over the collection, with the `Run` of the calling stage."""
        ...

    async def view(self) -> Pipeline | None:
        """Return the pipeline that defines a view on its collection, or None for a collection."""
        ...

    async def lookup(
        self, path: str, values: list[Any], context: CompileContext, run: Run
    ) -> Batch | None:
        """Use an index to fetch the documents that match `{path: {$in: values}}`.

        The result may include other documents, but no duplicates. None means that there is no
        suitable index with the context's collation, and the caller must scan the collection.
        """
        ...

    async def is_indexed(
        self, path: str, values: list[Any], collation: Collation | None, /
    ) -> bool:
        """Return whether an index can bound a path to some values or, without any, to a range."""
        ...

    async def index_entries(
        self, path: str, values: list[Any], collation: Collation | None, /
    ) -> int | None:
        """Count the entries for some values in an index that starts with `path`.

        None means that there is no such index.
        """
        ...
