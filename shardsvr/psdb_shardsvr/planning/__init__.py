"""The planner: from a compiled filter and a collection's indexes to an execution.

`query` is what is asked; `indexes`, `access`, `forced` and `keys_only` make candidates out of
`nodes`; `trial` chooses; `execution` pulls the `stages` that the chosen nodes open; `explain`
shows both.
"""

from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.hints import split_natural
from psdb_shardsvr.planning.javascript import AnyExecution, next_records
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.plan_cache import put_aside
from psdb_shardsvr.planning.planner import plan_query, whole_count
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages_combine import SortOverflowError

__all__ = [
    "AnyExecution",
    "Execution",
    "Plan",
    "Query",
    "SortOverflowError",
    "next_records",
    "plan_query",
    "put_aside",
    "split_natural",
    "whole_count",
]
