"""The summary of an `explain` reply: a tree of stages for the router and each shard, and totals.

A reply has one of three layouts, which can nest: a query plan, a list of pipeline `stages` that
starts with a query plan, or `shards` with the stages that merge their results.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.index_advice import Reason, is_unselective, is_wasteful
from psdb.dashboard.data.queries import exact
from psdb_base.documents.values import Document

_DETAILS: Final = (
    "indexName", "keyPattern", "direction", "filter", "sortPattern", "limitAmount", "skipAmount",
    "foreignCollection", "localField", "foreignField", "strategy",
)  # fmt: skip
_DETAIL_LENGTH_MAX: Final = 300
_COUNTS: Final = {"docs": "totalDocsExamined", "keys": "totalKeysExamined"}


def summarize(reply: Document, elapsed_ms: int) -> Document:
    """Return the `parts` of a plan, the router's first, their `total`, and the `orphans` in it."""
    merge = reply.get("executionStats", {}).get("executionStages", {})
    winner = reply.get("queryPlanner", {}).get("winningPlan", {})
    if "shards" in winner:
        runs = {one["shardName"]: one for one in merge.get("shards", ())}
        shards = [
            _query(one["shardName"], one, runs.get(one["shardName"], {}))
            for one in winner["shards"]
        ]
        router = _router(winner["stage"], reply.get("executionStats", {}).get("nReturned", 0))
    elif "shards" in reply:
        shards = [_server(name, one) for name, one in reply["shards"].items()]
        router = _router("SHARD_MERGE", sum(one["returned"] for one in shards))
        router = _with_stages(router, (reply.get("splitPipeline") or {}).get("mergerPart", []))
    else:
        shards, router = [_server("", reply)], {}
    parts = [router, *shards] if router else shards
    # The shards run in parallel. The router may overlap with them, so the sum is an upper bound.
    ms = max((one["ms"] for one in shards), default=0) + router.get("ms", 0)
    total = {count: sum(part[count] for part in parts) for count in _COUNTS}
    total |= {"returned": parts[0]["returned"], "ms": min(ms, elapsed_ms)}
    orphans = sum(node.get("orphans", 0) for part in parts for node in _nodes(part["tree"]))
    return {"parts": parts, "total": total, "orphans": orphans}


def problem_of(summary: Document) -> Reason | None:
    """Return the most serious problem in the way that a plan reads its own collection."""
    found = {node["problem"] for part in summary["parts"] for node in _nodes(part["tree"])}
    return next((one for one in (Reason.SCAN, Reason.WASTE, Reason.SORT) if one in found), None)


def _router(stage: str, returned: int) -> Document:
    tree: Document = {"stage": stage, "detail": "", "problem": None, "inputs": []}
    return {"name": "router", "tree": tree, "returned": returned, "docs": 0, "keys": 0, "ms": 0}


def _server(name: str, reply: Document) -> Document:
    stages, source = reply.get("stages", []), reply
    if stages and (cursor := stages[0].get("$cursor") or stages[0].get("$geoNearCursor")):
        stages, source = stages[1:], cursor
    query = _query(name, source.get("queryPlanner", {}), source.get("executionStats", {}))
    return _with_stages(query, stages)


def _query(name: str, planner: Document, stats: Document) -> Document:
    plan, root = planner.get("winningPlan"), stats.get("executionStages", {})
    return {
        "name": name,
        "tree": plan and _tree(plan.get("queryPlan", plan), root),
        "returned": stats.get("nReturned", 0),
        "ms": max(stats.get("executionTimeMillis", 0), root.get("executionTimeMillisEstimate", 0)),
        **{count: stats.get(field, 0) for count, field in _COUNTS.items()},
    }


def _tree(plan: Document, run: Document) -> Document:
    """Combine a plan with the statistics of its execution, as far as both have the same form."""
    inputs, runs = _inputs(plan), _inputs(run)
    if len(inputs) != len(runs):
        runs = [{}] * len(inputs)
    docs, keys, returned = map(run.get, ("docsExamined", "keysExamined", "nReturned"))
    problem = {"COLLSCAN": Reason.SCAN, "SORT": Reason.SORT}.get(plan["stage"])
    if "foreignCollection" in plan:
        problem = None if "indexName" in plan else Reason.JOIN
    elif problem is Reason.SCAN and is_unselective(docs or 0, returned or 0):
        problem = None
    elif not problem and is_wasteful(docs or keys or 0, returned or 0):
        problem = Reason.WASTE
    shown = [name for name in _DETAILS if plan.get(name) not in (None, "forward")]
    return {
        "stage": plan["stage"],
        "detail": "  ".join(f"{name}: {_text(plan[name])}" for name in shown),
        "problem": problem,
        "inputs": list(map(_tree, inputs, runs)),
        "returned": returned,
        "docs": docs,
        "keys": keys,
        "orphans": run.get("chunkSkips", 0),
    }


def _with_stages(part: Document, stages: list[Document]) -> Document:
    """Add pipeline stages to a part. The time of a stage includes that of the earlier ones."""
    for stage in stages:
        name = next(iter(stage))
        node = {
            "stage": name,
            "detail": _text(stage[name]),
            "problem": Reason.JOIN if stage.get("collectionScans") else None,
            "inputs": [part["tree"]] if part["tree"] else [],
            "returned": stage.get("nReturned"),
            "ms": stage.get("executionTimeMillisEstimate"),
            **{count: stage.get(field) for count, field in _COUNTS.items()},
        }
        part = part | {
            "tree": node,
            "returned": stage.get("nReturned", part["returned"]),
            "ms": max(part["ms"], stage.get("executionTimeMillisEstimate", 0)),
            **{count: part[count] + stage.get(field, 0) for count, field in _COUNTS.items()},
        }
    return part


def _inputs(stage: Document) -> list[Document]:
    return [stage["inputStage"]] if "inputStage" in stage else list(stage.get("inputStages", ()))


def _nodes(tree: Document | None) -> Iterator[Document]:
    if tree:
        yield tree
        for child in tree["inputs"]:
            yield from _nodes(child)


def _text(value: object) -> str:
    text = value if isinstance(value, str) else format_value(exact(value))
    return text if len(text) <= _DETAIL_LENGTH_MAX else f"{text[:_DETAIL_LENGTH_MAX]}…"
