"""Hybrid search: `$rankFusion` and `$scoreFusion` combine several rankings of one collection.

Both expand to other stages. Each input pipeline becomes a `$unionWith` that outputs `{doc,
part<n>}`. A `$group` on `_id` collects each document's partial scores, which are then combined into
its final score.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query import numeric
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.core import check_field_name
from psdb_query.stages.model import Stage, StageContext
from psdb_query.stages.score import NORMALIZATIONS, chosen, unwrapped
from psdb_query.stages.specs import read_object

_RANK_CONSTANT: Final = 60
_SELECTING: Final = frozenset({"$geoNear", "$limit", "$match", "$sample", "$skip", "$sort"})
_FIELDS: Final = {"combination": ("object",), "input": ("object",), "scoreDetails": ("bool",)}
_METHODS: Final = {"avg": "average", "expression": "custom expression"}
_OWN_DETAILS: Final = {"$ifNull": [{"$meta": "scoreDetails"}, []]}


class Kind(Struct, frozen=True):
    """The properties that distinguish the two fusion stages.

    Attributes:
        ranking_stages: Each input pipeline must contain one of these stages.
        empty_code: The error code for an empty input pipeline.
        nested_code: The error code for a nested fusion stage.
        modifying_code: The error code for a stage that modifies documents.
        unranked_code: The error code for an input pipeline without a ranking stage.
    """

    name: str
    needs: frozenset[str]
    empty: int
    nested: int
    changing: int
    unordered: int


_RANKS: Final = Kind(
    "$rankFusion", frozenset({"$geoNear", "$sort"}), 9834300, 10473002, 9191103, 9191100
)
_SCORES: Final = Kind("$scoreFusion", frozenset({"$score"}), 9402503, 10473003, 9402502, 9402500)


def _read(kind: Kind, spec: Any, context: StageContext) -> Document:
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"{kind.name} must take a nested object but found: {kind.name}: {text_of(spec)}",
        )
    if not context.collection:
        raise MongoError(Code.INVALID_NAMESPACE, f"{kind.name} requires a collection")
    return read_object(kind.name, spec, _FIELDS, ("input",))


def _check_search(kind: Kind, search: Any) -> None:
    if type(search) is not list or not all(type(stage) is dict for stage in search):
        raise MongoError(Code.TYPE_MISMATCH, "A pipeline must be an array of objects")
    if not search:
        raise MongoError(kind.empty, f"{kind.name} input pipeline cannot be empty.")
    stages = [pair for stage in search for pair in stage.items()]
    for name, spec in stages:
        if name in PARSERS:
            raise MongoError(kind.nested, f"{kind.name} input pipeline has a nested {name}.")
        if name == "$score" and kind is _RANKS:
            raise MongoError(10614800, f"{kind.name} input pipelines must not contain {name}.")
        options = set(spec) if name == "$geoNear" and type(spec) is dict else set()
        if name not in _SELECTING | kind.needs or options & {"distanceField", "includeLocs"}:
            raise MongoError(
                kind.changing,
                f"{name} is not a selection stage because it modifies or transforms the input "
                "documents. Only stages that retrieve, limit, or order documents are allowed.",
            )
    if kind.needs.isdisjoint(name for name, _ in stages):
        needed = " or ".join(sorted(kind.needs))
        raise MongoError(kind.unordered, f"All subpipelines to {kind.name} must have {needed}.")


def _weights(kind: Kind, searches: Document, given: Document) -> dict[str, float]:
    """Validate the input pipelines and return their weights, sorted by name."""
    if not searches:
        raise MongoError(
            Code.BAD_VALUE, "A hybrid scoring stage should be run with at least one pipeline."
        )
    for name, search in searches.items():
        check_field_name(name)
        _check_search(kind, search)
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


class Part(Struct, frozen=True):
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


def _fused(
    parts: list[Part], score: Any, details: Document | None, context: StageContext
) -> list[Stage]:
    """Build the expansion. `score` is an expression over `scores`, an array with one per input."""
    stages: list[Document] = [{"$match": {"_id": {"$in": []}}}]
    group: Document = {"_id": "$doc._id", "doc": {"$first": "$doc"}}
    scores, told = [], []
    for number, part in enumerate(parts):
        name = f"part{number}"
        wrapper = {"doc": "$doc", name: {"score": part.score, "details": details and part.details}}
        pipeline = [*part.stages, {"$replaceWith": wrapper}]
        stages.append({"$unionWith": {"coll": context.collection, "pipeline": pipeline}})
        group[name] = {"$max": f"${name}"}
        scores.append({"$ifNull": [f"${name}.score", 0]})
        told.append({"$ifNull": [f"${name}.details", part.absent]})
    return unwrapped(
        [
            *stages,
            {"$group": group},
            {"$set": {"scores": scores}},
            {"$set": {"score": score, "details": details and {**details, "details": told}}},
            {"$sort": {"score": -1, "_id": 1}},
        ],
        context,
    )


def _ranked(name: str, search: list[Document], weight: float) -> Part:
    # Sorts are stable, so sorting by a constant preserves the order of the documents.
    number = {"sortBy": {"same": 1}, "output": {"rank": {"$documentNumber": {}}}}
    return Part(
        [*search, {"$replaceWith": {"doc": "$$ROOT", "same": 0}}, {"$setWindowFields": number}],
        {"$multiply": [{"$divide": [1, {"$add": ["$rank", _RANK_CONSTANT]}]}, weight]},
        {"inputPipelineName": name, "rank": "$rank", "weight": weight, "details": []},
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
    parts = [_ranked(name, searches[name], weight) for name, weight in weights.items()]
    details = {"description": f"the sum of weight / ({_RANK_CONSTANT} + rank) of each pipeline"}
    return _fused(
        parts, {"$sum": "$scores"}, details if spec.get("scoreDetails") else None, context
    )


def _scored(name: str, search: list[Document], weight: float, normalize: Document) -> Part:
    wrapper = {"doc": "$$ROOT", "raw": {"$meta": "score"}, "details": _OWN_DETAILS}
    score = {"$multiply": ["$score", weight]}
    absent = {"inputPipelineName": name, "inputPipelineRawScore": 0, "weight": weight, "value": 0}
    details = {**absent, "inputPipelineRawScore": "$raw", "value": score, "details": "$details"}
    return Part([*search, {"$replaceWith": wrapper}, normalize], score, details, absent)


def _combination(spec: Document, names: list[str]) -> tuple[Any, Document]:
    """Return the expression for the combined score and its description for the score details."""
    method = spec.get("method", "avg")
    told = {"method": chosen(_METHODS, method, "$scoreFusion.combination.method")}
    if (method == "expression") != ("expression" in spec):
        raise MongoError(
            10017300,
            "combination.expression must be specified if and only if combination.method is "
            '"expression"',
        )
    if method == "avg":
        return {"$avg": "$scores"}, told
    if "weights" in spec:
        raise MongoError(
            10017301, "both combination.expression and combination.weights cannot be specified"
        )
    scores = {name: {"$arrayElemAt": ["$scores", at]} for at, name in enumerate(names)}
    told["expression"] = text_of({"string": spec["expression"]})
    return {"$let": {"vars": scores, "in": spec["expression"]}}, told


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
    normalize = chosen(NORMALIZATIONS, normalization, "$scoreFusion.input.normalization")
    weights = _weights(_SCORES, searches, combination.get("weights", {}))
    parts = [_scored(name, searches[name], weight, normalize) for name, weight in weights.items()]
    score, told = _combination(combination, list(weights))
    details = {
        "description": "the scores of the pipelines, combined",
        "normalization": normalization,
        "combination": told,
    }
    return _fused(parts, score, details if spec.get("scoreDetails") else None, context)


PARSERS: Final = {"$rankFusion": _parse_rank_fusion, "$scoreFusion": _parse_score_fusion}
