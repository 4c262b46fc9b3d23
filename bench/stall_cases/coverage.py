"""The comparison of the cases with the server's tables, so that no new row goes unmeasured."""

from __future__ import annotations

from collections.abc import Iterable

from psdb_query.accumulators.table import ACCUMULATORS
from psdb_query.expressions.table import OPERATORS
from psdb_query.filters.parse import FIELD, PATHLESS
from psdb_query.stages.table import STAGES
from psdb_query.updates.table import MODIFIERS
from psdb_query.windows.table import FUNCTIONS
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from stall_cases.model import Case

_COMMANDS = {**ROUTER_COMMANDS, **MEMBER_COMMANDS}
TABLES = {
    "accumulator": list(ACCUMULATORS),
    "command": [name for name, row in _COMMANDS.items() if row.run and not row.test_only],
    "expression": [name for name, module in OPERATORS.items() if module],
    "filter": [*FIELD, *PATHLESS],
    "stage": list(STAGES),
    "update": list(MODIFIERS),
    "window": list(FUNCTIONS),
}
EXEMPT = {
    ("command", "shutdown"): "ends the server",
    ("command", "transitionFromDedicatedConfigServer"): "changes the cluster for later cases",
    ("expression", "$sampleRate"): "is valid only as a filter",
    ("stage", "$rerank"): "is not supported",
}
"""The rows that cannot have a case, with the reason."""


def missing(cases: Iterable[Case]) -> list[str]:
    """Return the rows without a case, except for the internal ones, whose names begin with `_`."""
    covered = {(case.table, name) for case in cases for name in (case.name, *case.also)}
    covered |= EXEMPT.keys()
    return [
        f"{table} {name}"
        for table, names in TABLES.items()
        for name in names
        if (table, name) not in covered and not name.lstrip("$").startswith("_")
    ]
