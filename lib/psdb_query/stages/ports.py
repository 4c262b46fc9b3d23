"""Interfaces to the server's services for pipelines: other collections, writes and spill files.

The query engine does no I/O itself. The caller of a pipeline supplies an implementation of
`PipelinePorts`. Methods that a pipeline does not need are never called.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any, Protocol

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.context import Env

if TYPE_CHECKING:
    from psdb_query.search.model import SearchSource
    from psdb_query.stages.output_targets import MergeKey, MergeStatement, MergeTarget, OutTarget


type Batch = list[Document]
"""Documents passed between stages. A batch is never empty, and only its creator may modify it.

A `MetaBatch` also carries metadata; see `psdb_query.stages.meta`.
"""


class EncodedBatch(list[Any]):
    """The BSON of some results, which a pipeline yields in place of a batch only if asked to.

    Attributes:
        documents: The same results decoded, if they go to a stage that `takes_bson`.
    """

    documents: Batch | None = None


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
        self, target: MergeTarget, statements: list[MergeStatement], env: Env
    ) -> MongoError | None:
        """Execute the statements, and return the first write error, if any."""
        ...

    def new_object_id(self) -> ObjectId: ...


class PipelinePorts(MergePorts, Protocol):
    """The server's services for one pipeline execution."""

    async def yield_point(self, documents: int | None = None) -> None:
        """Record progress and yield periodically. Raises on a kill or a timeout."""
        ...

    async def apply[T](self, work: Callable[[], T]) -> T:
        """Run work that calls JavaScript off the event loop. Used if `Run.scripted` is true."""
        ...

    def foreign(self, database: str, collection: str) -> Any:
        """Open another collection or view. A nonexistent one is treated as empty.

        The result is a `ForeignSource`, which runs pipelines and so is defined above this module.
        """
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
