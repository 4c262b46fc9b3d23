"""The stages `$search`, `$searchMeta`, `$vectorSearch` and `$listSearchIndexes`.

As in MongoDB, the stage itself validates little. The engines in `psdb_query.search` validate the
rest when the stage runs on an existing collection.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from functools import cached_property
from itertools import islice
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.dependencies import SEARCH_META, Dependencies
from psdb_query.describe import type_name
from psdb_query.numeric import clamp_to_long, is_number
from psdb_query.search.engines import INDEX_TYPES, parse_query
from psdb_query.search.model import (
    Hit,
    Query,
    Results,
    SearchSource,
    UnreadableIndexError,
    search_error,
)
from psdb_query.search.options import Options
from psdb_query.search.synonyms import uses_synonyms
from psdb_query.stages.meta import MetaBatch, check_score_details
from psdb_query.stages.model import (
    REPLACED,
    ModifiedPaths,
    Run,
    Stage,
    StageContext,
    empty,
    rechunk,
)
from psdb_query.stages.ports import Batch
from psdb_query.stages.sources import ServerStage
from psdb_query.stages.specs import read_object
from psdb_query.stages.streaming.match import match_stage
from psdb_query.stages.streaming.slicing import LimitStage

PARTIAL: Final = "$willBeMerged"
"""The internal option of a shard's stage: `{summary: bool, synonyms?: {name: documents}}`."""

_FETCH_DOCUMENTS: Final = 128
_ALIASES: Final = {
    "searchScore": "score",
    "searchScoreDetails": "scoreDetails",
    "vectorSearchScore": "score",
}


class SearchStage(Stage):
    """Outputs the hits of a search, or for `$searchMeta` its counts and facets.

    On a shard whose results a router merges, it outputs the rows that `search_merge` describes.

    Attributes:
        spec: The specification, without `PARTIAL`.
        limit: The count of a `$limit` that follows directly, or None.
        needs_summary: Whether the pipeline reads the counts and facets.
    """

    reads_exhaustive = True
    binds_variables = True

    def __init__(self, name: str, spec: Document, context: StageContext) -> None:
        self.name = name
        self.spec = dict(spec)
        self._partial = self.spec.pop(PARTIAL, None) if context.place == "internal" else None
        self._database = context.database
        self._collection = context.collection or ""
        self.limit: int | None = None
        self.needs_summary = name == "$searchMeta" or bool((self._partial or {}).get("summary"))

    @cached_property
    def query(self) -> Query:
        return parse_query(self.name, self.spec)

    def precede(
        self, stages: list[Stage], elements: list[Document], dependencies: Sequence[Dependencies]
    ) -> None:
        """Note what the rest of the pipeline reads, and reject what this stage does not provide."""
        if stages and isinstance(stages[0], LimitStage):
            self.limit = stages[0].count
        self._check_metadata(
            elements, Dependencies.of(each.names for each in dependencies).metadata
        )
        after_sub_pipeline = False
        for element, own in zip(elements, dependencies, strict=True):
            if SEARCH_META in own.names:
                if after_sub_pipeline:
                    raise MongoError(
                        6347901, "Can't access $$SEARCH_META after a stage with a sub-pipeline"
                    )
                self.needs_summary = True
            after_sub_pipeline |= "$lookup" in element or "$unionWith" in element

    def _check_metadata(self, elements: list[Document], wanted: frozenset[str]) -> None:
        check_score_details(wanted, [self.serialize(), *elements])
        missing = {
            "geoNearDistance": "$geoNear distance",
            "geoNearPoint": "$geoNear point",
            "textScore": "text score",
        }
        if self.name == "$searchMeta" and not any("$score" in element for element in elements):
            missing["score"] = "score"
        for keyword, name in missing.items():
            if keyword in wanted:
                raise MongoError(40218, f"query requires {name} metadata, but it is not available")

    async def begin(
        self,
        source: AsyncIterator[Batch],  # noqa: ARG002 -- there is none
        run: Run,
    ) -> tuple[AsyncIterator[Batch], Run]:
        collection = run.ports.search_source(self._database, self._collection)
        if collection is None:
            return empty(), run
        results, summaries = await self._search(collection)
        if results is not None and self._traced_ids() is not None:
            raise search_error('"explainOptions" can be specified only in explain mode')
        if self._partial is not None:
            return self._rows(collection, results, summaries, run), run
        if self.name == "$searchMeta":
            return rechunk([self.query.combine(summaries)]), run
        if self.needs_summary:
            run = run.binding({SEARCH_META: self.query.combine(summaries)})
        return (empty() if results is None else self._documents(collection, results, run)), run

    async def _search(self, collection: SearchSource) -> tuple[Results | None, Batch]:
        """Return the results, or None without an index, and their summary if it is needed."""
        try:
            return await self._search_once(collection)
        except UnreadableIndexError:  # the next attempt waits until the index is rebuilt
            return await self._search_once(collection)

    async def _search_once(self, collection: SearchSource) -> tuple[Results | None, Batch]:
        query = self.query
        self._traced_ids()
        opened = await collection.open(
            query.index,
            INDEX_TYPES[self.name],
            limit=self.limit,
            is_partial=self._partial is not None,
            synonyms=(self._partial or {}).get("synonyms", uses_synonyms(self.serialize())),
        )
        if opened is None:
            return None, []
        results = query.search(*opened)
        return results, [results.summary()] if self.needs_summary else []

    async def _fetch(
        self, collection: SearchSource, results: Results, run: Run
    ) -> AsyncIterator[list[tuple[Hit, Document, dict[str, Any]]]]:
        """Yield batches of hits with their documents and metadata, omitting deleted documents."""
        hits, size = results.hits(), min(self.limit or _FETCH_DOCUMENTS, _FETCH_DOCUMENTS)
        while batch := list(islice(hits, size)):
            found = []
            for hit, document in zip(batch, collection.fetch([h.key for h in batch]), strict=True):
                if document is None:
                    continue
                shown = results.present(hit, document)
                if shown is not None:
                    meta = shown[1]
                    aliases = {_ALIASES[name]: meta[name] for name in meta if name in _ALIASES}
                    found.append((hit, shown[0], meta | aliases))
            if found:
                yield found
            await run.ports.yield_point(len(batch))

    async def _documents(
        self, collection: SearchSource, results: Results, run: Run
    ) -> AsyncIterator[Batch]:
        async for found in self._fetch(collection, results, run):
            yield MetaBatch((row[1] for row in found), [row[2] for row in found])

    async def _rows(
        self, collection: SearchSource, results: Results | None, summaries: Batch, run: Run
    ) -> AsyncIterator[Batch]:
        yield [{"key": "", "summaries": summaries}]
        if results is not None and self.name != "$searchMeta":
            async for found in self._fetch(collection, results, run):
                yield [
                    {"key": results.merge_key(hit).hex(), "document": document, "meta": meta}
                    for hit, document, meta in found
                ]

    def _traced_ids(self) -> list[Any] | None:
        """Return the validated `_id` values of `explainOptions`, or None without that option."""
        if self.name != "$vectorSearch" or self.spec.get("explainOptions") is None:
            return None
        with Options(self.spec).child("explainOptions") as options:
            ids = options.array("traceDocumentIds")
        if None in ids:
            raise options.error("cannot contain null", "traceDocumentIds")
        return ids

    async def explain(self, run: Run) -> Document:
        """Run the search, and return the stage with its index and the rank of traced documents."""
        collection = run.ports.search_source(self._database, self._collection)
        results = None if collection is None else (await self._search(collection))[0]
        report: Document = {"index": self.query.index, "indexFound": results is not None}
        ids = self._traced_ids()
        if collection is not None and results is not None and ids is not None:
            ranks: dict[int | None, Document] = {
                hit.key: {"rank": rank, "score": hit.score}
                for rank, hit in enumerate(results.hits(), 1)
            }
            report["tracedDocuments"] = [
                {"_id": value, **ranks.get(collection.key_of(value), {})} for value in ids
            ]
        return {self.name: {**self.spec, "explain": report}}

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {self.name: self.spec}


def _check_object(name: str, spec: Any) -> None:
    if type(spec) is list or (name == "$vectorSearch" and type(spec) is not dict):
        raise MongoError(
            Code.FAILED_TO_PARSE, f"{name} value must be an object. Found: {type_name(spec)}"
        )
    if type(spec) is not dict:
        raise _not_an_object(name)


def _not_an_object(name: str) -> MongoError:
    return MongoError(10065, f"invalid parameter: expected an object ({name})")


def _parse_search(spec: Any, context: StageContext) -> list[Stage]:
    _check_object("$search", spec)
    return [SearchStage("$search", spec, context)]


def _parse_search_meta(spec: Any, context: StageContext) -> list[Stage]:
    _check_object("$searchMeta", spec)
    return [SearchStage("$searchMeta", spec, context)]


def _parse_vector_search(spec: Any, context: StageContext) -> list[Stage]:
    _check_object("$vectorSearch", spec)
    pre_filter = spec.get("filter", {})
    if type(pre_filter) not in (dict, list):
        raise _not_an_object("filter")
    if pre_filter and type(pre_filter) is dict:
        if match_stage(pre_filter, context).is_text:
            raise MongoError(Code.BAD_VALUE, "$text is not allowed in this context")
    limit = spec.get("limit", 1)
    if not is_number(limit):
        raise MongoError(8575100, "Expected limit field to be a number in $vectorSearch")
    if clamp_to_long(limit) < 1:
        raise MongoError(7912700, "Expected limit to be positive")
    return [SearchStage("$vectorSearch", spec, context)]


def _parse_list_search_indexes(spec: Any, context: StageContext) -> list[Stage]:
    name = "$listSearchIndexes"
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The {name} stage specification must be an object. Found: {type_name(spec)}",
        )
    spec = read_object(name, spec, {"id": ("string",), "name": ("string",)})
    if len(spec) > 1:
        raise MongoError(Code.INVALID_OPTIONS, f"Cannot set both 'name' and 'id' for {name}.")
    return [ServerStage(name, spec, context)]


PARSERS: Final = {
    "$listSearchIndexes": _parse_list_search_indexes,
    "$search": _parse_search,
    "$searchMeta": _parse_search_meta,
    "$vectorSearch": _parse_vector_search,
}
