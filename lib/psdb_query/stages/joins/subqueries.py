"""Planned subqueries: the sub-pipeline of `$lookup` runs as a query for each local document.

A batched index lookup costs least if each local document has few matches, but it reads all of them
in full. A subquery is planned like any other pipeline, so its limit, sort, count and needed fields
reach the index. The number of index entries for a sample of the join values decides between them.
"""

from __future__ import annotations

from typing import Any, Final

from bson.regex import Regex
from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.scheduling.pausing import paced
from psdb_query.bounds.wildcard import covers
from psdb_query.collation import spec as collations
from psdb_query.context import COLLATABLE_TYPES, Collation
from psdb_query.dependencies import INDEPENDENT
from psdb_query.filters.operands import is_regex
from psdb_query.stages.joins.foreign_source import ForeignSource
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.streaming.match import make_match
from psdb_query.stages.table import STAGES

MATCHES_MIN: Final = 24
"""Planning a subquery costs about as much as reading this many documents."""
_SAMPLED_DOCUMENTS: Final = 8
_SAMPLED_VALUES: Final = 16
KEEPING_ORDER: Final = frozenset(
    ("$addFields", "$lookup", "$match", "$project", "$set", "$unset", "$unwind")
)
"""The stages whose output shows the order of the index that selected their input."""


def may_serve(index: Document, path: str, values: list[Any], collation: Collation | None) -> bool:
    """Return whether an index with a specification can bound a path to some values, or a range."""
    first, kind = next(iter(index["key"].items()))
    is_wildcard = first.endswith("$**") and path != "_id" and covers(index, first, path)
    if not (first == path or is_wildcard) or (type(kind) is str and kind != "hashed"):
        return False
    if index.get("hidden") or "partialFilterExpression" in index:
        return False
    unindexed: set[type] = {list, Regex} if kind == "hashed" else set()
    if is_wildcard or index.get("sparse"):
        unindexed |= {dict, list, type(None)}
    if (collations.Collation.parse(own) if (own := index.get("collation")) else None) != collation:
        unindexed |= COLLATABLE_TYPES
    return not unindexed or (bool(values) and unindexed.isdisjoint(map(type, values)))


async def has_many_matches(
    foreign: ForeignSource, pipeline: Pipeline, path: str, values: list[list[Any]]
) -> bool:
    """Return whether subqueries are cheaper for the local documents with these join values."""
    if pipeline.source_stage is not None or any(
        STAGES[s.name].needs_index for s in pipeline.stages
    ):
        return False
    collation = pipeline.context.expressions.collation
    sample = [each[:_SAMPLED_VALUES] for each in values[:: len(values) // _SAMPLED_DOCUMENTS + 1]]
    if foreign.query_cost > 1:  # a router counts by a query, and so each value once
        sample = [*{order.key(each, collation): each for each in sample}.values()]
    wanted = [value for each in sample for value in each]
    entries = await foreign.index_entries(path, wanted, collation)
    if entries is None or entries < MATCHES_MIN * foreign.query_cost * len(sample):
        return False
    if not pipeline.context.expressions.uses("plannedSubqueries"):
        return False
    # With another collation, the index may serve the sample but not the strings among the rest.
    one_of_each_type = {type(value): value for each in paced(values) for value in paced(each)}
    if one_of_each_type.keys() <= set(map(type, wanted)):
        return True
    return await foreign.index_entries(path, [*one_of_each_type.values()], collation) is not None


def equals_any(path: str, values: list[Any]) -> Document:
    """Return a filter for join values, of which `$in` would take some for patterns or operators."""
    if SCALAR_TYPES.issuperset(map(type, values)) or not any(map(_is_syntax, paced(values))):
        return {path: {"$in": values}}
    return {"$or": [{path: {"$eq": value}} for value in paced(values)]}


def _is_syntax(value: Any) -> bool:
    return is_regex(value) or (type(value) is dict and next(iter(value), "").startswith("$"))


def restricted(pipeline: Pipeline, path: str, values: list[Any]) -> Pipeline:
    """Return a pipeline that reads only the documents with one of the values at a path."""
    condition = {path: {"$eq": values[0]}} if len(values) == 1 else equals_any(path, values)
    leading, spec = pipeline.match, condition
    if leading is not None:
        own = leading.spec
        spec = condition | own if condition.keys().isdisjoint(own) else {"$and": [condition, own]}
    match = make_match(spec, pipeline.context)
    return replace(
        pipeline,
        stages=(match, *pipeline.stages[leading is not None :]),
        spec=({"$match": condition}, *pipeline.spec),
        stage_dependencies=(INDEPENDENT, *pipeline.stage_dependencies),
        paths=None if pipeline.paths is None else pipeline.paths | match.reads,
        derived=pipeline.derived.setdefault("restricted", {}),
    )
