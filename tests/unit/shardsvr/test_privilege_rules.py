"""Every command and every source stage has a privilege rule."""

from __future__ import annotations

import pytest

from psdb_configsvr.server import CONFIG_COMMANDS
from psdb_query.stages.table import STAGES
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.arguments.shared_commands import SHARED_COMMANDS
from psdb_server.auth.pipeline_rules import SOURCE_STAGES
from psdb_server.auth.rule_table import RULES, rule_of
from psdb_server.auth.rules import UNDECLARED
from psdb_shardsvr.commands.table import MEMBER_COMMANDS

TABLES = {"config server": CONFIG_COMMANDS, "member": MEMBER_COMMANDS, "router": ROUTER_COMMANDS}


@pytest.mark.parametrize("table", TABLES)
def test_every_command_has_a_rule(table):
    assert [
        name for name, row in TABLES[table].items() if row.run and rule_of(row) is UNDECLARED
    ] == []


def test_every_rule_has_a_command():
    assert set(RULES) <= set().union(*TABLES.values())


def test_every_source_stage_has_a_rule():
    sources = {name for name, row in STAGES.items() if row.source}
    searches = {name for name, row in STAGES.items() if row.searches}  # these require `find`
    assert set(SOURCE_STAGES) == sources - searches


def test_a_router_can_validate_every_command_that_it_forwards():
    assert {name for name, row in ROUTER_COMMANDS.items() if row.forwarded} <= set(SHARED_COMMANDS)
