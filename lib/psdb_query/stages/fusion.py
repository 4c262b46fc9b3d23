"""Hybrid search: `$rankFusion` and `$scoreFusion` combine several rankings of one collection.

Both expand to other stages. Each input pipeline becomes a `$unionWith` that outputs `{doc,
part<n>}`. A `$group` on `_id` collects each document's partial scores, which are then combined into
its final score.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.repeated_names import repeated_name
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query import numeric
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.core import check_field_name
from psdb_query.sorting import Sorter, compile_sort
from psdb_query.stages.meta import MetaBatch, envs, has_score_details
from psdb_query.stages.model import EVERYTHING, REPLACED, ModifiedPaths, Run, Stage, StageContext
from psdb_query.stages.ports import Batch
from psdb_query.stages.score import NORMALIZATIONS, compile_and_unwrap, parse_enum
from psdb_query.stages.specs import read_object
from psdb_query.stages.table import NOT_FIRST, find_stage, stage_name

_RANK_CONSTANT: Final = 60
_SELECTION_STAGES: Final = frozenset({"$geoNear", "$limit", "$match", "$sample", "$skip", "$sort"})
_SEARCH_STAGES: Final = frozenset({"$search", "$vectorSearch"})
_FIELDS: Final = {"combination": ("object",), "input": ("object",), "scoreDetails": ("bool",)}
_METHODS: Final = {"avg": "average", "expression": "custom expression"}


class RankStage(Stage):
    """Wraps each document as `{doc, rank}`. Neighbors with equal sort keys share a rank."""

    name = "$_internalRank"
    reads = EVERYTHING

    def __init__(self, sorter: Sorter) -> None:
        self._sorter = sorter

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        count, rank, previous = 0, 0, None
        async for batch in source:
            await run.ports.yield_point(len(batch))
            wrappers: Batch = []
            for document, env in zip(batch, envs(batch, run.env), strict=True):
                count += 1
                key = self._sorter.key(document, env)
                rank, previous = rank if key == previous else count, key
                wrappers.append({"doc": document, "rank": rank})
            yield MetaBatch(wrappers, batch.meta) if type(batch) is MetaBatch else wrappers

    def modified(self) -> ModifiedPaths:
        return REPLACED

    def serialize(self) -> Document:
        return {self.name: self._sorter.spec}


class FusionKind(Struct, frozen=True):
    """The properties that distinguish the two fusion stages.

    Attributes:
        ranking_stages: Each input pipeline must contain one of these stages.
        empty_code: The error code for an empty input pipeline.
        nested_code: The error code for a nested fusion stage.
        modifying_code: The error code for a stage that modifies documents.
        unranked_code: The error code for an input pipeline without a ranking stage.
    """

    name: str
    ranking_stages: frozenset[str]
    empty_code: int
    nested_code: int
    modifying_code: int
    unranked_code: int


_RANKS: Final = FusionKind(
    "$rankFusion", _SEARCH_STAGES | {"$geoNear", "$sort"}, 9834300, 10473002, 9191103, 9191100
)
_SCORES: Final = FusionKind(
    "$scoreFusion", _SEARCH_STAGES | {"$score"}, 9402503, 10473003, 9402502, 9402500
)


def _read(kind: FusionKind, spec: Any, context: StageContext) -> Document:
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"{kind.name} must take a nested object but found: {kind.name}: {text_of(spec)}",
        )
    if not context.collection:
        raise MongoError(Code.INVALID_NAMESPACE, f"{kind.name} requires a collection")
    return read_object(kind.name, spec, _FIELDS, ("input",))


def _check_search(kind: FusionKind, search: Any) -> None:
    if type(search) is not list or not all(type(stage) is dict for stage in search):
        raise MongoError(Code.TYPE_MISMATCH, "A pipeline must be an array of objects")
    if not search:
        raise MongoError(kind.empty_code, f"{kind.name} input pipeline cannot be empty.")
    names = [stage_name(stage) for stage in search]
    for at, (name, stage) in enumerate(zip(names, search, strict=True)):
        row = find_stage(name)
        if at and row.not_first_code != NOT_FIRST:
            raise row.not_first_error(name)
        if name in (_RANKS.name, _SCORES.name):
            raise MongoError(kind.nested_code, f"{kind.name} input pipeline has a nested {name}.")
        if name == "$score" and kind is _RANKS:
            raise MongoError(10614800, f"{kind.name} input pipelines must not contain {name}.")
        if name not in _SELECTION_STAGES | kind.ranking_stages or _modifies(name, stage[name]):
            raise MongoError(
                kind.modifying_code,
                f"{name} is not a selection stage because it modifies or transforms the input "
                "documents. Only stages that retrieve, limit, or order documents are allowed.",
            )
    if kind.ranking_stages.isdisjoint(names) and not (
        kind is _SCORES and _begins_with_scores(search)
    ):
        needed = " or ".join(sorted(kind.ranking_stages))
        raise MongoError(kind.unranked_code, f"All subpipelines to {kind.name} must have {needed}.")


def _begins_with_scores(search: list[Document]) -> bool:
    """Return whether the first stage of a pipeline is a search stage or a `$text` filter."""
    match = search[0].get("$match")
    return not _SEARCH_STAGES.isdisjoint(search[0]) or (type(match) is dict and "$text" in match)


def _modifies(name: str, spec: Any) -> bool:
    """Return whether the options of a selection stage make it change its documents."""
    if type(spec) is not dict:
        return False
    if name == "$geoNear":
        return "distanceField" in spec or "includeLocs" in spec
    return name == "$search" and spec.get("returnStoredSource") is True


def _weights(kind: FusionKind, searches: Document, given: Document) -> dict[str, float]:
    """Validate the input pipelines and return their weights, sorted by name."""
    if not searches:
        raise MongoError(
            Code.BAD_VALUE, "A hybrid scoring stage should be run with at least one pipeline."
        )
    for name, search in searches.items():
        check_field_name(name)
        _check_search(kind, search)
    for names, what, code in ((searches, "pipeline", 9921000), (given, "weight", 9967401)):
        if (repeated := repeated_name(names)) is not None:
            raise MongoError(code, f"{kind.name} has more than one {what} named '{repeated}'.")
    if len(given) > len(searches):
        raise MongoError(9460301, f"{kind.name} input has more weights than pipelines.")
    for name, weight in given.items():
        if name not in searches:
            raise MongoError(9967500, f"{kind.name} has a weight but no pipeline '{name}'.")
        if not numeric.is_number(weight):
            raise MongoError(
                13118, f"expected {name} to have a numeric type, but it is a {type_name(weight)}"
            )
        if not numeric.to_double(weight) >= 0:
            raise MongoError(9460300, f"{kind.name}'s pipeline weight must be non-negative.")
    return {name: numeric.to_double(given.get(name, 1)) for name in sorted(searches)}


class InputPipeline(Struct, frozen=True):
    """One input pipeline and its contribution to the combined score.

    Attributes:
        stages: Stages that output a wrapper with the field `doc` for each result.
        score: The expression for the score, evaluated on the wrapper.
        details: The expression for the score details, evaluated on the wrapper.
        absent: The score details of a document that this pipeline does not return.
    """

    stages: list[Document]
    score: Document
    details: Document
    absent: Document


def _expand(
    inputs: list[InputPipeline], score: Any, details: Document | None, context: StageContext
) -> list[Stage]:
    """Build the expansion. `score` is an expression over `scores`, an array with one per input."""
    stages: list[Document] = [{"$match": {"_id": {"$in": []}}}]
    group: Document = {"_id": "$doc._id", "doc": {"$first": "$doc"}}
    scores, input_details = [], []
    for number, source in enumerate(inputs):
        name = f"part{number}"
        wrapper = {
            "doc": "$doc",
            name: {"score": source.score, "details": details and source.details},
        }
        pipeline = [*source.stages, {"$replaceWith": wrapper}]
        stages.append({"$unionWith": {"coll": context.collection, "pipeline": pipeline}})
        group[name] = {"$max": f"${name}"}
        scores.append({"$ifNull": [f"${name}.score", 0]})
        input_details.append({"$ifNull": [f"${name}.details", source.absent]})
    return compile_and_unwrap(
        [
            *stages,
            {"$group": group},
            {"$set": {"scores": scores}},
            {
                "$set": {
                    "score": score,
                    "details": details and {**details, "details": input_details},
                }
            },
            {"$sort": {"score": -1, "_id": 1}},
        ],
        context,
    )


def _details(search: list[Document]) -> Document | None:
    """Return the expression for the score details of an input pipeline, if it produces any."""
    return {"$meta": "scoreDetails"} if has_score_details(search) else None


def _rank_order(search: list[Document]) -> Any:
    """Return the sort order under which documents of an input pipeline share a rank."""
    sorts = [stage["$sort"] for stage in search if "$sort" in stage]
    if sorts:
        return sorts[-1]
    return {"key": {"$meta": "geoNearDistance" if "$geoNear" in search[0] else "score"}}


def _rank_input(name: str, search: list[Document], weight: float) -> InputPipeline:
    stages = [*search, {RankStage.name: _rank_order(search)}]
    details: Document = {"inputPipelineName": name, "rank": "$rank", "weight": weight}
    if _begins_with_scores(search):
        details["value"] = {"$meta": "score"}
    inner = {"$getField": {"field": "details", "input": _details(search) or {}}}
    return InputPipeline(
        stages,
        {"$multiply": [{"$divide": [1, {"$add": ["$rank", _RANK_CONSTANT]}]}, weight]},
        {**details, "details": {"$ifNull": [inner, []]}},
        {"inputPipelineName": name, "rank": "NA"},
    )


def _parse_rank_fusion(spec: Any, context: StageContext) -> list[Stage]:
    spec = _read(_RANKS, spec, context)
    searches = read_object(
        "$rankFusion.input", spec["input"], {"pipelines": ("object",)}, ("pipelines",)
    )["pipelines"]
    combination = read_object(
        "$rankFusion.combination",
        spec.get("combination", {"weights": {}}),
        {"weights": ("object",)},
        ("weights",),
    )
    weights = _weights(_RANKS, searches, combination["weights"])
    inputs = [_rank_input(name, searches[name], weight) for name, weight in weights.items()]
    details = {"description": f"the sum of weight / ({_RANK_CONSTANT} + rank) of each pipeline"}
    return _expand(
        inputs, {"$sum": "$scores"}, details if spec.get("scoreDetails") else None, context
    )


def _score_input(
    name: str, search: list[Document], weight: float, normalize: Document
) -> InputPipeline:
    wrapper = {"doc": "$$ROOT", "raw": {"$meta": "score"}, "details": _details(search) or []}
    score = {"$multiply": ["$score", weight]}
    absent = {"inputPipelineName": name, "inputPipelineRawScore": 0, "weight": weight, "value": 0}
    details = {**absent, "inputPipelineRawScore": "$raw", "value": score, "details": "$details"}
    return InputPipeline([*search, {"$replaceWith": wrapper}, normalize], score, details, absent)


def _combination(spec: Document, names: list[str]) -> tuple[Any, Document]:
    """Return the expression for the combined score and its description for the score details."""
    method = spec.get("method", "avg")
    description = {"method": parse_enum(_METHODS, method, "$scoreFusion.combination.method")}
    if (method == "expression") != ("expression" in spec):
        raise MongoError(
            10017300,
            "combination.expression must be specified if and only if combination.method is "
            '"expression"',
        )
    if method == "avg":
        return {"$avg": "$scores"}, description
    if "weights" in spec:
        raise MongoError(
            10017301, "both combination.expression and combination.weights cannot be specified"
        )
    scores = {name: {"$arrayElemAt": ["$scores", at]} for at, name in enumerate(names)}
    description["expression"] = text_of({"string": spec["expression"]})
    return {"$let": {"vars": scores, "in": spec["expression"]}}, description


def _parse_score_fusion(spec: Any, context: StageContext) -> list[Stage]:
    spec = _read(_SCORES, spec, context)
    given = read_object(
        "$scoreFusion.input",
        spec["input"],
        {"normalization": ("string",), "pipelines": ("object",)},
        ("pipelines", "normalization"),
    )
    combination = read_object(
        "$scoreFusion.combination",
        spec.get("combination", {}),
        {"expression": (), "method": ("string",), "weights": ("object",)},
    )
    searches, normalization = given["pipelines"], given["normalization"]
    normalize = parse_enum(NORMALIZATIONS, normalization, "$scoreFusion.input.normalization")
    weights = _weights(_SCORES, searches, combination.get("weights", {}))
    inputs = [
        _score_input(name, searches[name], weight, normalize) for name, weight in weights.items()
    ]
    score, description = _combination(combination, list(weights))
    details = {
        "description": "the scores of the pipelines, combined",
        "normalization": normalization,
        "combination": description,
    }
    return _expand(inputs, score, details if spec.get("scoreDetails") else None, context)


PARSERS: Final = {
    RankStage.name: lambda spec, context: [RankStage(compile_sort(spec, context.expressions))],
    "$rankFusion": _parse_rank_fusion,
    "$scoreFusion": _parse_score_fusion,
}
