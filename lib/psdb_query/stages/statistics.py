"""The work of each stage of a pipeline, which `explain` collects while the pipeline runs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents.values import Document


class Work(Struct):
    """What a stage returned, and what it read of other collections, at any depth of nesting."""

    returned: int = 0
    millis: int = 0
    keys: int = 0
    documents: int = 0
    scans: int = 0
    indexes: set[str] = field(default_factory=set)

    def add(self, explained: Any) -> None:
        """Add the work of a subquery, given its `explain` output."""
        for part in explained if type(explained) is list else [explained]:
            self.keys += part.get("totalKeysExamined", 0)
            self.documents += part.get("totalDocsExamined", 0)
            self.scans += part.get("collectionScans", part.get("stage") in ("COLLSCAN", "scan"))
            self.indexes.update(part.get("indexesUsed", ()), filter(None, [part.get("indexName")]))
            for name in part.keys() & _NESTED:
                self.add(part[name])


_NESTED = ("$cursor", "executionStages", "executionStats", "inputStage", "inputStages", "stages")


class Report(dict[object, Work]):
    """The work of each stage that has run. As in MongoDB, its time includes the earlier stages."""

    def __init__(self, elapsed_ms: Callable[[], int]) -> None:
        self._elapsed_ms = elapsed_ms
        self.source = Work()

    async def observed(self, work: Work, output: AsyncIterator[Any]) -> AsyncIterator[Any]:
        while True:
            began, batch = self._elapsed_ms(), await anext(output, None)
            work.millis += self._elapsed_ms() - began
            if batch is None:
                return
            work.returned += len(batch)
            yield batch

    def add(self, stage: Any, shown: Document) -> None:
        """Add the work that another server has described for a stage."""
        work = self.setdefault(stage, Work())
        work.returned += shown.get("nReturned", 0)
        work.millis += shown.get("executionTimeMillisEstimate", 0)
        work.add(shown)

    def describe(self, stage: Any) -> Document:
        """Return a stage as `explain` shows it."""
        shown: Document = stage.explained()
        if (work := self.get(stage)) is None:
            return shown
        counts = {"nReturned": work.returned, "executionTimeMillisEstimate": work.millis}
        if stage.foreign:
            shown = shown | {"indexesUsed": sorted(work.indexes)}
            counts |= {"totalDocsExamined": work.documents, "totalKeysExamined": work.keys}
            counts["collectionScans"] = work.scans
        return shown | {name: Int64(count) for name, count in counts.items()}
