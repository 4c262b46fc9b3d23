"""Optimizations of a pipeline's source: projection pushdown and distinct scans for `$group`."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import DEFAULT_CONTEXT, Env
from psdb_query.filters import Filter
from psdb_query.projection import Projection, compile_projection
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.pipeline import Pipeline, needed_paths
from psdb_shardsvr.planning import Plan, Query, plan_query
from psdb_shardsvr.planning.nodes import DistinctScan, Node
from psdb_store.indexes.index import Index
from psdb_store.records.states import State

_CACHED_CHARACTERS_MAX: Final = 512


@pausable
def shown_fields(pipeline: Pipeline, at: int) -> Projection | None:
    """Return a projection of the fields that the stages from `at` on read, or None for all.

    The planner uses it to recognize covered queries.
    """
    needed = needed_paths(pipeline.stages[at:])
    if not needed:
        return None
    is_short = sum(map(len, needed)) <= _CACHED_CHARACTERS_MAX
    return _cached_inclusion(needed) if is_short else _inclusion(needed)


@pausable
def _inclusion(needed: frozenset[str]) -> Projection | None:
    paths = [path for path in paced(paced_sorted(needed)) if not _is_within(path, needed)]
    if any(
        part.isdigit() or part.startswith("$") for path in paced(paths) for part in path.split(".")
    ):
        return None
    spec: dict[str, Any] = dict.fromkeys(paced(paths), 1)
    if not any(path.partition(".")[0] == "_id" for path in paced(paths)):
        spec["_id"] = 0  # with a subfield of `_id` included, this would be a path collision
    return compile_projection(spec, DEFAULT_CONTEXT)


_cached_inclusion: Final = lru_cache(maxsize=256)(_inclusion)


def _is_within(path: str, paths: frozenset[str]) -> bool:
    """Return whether one of `paths` is a proper prefix of `path`."""
    parts = path.split(".")
    return any(".".join(parts[:count]) in paths for count in range(1, len(parts)))


def group_keys(
    state: State, pipeline: Pipeline, chosen: Filter, env: Env, hint: Any, shown: Projection | None
) -> Plan | None:
    """Plan a distinct scan for a `$group` without accumulators, if an index allows it.

    A multikey index is unsuitable, because an array is one group key but many index keys. So are
    sparse and partial indexes, which omit documents. The planner may still choose another plan.
    """
    path = group_path(state, pipeline)
    if path is None or chosen.is_scripted:
        return None
    plan = plan_query(Query(state, chosen, env, hint=hint, distinct=path, projection=shown))
    scan = _distinct_scan(plan.winner)
    return plan if scan is None or _holds_all(scan.index, path) else None


def group_path(state: State, pipeline: Pipeline) -> str | None:
    """Return the key of a leading `$group` without accumulators, if an index has all its values."""
    stage = next((stage for stage in pipeline.stages if stage.name != "$match"), None)
    if not isinstance(stage, GroupStage) or stage.accumulators or stage.merging:
        return None
    path = stage.key.path
    if path is None or "." in path or pipeline.context.expressions.collation is not None:
        return None
    return path if any(_holds_all(index, path) for index in state.indexes.values()) else None


def _holds_all(index: Index, path: str) -> bool:
    return (
        path in index.key_pattern
        and not index.multikey
        and not index.sparse
        and index.partial is None
    )


def _distinct_scan(node: Node) -> DistinctScan | None:
    if isinstance(node, DistinctScan):
        return node
    for child in node.children:
        found = _distinct_scan(child)
        if found is not None:
            return found
    return None
