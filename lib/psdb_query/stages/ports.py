"""Interfaces to the server's services for pipelines: other collections, writes and spill files.

The query engine does no I/O itself. The caller of a pipeline supplies an implementation of
`PipelinePorts`. Methods that a pipeline does not need are never called.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar

from bson.objectid import ObjectId
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.stages.scan_order import ScanOrder

if TYPE_CHECKING:
    from psdb_query.search.model import SearchSource
    from psdb_query.stages.output_targets import MergeKey, MergeTarget, OutTarget

T = TypeVar("T")

Batch: TypeAlias = list[Document]
"""Documents passed between stages. A batch is never empty, and only its creator may modify it.

A `MetaBatch` also carries metadata; see `psdb_query.stages.meta`.
"""


class EncodedBatch(list[Any]):
    """The BSON of some results, which a pipeline yields in place of a batch only if asked to.

    Attributes:
        documents: The same results decoded, if they go to a stage that `takes_bson`.
    """

    documents: Batch | None = None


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

    async def count(self, spec: Document, context: CompileContext, run: Any) -> int:
        """Like `size`, which must have succeeded, for a filter that an index answers alone."""
        ...

    async def orders_of_queries(self) -> Counter[ScanOrder]:
        """Count the orders in which its queries and lookups have read the stored documents."""
        ...

    async def order_of_plan(self, pipeline: Any, run: Any) -> ScanOrder | None:
        """Plan a `Pipeline` without running it, and return its order if it has a single one."""
        ...

    def run(self, pipeline: Any, run: Any) -> AsyncIterator[Batch]:
        """Run a `Pipeline` over the collection, with the `Run` of the calling stage."""
        ...

    async def view(self) -> Any:
        """Return the `Pipeline` that defines a view on its collection, or None for a collection."""
        ...

    async def lookup(
        self, path: str, values: list[Any], context: CompileContext, run: Any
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


class SpillFile(Protocol):
    """A temporary file of one blocking stage, which is deleted when it is closed."""

    async def append(self, data: bytes) -> int:
        """Append data and return its offset."""
        ...

    async def read(self, offset: int, size_bytes: int) -> bytes:
        """Read data that was appended earlier."""
        ...

    async def close(self) -> None:
        """Delete the file. Called exactly once, even if the pipeline is abandoned."""
        ...


class MergePorts(Protocol):
    """The server's services for `$merge`."""

    async def merge_key(self, target: MergeTarget) -> MergeKey:
        """Resolve the `on` fields. Raises error 51183 if they have no unique index."""
        ...

    async def merge(
        self, target: MergeTarget, key: MergeKey, batch: Batch, env: Env
    ) -> MongoError | None:
        """Execute `target.statements` for a batch and return the first write error, if any."""
        ...

    def new_object_id(self) -> ObjectId: ...


class PipelinePorts(MergePorts, Protocol):
    """The server's services for one pipeline execution."""

    async def yield_point(self, documents: int | None = None) -> None:
        """Record progress and yield periodically. Raises on a kill or a timeout."""
        ...

    async def apply(self, work: Callable[[], T]) -> T:
        """Run work that calls JavaScript off the event loop. Used if `Run.scripted` is true."""
        ...

    def foreign(self, database: str, collection: str) -> ForeignSource:
        """Open another collection or view. A nonexistent one is treated as empty."""
        ...

    def source(
        self, name: str, spec: Any, database: str, collection: str | None
    ) -> AsyncIterator[Batch]:
        """Produce the documents of a stage that reports server state, such as `$collStats`."""
        ...

    async def out(self, target: OutTarget, batches: AsyncIterator[Batch]) -> None:
        """Collect the documents, then atomically replace the target collection with them."""
        ...

    def search_source(self, database: str, collection: str) -> SearchSource | None:
        """Open a collection for a search stage. Returns None if it does not exist."""
        ...

    def geo_key(self, database: str, collection: str, key: str | None) -> str:
        """Return the field whose geospatial index serves a `$geoNear`; this is `key` if given.

        Raises IndexNotFound (27) if there is no such index, and BadValue (2) or IndexNotFound (27)
        if the choice is ambiguous.
        """
        ...

    def spill(self) -> SpillFile:
        """Create a temporary file."""
        ...

    def random(self) -> float:
        """Return a random float in [0, 1)."""
        ...
