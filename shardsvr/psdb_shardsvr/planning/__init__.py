"""The query planner and executor of a shard.

`planner.plan_query` takes a `Query` and returns a `Plan`. The `access_paths` package enumerates
candidate plans as trees of `nodes`, `multi_planner` picks the best by running them, and
`statement_cache` keeps the winner. `execution` pulls records from the `stages` that the winning
nodes open. `explain` and `summary` report on plans. `index_lookups` runs later queries of the same
shape without any of these steps.
"""

from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.javascript import AnyExecution, ScriptedExecution, next_records
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.planner import fast_count_plan, plan_query
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.combining import SortOverflowError
from psdb_shardsvr.planning.statement_cache import bypass_plan_cache

__all__ = [
    "AnyExecution",
    "Execution",
    "Plan",
    "Query",
    "ScriptedExecution",
    "SortOverflowError",
    "bypass_plan_cache",
    "fast_count_plan",
    "next_records",
    "plan_query",
]
