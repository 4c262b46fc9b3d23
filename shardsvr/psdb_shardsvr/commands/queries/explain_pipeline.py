"""How `explain` divides a pipeline into a query plan and the stages after it, like MongoDB."""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document

LIMIT_MAX: Final = 2**63 - 1
_NOT_IN_PLANS: Final = frozenset({"$accumulator", "$median", "$percentile"})


def as_find(stages: list[Document]) -> Document | None:
    """Return the arguments of the `find` that is equivalent to a pipeline, or None.

    `stages` is the optimized, serialized pipeline. It qualifies if it has at most a `$match`, a
    `$sort`, a `$skip`, a `$limit` and an inclusion projection, in this order.
    """
    left = [next(iter(stage.items())) for stage in stages]
    args: Document = {}
    if left and left[0][0] == "$match":
        args["filter"] = left.pop(0)[1]
    if left and left[0][0] == "$sort" and not _add_sort(args, left.pop(0)[1]):
        return None
    if left and left[0][0] == "$skip" and args.get("limit", left[0][1] + 1) > left[0][1]:
        args["skip"] = left.pop(0)[1]
        if "limit" in args:
            args["limit"] -= args["skip"]  # a find applies the skip before the limit
    if left and left[0][0] == "$limit":
        args["limit"] = min(left.pop(0)[1], args.get("limit", LIMIT_MAX))
    if left and left[0][0] == "$project" and _includes(left[0][1]):
        args["projection"] = left.pop(0)[1]
    return None if left else args


def _add_sort(args: Document, spec: Document) -> bool:
    """Add a `$sort` to the arguments. Return False if it sorts by metadata."""
    pattern = spec.get("sortKey", spec)
    if type(pattern) is not dict or dict in map(type, pattern.values()):
        return False
    args["sort"] = pattern
    if "limit" in spec and pattern is not spec:
        args["limit"] = spec["limit"]
    return True


def _includes(spec: dict[str, Any]) -> bool:
    """Return whether a `$project` only includes fields."""
    kept = [value for name, value in spec.items() if name != "_id"]
    return (
        bool(kept)
        and all(value is True or value == 1 for value in kept)
        and (type(spec.get("_id", True)) in (bool, int, float))
    )


def with_stages(cursor: Document, stages: list[Document], counts: list[int]) -> Document:
    """Return the reply for a query plan and the stages that follow it.

    `counts` holds the number of documents that each stage returned, as far as that is known.
    """
    version = "1"
    if _is_part_of_plan(stages[0]):
        version = "2"
        _add_group(cursor, counts[0] if counts else None)
        stages, counts = stages[1:], counts[1:]
    if not stages:
        return {"explainVersion": version, **cursor}
    first: Document = {"$cursor": cursor}
    if "executionStats" in cursor:
        first["nReturned"] = Int64(cursor["executionStats"]["nReturned"])
    counted = [stage | {"nReturned": Int64(n)} for stage, n in zip(stages, counts, strict=False)]
    return {"explainVersion": version, "stages": [first, *counted, *stages[len(counted) :]]}


def _is_part_of_plan(stage: Document) -> bool:
    """Return whether MongoDB shows a stage that follows the query plan as that plan's root."""
    accumulators = [spec for name, spec in stage.get("$group", {}).items() if name[0] != "$"][1:]
    return "$group" in stage and all(_NOT_IN_PLANS.isdisjoint(spec) for spec in accumulators)


def _add_group(cursor: Document, groups: int | None) -> None:
    planner, statistics = cursor["queryPlanner"], cursor.get("executionStats")
    plan = _unprojected(planner["winningPlan"])
    is_cached = planner["winningPlan"].pop("isCached", False)
    planner["winningPlan"] = {
        "isCached": is_cached,
        "queryPlan": {"stage": "GROUP", "inputStage": plan},
    }
    if statistics is not None and groups is not None:
        below = statistics["executionStages"]
        statistics["nReturned"] = groups
        statistics["executionStages"] = {"stage": "group", "nReturned": groups, "inputStage": below}


def _unprojected(plan: Document) -> Document:
    """Omit the projection of the fields that a `$group` reads, unless an index covers it."""
    is_implied = plan["stage"] in ("PROJECTION_DEFAULT", "PROJECTION_SIMPLE")
    return plan["inputStage"] if is_implied else plan
