"""The interfaces between the server and the two search engines, vector and full-text.

An engine does no I/O. The server passes it each document under a key, the record id, and fetches
the documents of the hits itself. A long search pauses, as `psdb_base.scheduling.pausing` describes,
and other tasks may then change the index. It reads a snapshot, which those tasks do not change.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from psdb_query.columnar.segments import Ints
    from psdb_query.search.segments.contents import SegmentedContents


def search_error(message: str) -> MongoError:
    """Return UnknownError (8), the code of nearly every error of MongoDB's search process."""
    return MongoError(Code.UNKNOWN_ERROR, message)


class UnreadableIndexError(MongoError):
    """A page of an index is missing or damaged. The server then rebuilds the index."""


class Definition(Protocol):
    """A validated index definition."""

    @property
    def normalized(self) -> Document:
        """The definition as `$listSearchIndexes` shows it. It is itself a valid definition."""
        ...

    @property
    def synonym_sources(self) -> Mapping[str, str]:
        """The source collection of each synonym mapping, by the name of the mapping."""
        ...

    @property
    def version(self) -> str:
        """Identifies the code and the Unicode data that determine the contents."""
        ...

    def create_contents(self) -> SegmentedContents:
        """Return empty contents."""
        ...


class SearchScope(Struct, frozen=True):
    """The circumstances of one search.

    Attributes:
        excluded: The keys of orphaned documents, which appear in no hit, count or facet.
        shard: The name of the shard if a router merges the results, or "". Keys are unique only
            within a shard, so the name is the last tiebreaker of the result order.
        limit: The number of hits that the pipeline is expected to read, if known. It is a hint:
            the server may read more.
    """

    excluded: Sequence[int] | Ints = ()
    shard: str = ""
    limit: int | None = None


class Hit(Struct, frozen=True, gc=False):
    """A match. `part` identifies an embedded document if the search returns those."""

    key: int
    score: float
    part: int = 0


class Results(Protocol):
    """The outcome of one search. It remains usable after the contents of the index change."""

    def hits(self) -> Iterator[Hit]:
        """Yield the hits in result order."""
        ...

    def present(self, hit: Hit, document: Document) -> tuple[Document, dict[str, Any]] | None:
        """Return the output document of a hit, and its metadata by `$meta` keyword.

        `document` is the current version, which may be newer than the indexed one. It must not be
        modified. None means that the matching embedded document no longer exists.
        """
        ...

    def merge_key(self, hit: Hit) -> bytes:
        """Return a key whose ascending order is the result order, across all shards."""
        ...

    def summary(self) -> Document:
        """Return this shard's counts and facets as BSON values, for `Query.combine`."""
        ...


class Query(Protocol):
    """A parsed search stage, validated as far as is possible without its index."""

    @property
    def index(self) -> str:
        """The name of the index."""
        ...

    def search(self, contents: Any, scope: SearchScope) -> Results:
        """Search contents that were created by the same engine."""
        ...

    def combine(self, summaries: list[Document]) -> Document:
        """Return the result of `$searchMeta`, or `$$SEARCH_META`, from each shard's summary.

        The list is empty if the index does not exist.
        """
        ...


class SearchSource(Protocol):
    """A collection as the server presents it to one search."""

    async def open(
        self,
        name: str,
        index_type: str,
        *,
        limit: int | None,
        is_partial: bool,
        synonyms: bool | Mapping[str, list[Document]],
    ) -> tuple[SegmentedContents, SearchScope] | None:
        """Bring an index up to date and return its contents, or None if it does not exist.

        Args:
            limit: See `SearchScope`.
            is_partial: Whether a router merges the results.
            synonyms: Whether the search needs the synonym mappings, or their documents by name.
        """
        ...

    def fetch(self, keys: list[int]) -> list[Document | None]:
        """Return the current documents, with None for each one that is deleted or orphaned."""
        ...

    def key_of(self, identifier: Any) -> int | None:
        """Return the key of the document with this `_id`."""
        ...
