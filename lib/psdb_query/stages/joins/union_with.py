"""The `$unionWith` stage, which appends the documents of another collection to its input."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_query.older_versions import source_collection
from psdb_query.stages.foreign import union_source
from psdb_query.stages.model import REPLACED, ModifiedPaths, Run, Stage, StageContext, close, empty
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch


class UnionWithStage(Stage):
    name = "$unionWith"

    def __init__(self, spec: Any, database: str, collection: str, pipeline: Pipeline) -> None:
        self.spec = spec
        self.database = database
        self.collection = collection
        self.pipeline = pipeline

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The other collection and the collections that the sub-pipeline reads."""
        direct = ((self.database, self.collection),) if self.collection else ()
        return direct + self.pipeline.foreign

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        async for batch in source:
            yield batch
        if self.collection:
            other = run.ports.foreign(self.database, self.collection).run(self.pipeline, run)
        else:
            other = self.pipeline.run(empty(), run)
        try:
            async for batch in other:
                yield batch
        finally:
            await close(other)

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        """Return the stage with its optimized sub-pipeline."""
        spec: Document = {"coll": self.collection} if self.collection else {}
        return {"$unionWith": {**spec, "pipeline": self.pipeline.serialize()}}

    def wire(self) -> list[Document]:
        """Return the original specification."""
        return [{"$unionWith": self.spec}]


def _parse_union_with(spec: Any, context: StageContext) -> list[Stage]:
    _, collection, pipeline = union_source(spec, context.database)
    collection = source_collection(collection, pipeline, context.expressions)
    compiled = context.compile(
        pipeline,
        context.expressions,
        database=context.database,
        collection=collection,
        place="$unionWith",
        depth=context.depth + 1,
    )
    return [UnionWithStage(spec, context.database, collection, compiled)]


PARSERS: Final = {"$unionWith": _parse_union_with}
