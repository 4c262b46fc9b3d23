"""The `$geoNear` stage, which returns documents in order of distance from a point."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from psdb_base.documents import order, paths
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.mongodb_versions import Version
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, compile_expression, split_path, truthy
from psdb_query.geo.match import nearest_in_document
from psdb_query.geo.parse import parse_near
from psdb_query.geo.regions import NearPoint
from psdb_query.numeric import is_number, to_double
from psdb_query.stages.meta import MetaBatch
from psdb_query.stages.model import (
    EVERYTHING,
    ModifiedPaths,
    Run,
    Stage,
    StageContext,
    modified_by_setting,
)
from psdb_query.stages.ports import Batch
from psdb_query.stages.spilling import ExternalSort
from psdb_query.stages.streaming.match import MatchStage, match_stage
from psdb_query.stages.streaming.projection import PARSERS as PROJECTIONS
from psdb_query.stages.streaming.unwind import set_at

_LOCATION: Final = "__psdbLocation"
_DISTANCE: Final = "__psdbDistance"
_OPTIONS: Final = (
    "distanceField", "distanceMultiplier", "includeLocs", "key", "maxDistance", "minDistance",
    "near", "query", "spherical", "uniqueDocs",
)  # fmt: skip
_REMOVED_OPTIONS: Final = {
    "collation": (
        40227,
        (
            "$geoNear does not accept the 'collation' parameter. Instead, specify a collation for "
            "the entire aggregation command."
        ),
    ),
    "limit": (
        50858,
        "$geoNear no longer supports the 'limit' parameter. Use a $limit stage instead.",
    ),
    "num": (50857, "$geoNear no longer supports the 'num' parameter. Use a $limit stage instead."),
    "start": (50856, "$geoNear no longer supports the 'start' argument."),
}
_LIMITS: Final = {"maxDistance": 7555702, "minDistance": 7555701}
"""The distance limits, each with the error code for a value that is not constant."""
_FIELD_NAME_OPTIONS: Final = {
    "distanceField": (16606, "$geoNear requires a 'distanceField' option as a String"),
    "includeLocs": (16607, "$geoNear requires that 'includeLocs' option is a String"),
}


class GeoNearStage(Stage):
    """Sorts the documents that have a geometry by distance and adds the distance to each.

    Attributes:
        match: The `query` filter, or None.
        key: The geometry field, or None to use the only field with a geospatial index.
    """

    name = "$geoNear"
    reads = EVERYTHING

    def __init__(self, spec: Document, near: Expr, context: StageContext) -> None:
        self.spec = spec
        self.context = context
        self.near = near
        self.limits = {
            name: compile_expression(spec[name], context.expressions)
            for name in _LIMITS
            if name in spec
        }
        self.key: str | None = spec.get("key")
        self.distance_parts = split_path(spec["distanceField"])
        locations = spec.get("includeLocs")
        self.location_parts = None if locations is None else split_path(locations)
        self.multiplier = to_double(spec.get("distanceMultiplier", 1))
        query = spec.get("query", {})
        self.match: MatchStage | None = match_stage(query, context, text=False) if query else None

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        if run.nearest_first is not None:
            async for batch in self._add_distances(
                source, run, _DistanceRecorder(*run.nearest_first)
            ):
                yield batch
            return
        database, collection = self.context.database, self.context.collection or ""
        key = run.ports.geo_key(database, collection, self.key)
        measure = _DistanceRecorder(key, self.point(run.env))
        found = ExternalSort("$geoNear", run)
        try:
            async for batch in source:
                await run.ports.yield_point(len(batch))
                near = batch if self.match is None else self.match.transform(batch, run.env)
                keyed = [(order.key(record["distance"]), record) for record in measure(near)]
                await found.add(keyed, run.size_of(near))
            async for records in found.sorted():
                yield self.results(record for _, record in records)
        finally:
            await found.close()

    async def _add_distances(
        self, source: AsyncIterator[Batch], run: Run, measure: _DistanceRecorder
    ) -> AsyncIterator[Batch]:
        """Add distances to documents that the source has already filtered and sorted."""
        async for batch in source:
            await run.ports.yield_point(len(batch))
            if records := measure(batch):
                yield self.results(records)

    def point(self, env: Env) -> NearPoint:
        """Evaluate the query point and the distance limits, which may refer to variables."""
        near = self.near.evaluate({}, env)
        if type(near) not in (dict, list):
            raise MongoError(
                5860401,
                "$geoNear requires the 'near' argument to be an array or object, but found type "
                f"{type_name(near)}",
            )
        limits = {f"${name}": self._limit(name, env) for name in self.limits}
        spherical = truthy(self.spec.get("spherical", False))
        return parse_near({"$nearSphere" if spherical else "$near": near, **limits})

    def _limit(self, name: str, env: Env) -> float:
        expr, code = self.limits[name], _LIMITS[name]
        if expr.paths:
            raise MongoError(code, f"$geoNear requires ${name} to evaluate to a constant number")
        value = expr.evaluate({}, env)
        if not is_number(value):
            raise MongoError(
                Code.TYPE_MISMATCH, f"$geoNear requires ${name} to evaluate to a number"
            )
        number = to_double(value)
        if not number >= 0:
            raise MongoError(Code.BAD_VALUE, f"{name} must be nonnegative")
        return number

    def results(self, records: Iterable[Document]) -> MetaBatch:
        """Return the output for records that each have a `doc`, `distance` and `location`."""
        result = MetaBatch()
        for record in records:
            distance = record["distance"]
            scaled = distance * self.multiplier
            doc = set_at(record["doc"], self.distance_parts, scaled)
            if self.location_parts is not None:
                doc = set_at(doc, self.location_parts, record["location"])
            result.append(doc)
            result.meta.append(
                {
                    "geoNearDistance": distance,
                    "geoNearPoint": record["location"],
                    "sortKey": [scaled],
                }
            )
        return result

    def split_for_shards(self, metadata: frozenset[str]) -> tuple[GeoNearStage, list[Stage]]:
        """Return the shards' stage, by whose distance field the router merges, and what follows.

        The client's field cannot serve if a multiplier of zero or the location erases the order,
        or if the pipeline reads `metadata` of this stage, which shards do not send.
        """
        locations = {self.spec["includeLocs"]} if self.location_parts else set()
        is_erased = not self.multiplier or paths.overlaps(self.spec["distanceField"], locations)
        if not is_erased and metadata.isdisjoint(("geoNearDistance", "geoNearPoint", "sortKey")):
            return self, []
        fields = {"distanceField": _DISTANCE, "includeLocs": _LOCATION, "distanceMultiplier": 1}
        return GeoNearStage(self.spec | fields, self.near, self.context), [_MergeStage(self)]

    def modified(self) -> ModifiedPaths:
        return modified_by_setting(self.spec["distanceField"], self.spec.get("includeLocs"))

    def serialize(self) -> Document:
        return {"$geoNear": self.spec}


class _DistanceRecorder:
    """Builds a record with the nearest geometry of each document that has one in range."""

    def __init__(self, key: str, near: NearPoint) -> None:
        self._nearest = nearest_in_document(key, near)

    def __call__(self, documents: Iterable[Document]) -> list[Document]:
        return [
            {"distance": found[0], "doc": doc, "location": found[1]}
            for doc in documents
            if (found := self._nearest(doc)) is not None
        ]


class _MergeStage(Stage):
    """Replaces the temporary fields that shards send with the fields and metadata of `$geoNear`."""

    name = "$geoNear"
    reads = EVERYTHING

    def __init__(self, whole: GeoNearStage) -> None:
        self._whole = whole

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        async for batch in source:
            await run.ports.yield_point(len(batch))
            yield self._whole.results(
                {"distance": doc.pop(_DISTANCE), "location": doc.pop(_LOCATION), "doc": doc}
                for doc in batch
            )

    def serialize(self) -> Document:
        return {
            "$setMetadata": {"geoNearDistance": f"${_DISTANCE}", "geoNearPoint": f"${_LOCATION}"}
        }


def _parse_geo_near(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) not in (dict, list):
        raise MongoError(10065, "invalid parameter: expected an object ($geoNear)")
    if type(spec) is list or "near" not in spec:
        raise MongoError(5860400, "$geoNear requires a 'near' argument")
    near = compile_expression(spec["near"], context.expressions)
    if near.paths:
        raise MongoError(5860402, "$geoNear requires a constant near argument")
    for name, value in spec.items():
        _check_option(name, value)
    if "distanceField" not in spec:
        code = 16606 if context.expressions.syntax < Version.V8_0 else 25278
        context.expressions.require(Version.V8_3, "$geoNear without distanceField", code)
        # The router needs a distance field to merge the shards' results.
        stage = GeoNearStage({**spec, "distanceField": _DISTANCE}, near, context)
        return [stage, *PROJECTIONS["$unset"](_DISTANCE, context)]
    return [GeoNearStage(spec, near, context)]


def _check_option(name: str, value: Any) -> None:
    if name in _REMOVED_OPTIONS:
        code, message = _REMOVED_OPTIONS[name]
        raise MongoError(code, message)
    if name not in _OPTIONS:
        raise MongoError(Code.BAD_VALUE, f"Unknown argument to $geoNear: {name}")
    if name in _LIMITS:
        if is_number(value) and not to_double(value) >= 0:
            raise MongoError(Code.BAD_VALUE, f"{name} must be nonnegative")
    elif name == "distanceMultiplier":
        if not is_number(value):
            raise MongoError(Code.TYPE_MISMATCH, "distanceMultiplier must be a number")
        if not to_double(value) >= 0:
            raise MongoError(Code.BAD_VALUE, "distanceMultiplier must be nonnegative")
    elif name == "query":
        if type(value) is not dict:
            raise MongoError(Code.TYPE_MISMATCH, "query must be an object")
    elif name == "key":
        _check_key(value)
    elif name in _FIELD_NAME_OPTIONS and type(value) is not str:
        code, message = _FIELD_NAME_OPTIONS[name]
        raise MongoError(code, message)


def _check_key(value: Any) -> None:
    if type(value) is not str:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"$geoNear parameter 'key' must be of type string but found type: {type_name(value)}",
        )
    if not value:
        raise MongoError(Code.BAD_VALUE, "$geoNear parameter 'key' cannot be the empty string")
    if len(split_path(value)) >= NESTING_STORED_MAX:  # deeper than any stored document
        raise MongoError(5729100, "FieldPath is too long")


PARSERS: Final = {"$geoNear": _parse_geo_near}
