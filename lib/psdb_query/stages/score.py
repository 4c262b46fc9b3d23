"""The `$score` stage, which computes the metadata that `{$meta: "score"}` reads."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query import numeric
from psdb_query.describe import text_of, type_name
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import EVERYTHING, REPLACED, ModifiedPaths, Run, Stage, StageContext
from psdb_query.stages.ports import Batch
from psdb_query.stages.specs import read_object

NORMALIZATIONS: Final[dict[str, Document]] = {
    "minMaxScaler": {
        "$setWindowFields": {"output": {"score": {"$minMaxScaler": {"input": "$raw"}}}}
    },
    "none": {"$set": {"score": "$raw"}},
    "sigmoid": {"$set": {"score": {"$sigmoid": "$raw"}}},
}
"""For each normalization, the stage that computes the field `score` from the field `raw`."""

_FIELDS: Final[dict[str, tuple[str, ...]]] = {
    "normalization": ("string",),
    "score": (),
    "scoreDetails": ("bool",),
    "weight": ("long", "decimal", "double", "int"),
}


class UnwrapStage(Stage):
    """Turns each wrapper `{doc, score, details}` into `doc` with the score as metadata.

    Ordinary stages compute scores on such wrappers, whose fields cannot collide with a user's.
    """

    name = "$_internalUnwrapScore"
    reads = EVERYTHING

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        async for batch in source:
            await run.ports.yield_point(len(batch))
            before = batch.meta if type(batch) is MetaBatch else [{}] * len(batch)
            metas = [old | _metadata(row) for old, row in zip(before, batch, strict=True)]
            yield MetaBatch((row["doc"] for row in batch), metas)

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {self.name: {}}


def _metadata(wrapper: Document) -> Document:
    score, details = wrapper.get("score"), wrapper.get("details")
    if not numeric.is_number(score) or type(wrapper.get("doc")) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"Meta field 'score' requires numeric type, found {type_name(score)}",
        )
    score = numeric.to_double(score)
    if type(details) is not dict:
        return {"score": score}
    return {"score": score, "scoreDetails": {"value": score, **details}}


def compile_and_unwrap(stages: list[Document], context: StageContext) -> list[Stage]:
    """Compile stages that output wrappers, and append the stage that unwraps them."""
    pipeline = context.compile(
        stages,
        context.expressions,
        database=context.database,
        collection=context.collection,
        place="internal",
        depth=context.depth,
        optimize=False,
    )
    return [*pipeline.stages, UnwrapStage()]


def parse_enum(choices: Mapping[str, Any], name: str, field: str) -> Any:
    """Look up an enumeration value. Raises BadValue (2) if it is unknown."""
    if name not in choices:
        raise MongoError(
            Code.BAD_VALUE, f"Enumeration value '{name}' for field '{field}' is not a valid value."
        )
    return choices[name]


def _parse_score(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The $score stage specification must be an object, found {type_name(spec)}",
        )
    spec = read_object("$score", spec, _FIELDS, ("score",))
    weight = numeric.to_double(spec.get("weight", 1))
    if not 0 <= weight <= 1:
        bound = ">= 0" if weight < 0 else "<= 1"
        raise MongoError(
            Code.BAD_VALUE, f"BSON field 'weight' value must be {bound}, actual value '{weight:g}'"
        )
    normalization = spec.get("normalization", "none")
    result: Document = {"doc": "$doc", "score": {"$multiply": ["$score", weight]}}
    if spec.get("scoreDetails"):
        result["details"] = {
            "description": "the weight times the score, normalized or not",
            "rawScore": {"$toDouble": "$raw"},
            "normalization": normalization,
            "weight": weight,
            "expression": text_of({"string": spec["score"]}),
            "details": [],
        }
    return compile_and_unwrap(
        [
            {"$replaceWith": {"doc": "$$ROOT", "raw": spec["score"]}},
            parse_enum(NORMALIZATIONS, normalization, "$score.normalization"),
            {"$replaceWith": result},
        ],
        context,
    )


PARSERS: Final = {
    "$_internalUnwrapScore": lambda _spec, _context: [UnwrapStage()],
    "$score": _parse_score,
}
