"""The namespaces that a pipeline reads and writes, determined without compiling it.

Authorization and routing need them before the collection, its collation or a view is known. The
namespace of each stage comes from the same function in `foreign` that the stage's parser calls.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from psdb_base.documents.values import MISSING
from psdb_base.errors import Code, MongoError
from psdb_query.stages import foreign
from psdb_query.stages.table import find_stage, stage_name


class StageUse(NamedTuple):
    """One use of a namespace. `collection` is empty for a pipeline over a whole database.

    Attributes:
        stage: The source stage or output stage that uses it; None if its documents are read.
        is_foreign: A stage names it, as opposed to the command.

    """

    db: str
    collection: str
    stage: str | None
    spec: Any
    is_foreign: bool


def stage_uses(
    pipeline: Any, db: str, collection: str, *, is_foreign: bool = False
) -> Iterator[StageUse]:
    """Yield every use of a namespace by a pipeline and its sub-pipelines.

    Raises MongoError for an unknown stage, and for one whose namespace cannot be determined.
    """
    stages = _stages(pipeline)
    if not stages or not find_stage(stages[0][0]).source:
        yield StageUse(db, collection, None, None, is_foreign)
    yield from _uses_of_stages(stages, db, collection, is_foreign=is_foreign)


def foreign_names(pipeline: Any, db: str) -> list[tuple[str, str]]:
    """Return the collections that the stages name, up to the first malformed stage."""
    found = []
    with suppress(MongoError):  # The compiler reports it.
        for use in stage_uses(pipeline, db, ""):
            if use.is_foreign and use.collection:
                found.append((use.db, use.collection))  # noqa: PERF401 -- keeps a partial result
    return found


def has_valid_namespaces(stage: Any, db: str) -> bool:
    """Return whether a stage is known, and names its collections and sub-pipelines correctly."""
    try:
        list(stage_uses([stage], db, ""))
    except MongoError:
        return False
    return True


def _stages(pipeline: Any) -> list[tuple[str, Any]]:
    if type(pipeline) is not list or any(type(stage) is not dict for stage in pipeline):
        raise MongoError(Code.TYPE_MISMATCH, "A pipeline must be an array of objects")
    return [(name := stage_name(stage), stage[name]) for stage in pipeline]


def _uses_of_stages(
    stages: list[tuple[str, Any]], db: str, collection: str, *, is_foreign: bool
) -> Iterator[StageUse]:
    for name, spec in stages:
        row = find_stage(name)
        if row.source:
            yield StageUse(db, collection, name, spec, is_foreign)
        elif row.writes:
            yield StageUse(*foreign.output_namespace(name, spec, db), name, spec, is_foreign=True)
        elif name in _JOINS:
            other_db, other, pipeline = _JOINS[name](spec, db)
            yield from stage_uses(pipeline, other_db, other, is_foreign=True)
        elif row.pipelines:
            for branch in _branches(name, spec):
                yield from _uses_of_stages(_stages(branch), db, collection, is_foreign=is_foreign)


def _branches(name: str, spec: Any) -> list[Any]:
    """Return the pipelines of a stage that runs several over the same input."""
    for field in find_stage(name).pipelines[:-1]:
        spec = spec.get(field) if type(spec) is dict else None
    if type(spec) is not dict:
        raise foreign.parse_error(f"the pipelines of {name} must be specified in an object")
    return list(spec.values())


def _graph_lookup(spec: Any, db: str) -> tuple[str, str, list[Any]]:
    source = spec.get("from", MISSING) if type(spec) is dict else MISSING
    return (*foreign.parse_from(source, db, "$graphLookup"), [])


_JOINS = {
    "$graphLookup": _graph_lookup,
    "$lookup": foreign.lookup_source,
    "$unionWith": foreign.union_source,
}
