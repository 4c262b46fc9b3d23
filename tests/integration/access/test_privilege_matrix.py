"""Every role may run exactly the commands that it may run on MongoDB, on a member and a router."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from integration.access import matrix
from integration.access.conftest import deployments, is_router
from psdb_base.errors import Code
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.auth.builtin_roles import OF_ADMIN, OF_EVERY_DATABASE
from psdb_server.auth.rules import INTERNAL, PUBLIC
from psdb_server.declarations.table import ALIASES
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from support.slices import long

guarded = deployments(long("up"), "replica set")
ROWS = matrix.read_rows()
ABSENT = {Code.COMMAND_NOT_FOUND, Code.NOT_IMPLEMENTED}


@pytest.mark.long
def test_roles_and_commands(guarded, root):
    through_router = is_router(root)
    matrix.create_users(root)
    wrong, compared = [], 0
    with ExitStack() as stack:
        clients = {
            role: stack.enter_context(matrix.connect(guarded.port, role)) for role in matrix.ROLES
        }
        for row in ROWS:
            # mongos refuses `local`, but the single-process cluster serves that of its shard.
            is_routed = through_router and row.db != "local"
            expected = row.router if is_routed else row.member
            if expected is None:
                continue
            codes = {role: matrix.error_code(client, row) for role, client in clients.items()}
            if codes["nothing"] in ABSENT:
                continue
            compared += 1
            allowed = {role for role, code in codes.items() if code != Code.UNAUTHORIZED}
            if allowed != expected:
                extra, missing = sorted(allowed - expected), sorted(expected - allowed)
                wrong.append(f"{row.text}: allows {extra}, denies {missing}")
    assert not wrong, "\n".join(wrong)
    assert compared > 270


@pytest.mark.long
def test_no_role_can_pose_as_a_router(root):
    # MongoDB authorizes first and then rejects the field with BadValue (2).
    reply = root.x.command("aggregate", "c", pipeline=[], cursor={}, fromRouter=True, check=False)
    assert reply["code"] == 40415


def test_matrix_has_every_built_in_role():
    assert set(matrix.DATABASE_ROLES) == set(OF_EVERY_DATABASE)
    assert set(matrix.ADMIN_ROLES) == set(OF_ADMIN)


@pytest.mark.parametrize("table", [MEMBER_COMMANDS, ROUTER_COMMANDS], ids=["member", "router"])
def test_matrix_has_every_command(table):
    recorded = {ALIASES.get(name := next(iter(row.command)), name) for row in ROWS}
    commands = {
        name
        for name, command in table.items()
        if command.run is not None
        and command.rule is not PUBLIC
        and command.rule is not INTERNAL
        and not (command.test_only or name.startswith("_psdb"))
    }
    # Two would end the recording; test_revocation.py and test_users.py cover them. MongoDB lacks
    # `psdbHealth` and `psdbRelay` (test_remedies.py), `psdbBackupStatus`, and the
    # router's `psdbBalancerStatus` and `psdbRecoverStranded`.
    assert commands - recorded - {"psdbBalancerStatus", "psdbRecoverStranded"} == {
        "logout",
        "psdbBackupStatus",
        "psdbHealth",
        "psdbRelay",
        "shutdown",
    }
