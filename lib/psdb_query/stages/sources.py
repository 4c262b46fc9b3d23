"""Source stages, which have no input: `$documents` and the stages that report server state."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.stages.model import (
    NOTHING,
    REPLACED,
    ModifiedPaths,
    Run,
    Stage,
    StageContext,
    rechunk,
)
from psdb_query.stages.ports import Batch
from psdb_query.stages.specs import check_object, read_object


class DocumentsStage(Stage):
    """Outputs the elements of an array expression.

    A router may give the array's BSON instead, so that it need not decode what it passes on.
    """

    name = "$documents"
    reads_exhaustive = True

    def __init__(self, spec: Any, expression: Expr, *, is_from_router: bool) -> None:
        self._is_from_router = is_from_router
        self.spec = spec
        self.expression = expression
        self.reads = NOTHING

    async def run(
        self,
        source: AsyncIterator[Batch],  # noqa: ARG002 -- there is none
        run: Run,
    ) -> AsyncIterator[Batch]:
        found = self.expression.evaluate({}, run.env)
        if self._is_from_router and type(found) is bytes:
            found = list(bson_codec.decode(found).values())
        if type(found) is not list:
            raise MongoError(5858203, "an array is expected")
        for element in found:
            if type(element) is not dict:
                raise MongoError(
                    40228,
                    "'newRoot' expression  must evaluate to an object, but resulting value was: "
                    f"{element!r}. Type of resulting value: '{type_name(element)}'.",
                )
        async for batch in rechunk(found):
            await run.ports.yield_point(len(batch))
            yield batch

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {"$documents": self.spec}


class ServerStage(Stage):
    """Outputs the documents that the server produces in `PipelinePorts.source`."""

    reads_exhaustive = True

    def __init__(self, name: str, spec: Any, context: StageContext) -> None:
        self.name = name
        self.spec = spec
        self._database = context.database
        self._collection = context.collection

    def run(
        self,
        source: AsyncIterator[Batch],  # noqa: ARG002 -- there is none
        run: Run,
    ) -> AsyncIterator[Batch]:
        return run.ports.source(self.name, self.spec, self._database, self._collection)

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {self.name: self.spec}


def _parse_documents(spec: Any, context: StageContext) -> list[Stage]:
    expression = compile_expression(spec, context.expressions)
    return [DocumentsStage(spec, expression, is_from_router=context.place == "internal")]


def _empty(name: str, code: int, message: str) -> Callable[[Any, StageContext], list[Stage]]:
    """Return the parser for a stage whose specification must be `{}`."""

    def parse(spec: Any, context: StageContext) -> list[Stage]:
        if type(spec) is not dict or spec:
            raise MongoError(code, message)
        return [ServerStage(name, spec, context)]

    return parse


def _with_fields(
    name: str,
    fields: Mapping[str, tuple[str, ...]],
    code: int = Code.FAILED_TO_PARSE,
    *,
    nullable: bool = False,
) -> Callable[[Any, StageContext], list[Stage]]:
    """Return the parser for a stage with typed options. A non-object raises error `code`."""

    def parse(spec: Any, context: StageContext) -> list[Stage]:
        if type(spec) is not dict:
            raise MongoError(code, f"{name} value must be an object. Found: {type_name(spec)}")
        options = (read_object if nullable else check_object)(name, spec, fields)
        return [ServerStage(name, options, context)]

    return parse


PARSERS: Final = {
    "$documents": _parse_documents,
    "$indexStats": _empty(
        "$indexStats", 28803, "The $indexStats stage specification must be an empty object"
    ),
    "$listClusterCatalog": _with_fields(
        "$listClusterCatalog",
        dict.fromkeys(("balancingConfiguration", "shards", "tracked"), ("bool",)),
        9621302,
    ),
    "$listSampledQueries": _with_fields(
        "$listSampledQueries", {"namespace": ("string",)}, 6876000, nullable=True
    ),
    "$queryStats": _with_fields("$queryStats", {"transformIdentifiers": ("object",)}),
    "$shardedDataDistribution": _empty(
        "$shardedDataDistribution",
        6789100,
        "The $shardedDataDistribution stage specification must be an empty object",
    ),
}
