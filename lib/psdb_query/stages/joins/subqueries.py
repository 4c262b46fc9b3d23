"""Planned subqueries: the sub-pipeline of `$lookup` runs as a query for each local document.

A batched index lookup costs least if each local document has few matches, but it reads all of them
in full. A subquery is planned like any other pipeline, so its limit, sort, count and needed fields
reach the index. The number of index entries for a sample of the join values decides between them.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced
from psdb_query.filters.operands import is_regex
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import ForeignSource
from psdb_query.stages.streaming.match import make_match

MATCHES_MIN: Final = 24
"""Planning a subquery costs about as much as reading this many documents."""
_SAMPLED_DOCUMENTS: Final = 8
_SAMPLED_VALUES: Final = 16


async def has_many_matches(
    foreign: ForeignSource, pipeline: Pipeline, path: str, values: list[list[Any]]
) -> bool:
    """Return whether subqueries are cheaper for the local documents with these join values."""
    if pipeline.source_stage is not None or any(s.name == "$geoNear" for s in pipeline.stages):
        return False
    sample = values[:: len(values) // _SAMPLED_DOCUMENTS + 1]
    wanted = [value for each in sample for value in islice(each, _SAMPLED_VALUES)]
    collation = pipeline.context.expressions.collation
    entries = await foreign.index_entries(path, wanted, collation)
    if entries is None or entries < MATCHES_MIN * foreign.query_cost * len(sample):
        return False
    # With another collation, the index may serve the sample but not the strings among the rest.
    one_of_each_type = {type(value): value for each in paced(values) for value in paced(each)}
    if one_of_each_type.keys() <= set(map(type, wanted)):
        return True
    return await foreign.index_entries(path, [*one_of_each_type.values()], collation) is not None


def restricted(pipeline: Pipeline, path: str, values: list[Any]) -> Pipeline:
    """Return a pipeline that reads only the documents with one of the values at a path."""
    condition: Document
    if any(map(is_regex, paced(values))):  # `$in` would take it for a pattern
        condition = {"$or": [{path: {"$eq": value}} for value in paced(values)]}
    else:
        condition = {path: {"$eq": values[0]} if len(values) == 1 else {"$in": values}}
    leading, spec = pipeline.leading(), condition
    if leading.match is not None:
        own = leading.match.spec
        spec = condition | own if condition.keys().isdisjoint(own) else {"$and": [condition, own]}
    match = make_match(spec, pipeline.context)
    return replace(
        pipeline,
        stages=(match, *pipeline.stages[leading.after_match :]),
        spec=({"$match": condition}, *pipeline.spec),
        paths=None if pipeline.paths is None else pipeline.paths | match.reads,
        derived=pipeline.derived.setdefault("restricted", {}),
    )
