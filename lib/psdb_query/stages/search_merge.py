"""The two halves of a search on a sharded collection.

Each shard outputs one row `{key: "", summaries}`, and then a row `{key, document, meta}` for each
hit, in ascending order of `key`. After the router has merged the rows by `key`, the summaries of
all shards therefore precede the first hit.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from psdb_base.documents.values import Document
from psdb_query.dependencies import SEARCH_META
from psdb_query.numeric import clamp_to_long
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import EVERYTHING, Run, Stage, empty, rechunk
from psdb_query.stages.ports import Batch
from psdb_query.stages.search import PARTIAL, SearchStage
from psdb_query.stages.streaming.slicing import LimitStage

MERGE_ORDER: Final[Document] = {"key": 1}


class ShardSearch(Stage):
    """The specification of a search as a router sends it to the shards.

    Attributes:
        synonyms: The documents of each synonym mapping, if the router has read them.
    """

    def __init__(self, search: SearchStage) -> None:
        self.name = search.name
        self.search = search
        self.synonyms: dict[str, Batch] | None = None

    def serialize(self) -> Document:
        return self.search.serialize()

    def wire(self) -> list[Document]:
        partial: Document = {"summary": self.search.needs_summary}
        if self.synonyms is not None:
            partial["synonyms"] = self.synonyms
        # The limit also counts the row with the summary.
        limit = self.search.limit
        stages = [] if limit is None else [LimitStage(clamp_to_long(limit + 1)).serialize()]
        return [{self.name: {**self.search.spec, PARTIAL: partial}}, *stages]


class MergeSearch(Stage):
    """Turns the merged rows of the shards into the output of the search stage."""

    reads = EVERYTHING
    binds_variables = True

    def __init__(self, search: SearchStage) -> None:
        self.name = search.name
        self._search = search

    async def begin(
        self, source: AsyncIterator[Batch], run: Run
    ) -> tuple[AsyncIterator[Batch], Run]:
        heads: Batch = []
        hits: Batch = []
        while not hits and (rows := await anext(source, None)):
            heads += [row for row in rows if not row["key"]]
            hits = [row for row in rows if row["key"]]
        if not heads:  # the collection does not exist
            return empty(), run
        if self._search.needs_summary:
            summary = self._search.query.combine([s for row in heads for s in row["summaries"]])
            if self.name == "$searchMeta":
                return rechunk([summary]), run
            run = run.binding({SEARCH_META: summary})
        return _unwrapped(hits, source), run

    def serialize(self) -> Document:
        return {"$_internalMergeSearch": {"stage": self.name}}


async def _unwrapped(rows: Batch | None, source: AsyncIterator[Batch]) -> AsyncIterator[Batch]:
    while rows:
        yield MetaBatch((row["document"] for row in rows), [row["meta"] for row in rows])
        rows = await anext(source, None)


def split_search(search: SearchStage) -> tuple[ShardSearch, list[Stage]]:
    """Return the stage of the shards, and the stages that replace the search on the router."""
    merging: list[Stage] = [MergeSearch(search)]
    if search.name == "$vectorSearch":
        merging.append(LimitStage(clamp_to_long(search.spec.get("limit", 1))))
    return ShardSearch(search), merging
