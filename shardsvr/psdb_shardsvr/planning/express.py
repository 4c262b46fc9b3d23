"""Recognition of the plans that MongoDB reports as one `EXPRESS_IXSCAN` stage."""

from __future__ import annotations

from typing import Final

from bson.regex import Regex

from psdb_base.documents.values import Document
from psdb_base.index_options import plain_directions
from psdb_query.describe import text_of
from psdb_query.filters import tree
from psdb_shardsvr.planning.nodes import Fetch, IndexScan, Limit, Node, Project
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index

STAGE: Final = "EXPRESS_IXSCAN"


def express_index(query: Query, plan: Node) -> Index | None:
    """Return the index if a `find` is an equality on its first field with at most one result."""
    condition = query.filter.tree
    if query.hint or query.sort or query.skip or not isinstance(condition, tree.Compare):
        return None
    if condition.op != "$eq" or condition.value is None or type(condition.value) in (list, Regex):
        return None
    while isinstance(plan, Limit | Project):
        plan = plan.child
    if not (isinstance(plan, Fetch) and isinstance(plan.child, IndexScan)):
        return None
    index = plan.child.index
    if index.kind != "btree" or next(iter(index.key_pattern)) != condition.path:
        return None
    return index if query.limit == 1 or (index.unique and len(index.key_pattern) == 1) else None


def as_express(document: Document, index: Index) -> None:
    """Collapse the plan and the statistics in an `explain` reply into the one stage."""
    stage = {
        "stage": STAGE,
        "keyPattern": text_of(plain_directions(index.key_pattern)),
        "indexName": index.name,
    }
    document["queryPlanner"] |= {"winningPlan": {"isCached": False, **stage}, "rejectedPlans": []}
    statistics = document.get("executionStats")
    if statistics is not None:
        statistics["executionStages"] = stage | {
            "keysExamined": statistics["totalKeysExamined"],
            "docsExamined": statistics["totalDocsExamined"],
            "nReturned": statistics["nReturned"],
        }
