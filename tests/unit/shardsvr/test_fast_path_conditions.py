"""Every admission and middleware of a member declares when the fast path may skip it."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from psdb_server.dispatch.middleware import Admission, Middleware
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.maintenance.profiler import Level
from psdb_shardsvr.member import Member
from psdb_shardsvr.middleware.no_op import DeclaredStack, NoOp
from psdb_world.real import real_world


@pytest.mark.parametrize("options", [{}, {"replication": {"replSetName": "rs"}}])
def test_every_step_declares_when_it_is_a_no_op(options: dict, tmp_path: Path) -> None:
    context = Member(real_world(), MEMBER_COMMANDS, options, str(tmp_path))._fast_path
    for stack in (context.stack, context.transaction_stack):
        for command in MEMBER_COMMANDS.values():
            assert stack.fast_path_conditions(command).per_request


@pytest.mark.parametrize(
    "stack",
    [
        DeclaredStack(admissions=(Admission("new", lambda _request: None),)),
        DeclaredStack(middleware=(Middleware("new", lambda run: run),)),
    ],
)
def test_a_step_without_a_declaration_is_rejected(stack: DeclaredStack) -> None:
    with pytest.raises(TypeError, match="'new' does not declare"):
        stack.fast_path_conditions(MEMBER_COMMANDS["find"])


def test_an_empty_declaration_is_rejected() -> None:
    with pytest.raises(ValueError, match="must declare"):
        NoOp()


def test_profiling_disables_the_fast_path(tmp_path: Path) -> None:
    member = Member(real_world(), MEMBER_COMMANDS, {}, str(tmp_path))
    conditions = member._fast_path.stack.fast_path_conditions(MEMBER_COMMANDS["find"])
    template: Any = SimpleNamespace(db="db", after=None)
    assert all(holds(template) for holds in conditions.per_request)
    member.profiler.set("db", Level(2))
    assert not all(holds(template) for holds in conditions.per_request)
