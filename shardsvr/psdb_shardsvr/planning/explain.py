"""The `explain` output for a plan and its execution, in MongoDB's format."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_query.collation.spec import Collation
from psdb_query.filters.canonical import filter_document
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.index_filters import has_filter
from psdb_shardsvr.planning.nodes import Count, FastCount, Node, Or
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.shapes import hash_text, key_text, shape_of_query
from psdb_shardsvr.planning.stages.scanning import Stage

_COMMON_FIELDS: Final = ("isCached", "stage", "nReturned", "works", "advanced", "needTime", "isEOF")


@pausable
def shape_hashes(query: Query) -> Document:
    """Return the fields that identify a query's shape and its plan cache entry."""
    shape = shape_of_query(query)
    shape_hash = hash_text(shape)
    return {
        "queryHash": shape_hash,
        "planCacheShapeHash": shape_hash,
        "planCacheKey": key_text(shape, query.collection),
    }


def collation_field(collation: object) -> Document:
    return {"collation": collation.document()} if isinstance(collation, Collation) else {}


@pausable
def planner_section(
    query: Query, winner: Node, rejected: list[Node], *, is_cached: bool
) -> Document:
    """Return the `queryPlanner` section."""
    shape = shape_of_query(query)
    return {
        "namespace": query.collection.ns,
        "parsedQuery": filter_document(query.original_tree or query.filter.tree),
        **collation_field(query.collation),
        "indexFilterSet": has_filter(query.collection, shape),
        **({} if query.settings is None else {"querySettings": query.settings}),
        **shape_hashes(query),
        "optimizationTimeMillis": 0,
        "maxIndexedOrSolutionsReached": False,
        "maxIndexedAndSolutionsReached": False,
        "maxScansToExplodeReached": False,
        "prunedSimilarIndexes": False,
        "winningPlan": {"isCached": is_cached, **winner.explain()},
        "rejectedPlans": [{"isCached": False, **node.explain()} for node in rejected],
    }


@pausable
def statistics_section(winner: Node, execution: Execution) -> Document:
    """Return the `executionStats` section. The caller fills in the execution time."""
    execution.root.examine_range_ends()
    return {
        "executionSuccess": True,
        "nReturned": execution.returned,
        "executionTimeMillis": 0,
        "totalKeysExamined": execution.root.total("keys_examined"),
        "totalDocsExamined": execution.root.total("docs_examined"),
        "executionStages": stage_statistics(winner, execution.root),
    }


@pausable
def trial_section(node: Node, execution: Execution, score: float) -> Document:
    """Return one entry of `allPlansExecution`: a plan's statistics during the trial."""
    return {
        "nReturned": execution.found + execution.returned,
        "executionTimeMillisEstimate": 0,
        "totalKeysExamined": execution.root.total("keys_examined"),
        "totalDocsExamined": execution.root.total("docs_examined"),
        "score": score,
        "executionStages": stage_statistics(node, execution.root),
    }


@pausable
def stage_statistics(node: Node, stage: Stage) -> Document:
    """Return the execution statistics of a node and its descendants."""
    works = max(stage.works, stage.advanced) + int(stage.done)
    document: Document = {"stage": node.stage}
    described = node.describe()
    if "filter" in described:
        document["filter"] = described.pop("filter")
    document |= {
        "nReturned": stage.advanced,
        "executionTimeMillisEstimate": 0,
        "works": works,
        "advanced": stage.advanced,
        "needTime": max(works - stage.advanced - int(stage.done), 0),
        "needYield": 0,
        "saveState": 0,
        "restoreState": 0,
        "isEOF": int(stage.done),
        **described,
    }
    if isinstance(node, Count | FastCount):
        counted = stage.advanced if isinstance(node, Count) else node.number
        document |= {"nReturned": 0, "advanced": 0, "nCounted": counted, "nSkipped": 0}
    if not node.shares_stage:
        document |= stage.counters()
    inputs = _inputs(node, stage)
    if len(inputs) == 1 and not isinstance(node, Or):
        document["inputStage"] = inputs[0]
    elif inputs:
        document["inputStages"] = inputs
    return document


@pausable
def _inputs(node: Node, stage: Stage) -> list[Any]:
    if not node.children:
        return []
    if node.shares_stage:
        return [stage_statistics(node.children[0], stage)]
    pairs = zip(node.children, stage.children, strict=True)
    return [stage_statistics(child, child_stage) for child, child_stage in pairs]


def add_shard_filter(document: Document) -> None:
    """Show the check for orphaned documents, which is part of the filter, as a stage of its own."""
    planner, statistics = document["queryPlanner"], document.get("executionStats")
    planner["winningPlan"] = _with_shard_filter(planner["winningPlan"])
    if statistics is not None:
        statistics["executionStages"] = _with_shard_filter(statistics["executionStages"])


def _with_shard_filter(stage: Document) -> Document:
    if stage["stage"] in ("COLLSCAN", "FETCH", "SERIES_SCAN"):
        shared = {name: value for name, value in stage.items() if name in _COMMON_FIELDS}
        inner = {name: value for name, value in stage.items() if name != "isCached"}
        if "nReturned" in stage:
            shared["chunkSkips"] = inner.pop("chunkSkips", 0)
        return {**shared, "stage": "SHARDING_FILTER", "inputStage": inner}
    if "inputStage" not in stage:
        return stage
    return {**stage, "inputStage": _with_shard_filter(stage["inputStage"])}
