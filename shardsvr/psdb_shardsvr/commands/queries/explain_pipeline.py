"""How `explain` shows the stages after a query plan. As in MongoDB, some become part of it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Final, cast

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_query.stages.grouping.group import GroupStage
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.model import Run, Stage
from psdb_query.stages.sort import SortStage
from psdb_query.stages.statistics import Work
from psdb_query.stages.streaming.projection import ProjectionStage
from psdb_query.stages.streaming.slicing import LimitStage, SkipStage
from psdb_shardsvr.pipelines.ports import Ports
from psdb_shardsvr.planning.access_paths.index_only import is_simple

_NOT_IN_PLANS: Final = frozenset({"$accumulator", "$median", "$percentile"})
_SLOT_BASED_NAMES: Final = {
    "COLLSCAN": "scan",
    "FETCH": "seek",
    "GROUP": "group",
    "IXSCAN": "ixseek",
}
"""The names under which clients look for examined counts in the statistics of version 2."""


def plan_stage(stage: Stage) -> Document | None:
    """Return a stage as a node of a query plan, if `find` has an equivalent."""
    match stage:
        case SortStage(sorter=sorter, limit=limit):
            amount = {} if limit is None else {"limitAmount": limit}
            return {"stage": "SORT", "sortPattern": sorter.spec, **amount, "type": "simple"}
        case SkipStage():
            return {"stage": "SKIP", "skipAmount": stage.count}
        case LimitStage():
            return {"stage": "LIMIT", "limitAmount": stage.count}
        case ProjectionStage(projection=kept) if stage.reads_exhaustive and not kept.added:
            kind = "PROJECTION_SIMPLE" if is_simple(kept) else "PROJECTION_DEFAULT"
            return {"stage": kind, "transformBy": stage.spec}
    return None


def with_stages(cursor: Document, stages: Sequence[Stage], run: Run) -> Document:
    """Return the reply for an explained query plan and the stages that follow it."""
    report, planner, version = run.report, cursor["queryPlanner"], "1"
    assert report is not None
    nodes = [node for stage in stages if (node := plan_stage(stage))]
    if len(nodes) == len(stages):
        planner["optimizedPipeline"] = True
        if len(nodes) == 1 and "transformBy" in nodes[0]:
            return cursor  # the query plan shows the projection of the needed fields
        for stage, node in zip(stages, nodes, strict=True):
            memory = {"memLimit": run.memory_bytes} if "sortPattern" in node else {}
            _add_root(cursor, node | memory, report.get(stage))
        return cursor
    millis = report.source.millis
    while stages and (node := _slot_based(stages[0], cast("Ports", run.ports))):
        _add_root(cursor, node, work := report.get(stages[0]))
        millis = work.millis if work else millis
        version, stages = "2", stages[1:]
    if version == "2":
        root = planner["winningPlan"]
        planner["winningPlan"] = {"isCached": root.pop("isCached"), "queryPlan": root}
        _number(root, count(1))
        if "executionStats" in cursor:
            _number(cursor["executionStats"]["executionStages"], count(1))
    if not stages:
        planner["optimizedPipeline"] = True
        return {"explainVersion": version, **cursor}
    first: Document = {"$cursor": cursor}
    if "executionStats" in cursor:
        first["nReturned"] = Int64(cursor["executionStats"]["nReturned"])
        first["executionTimeMillisEstimate"] = Int64(millis)
        cursor["executionStats"]["executionTimeMillis"] = millis
    return {"explainVersion": version, "stages": [first, *map(report.describe, stages)]}


def _slot_based(stage: Stage, ports: Ports) -> Document | None:
    """Return a stage as a node of a query plan, if MongoDB's slot-based engine has one."""
    if type(stage) is GroupStage:
        names = (each.name for each in stage.accumulators.values())
        return {"stage": "GROUP"} if _NOT_IN_PLANS.isdisjoint(names) else None
    if type(stage) is not LookupStage or not stage.slot_based or stage.equality is None:
        return None
    (local, path), foreign = stage.equality, ports.foreign(stage.database, stage.collection)
    index = foreign.index_for(path, [""], stage.context.expressions.collation)
    return {
        "stage": "EQ_LOOKUP",
        "foreignCollection": f"{stage.database}.{stage.collection}",
        "localField": local,
        "foreignField": path,
        "asField": stage.as_path,
        "strategy": "HashJoin" if index is None else "IndexedLoopJoin",
    } | ({} if index is None else {"indexName": index.name, "indexKeyPattern": index.key_pattern})


def _add_root(cursor: Document, node: Document, work: Work | None) -> None:
    planner = cursor["queryPlanner"]
    below = planner["winningPlan"]
    is_cached = below.pop("isCached", False)
    planner["winningPlan"] = {"isCached": is_cached, **node, "inputStage": _unprojected(below)}
    if work is not None:
        statistics = cursor["executionStats"]
        statistics["nReturned"] = work.returned
        statistics["totalKeysExamined"] += work.keys
        statistics["totalDocsExamined"] += work.documents
        statistics["executionStages"] = node | {
            "nReturned": work.returned,
            "executionTimeMillisEstimate": work.millis,
            "inputStage": _unprojected(statistics["executionStages"]),
        }


def _unprojected(plan: Document) -> Document:
    """Omit the projection of the fields that later stages read, unless an index covers it."""
    is_implied = plan["stage"] in ("PROJECTION_DEFAULT", "PROJECTION_SIMPLE")
    return plan["inputStage"] if is_implied else plan


def _number(node: Document, numbers: Iterator[int]) -> None:
    """Add the `planNodeId` by which clients match statistics to nodes in version 2."""
    for child in [node["inputStage"]] if "inputStage" in node else node.get("inputStages", ()):
        _number(child, numbers)
    node["planNodeId"] = next(numbers)
    if "nReturned" in node and node["stage"] in _SLOT_BASED_NAMES:
        node["stage"] = _SLOT_BASED_NAMES[node["stage"]]
        node["numReads"] = node.get("docsExamined", node.get("keysExamined", 0))
