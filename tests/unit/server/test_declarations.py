"""Each command has one declaration, to which roles add only handlers and routes."""

from __future__ import annotations

import ast
from importlib import import_module
from inspect import getsource

import pytest

from psdb.launch.local_router import LOCAL_ROUTER_COMMANDS
from psdb_configsvr.commands.table import CONFIG_COMMANDS
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.auth.rules import INTERNAL, PUBLIC
from psdb_server.declarations.model import Declaration, Role, control
from psdb_server.declarations.table import DECLARATIONS, FAMILIES, names_where
from psdb_shardsvr.commands.table import MEMBER_COMMANDS

TABLES = {Role.ROUTER: ROUTER_COMMANDS, Role.SHARD: MEMBER_COMMANDS, Role.CONFIG: CONFIG_COMMANDS}


def test_each_command_is_declared_once_and_in_order():
    families = [[row.name for row in family.COMMANDS] for family in FAMILIES]
    assert sum(map(len, families)) == len(DECLARATIONS)
    assert families == list(map(sorted, families))


def test_kind_and_privileges_have_no_default():
    with pytest.raises(TypeError, match="kind"):
        Declaration("a", "", rule=PUBLIC)
    with pytest.raises(TypeError, match="rule"):
        control("a", "")


@pytest.mark.parametrize("role", TABLES)
def test_a_role_has_the_commands_that_are_declared_for_it(role):
    assert set(TABLES[role]) == names_where(lambda row: role in row.roles)


def test_only_known_bindings_depart_from_their_declaration():
    """Each of them states its reason."""
    departing = {
        name
        for table in (*TABLES.values(), LOCAL_ROUTER_COMMANDS)
        for name, row in table.items()
        for field in Declaration.__struct_fields__
        if getattr(row, field) != getattr(DECLARATIONS[name], field)
    }
    backup = {"_psdbBackupBegin", "_psdbBackupEnd", "_psdbBackupLog", "_psdbBackupRead"}
    assert departing == {*backup, "applyOps", "compact", "replSetGetStatus"}


def test_the_protocols_between_servers_are_closed_to_clients():
    for name, row in DECLARATIONS.items():
        assert row.rule is INTERNAL or not name.startswith(("_configsvr", "_replSet", "_shardsvr"))


def test_every_derived_rule_exists():
    nodes = [node for family in FAMILIES for node in ast.walk(ast.parse(getsource(family)))]
    calls = [
        one for one in nodes if isinstance(one, ast.Call) and ast.unparse(one.func) == "derived"
    ]
    assert calls
    for module, function in (call.args for call in calls):
        assert callable(getattr(import_module(f"psdb_server.auth.{module.value}"), function.value))
