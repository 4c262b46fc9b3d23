"""The order of a member's steps, which answers and waits rely on."""

from __future__ import annotations

from pathlib import Path

import pytest

from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_world.real import real_world

READ = ["read time", "profiling", "ownership"]
ROADS = {
    "ping": ["who may", *READ, "run"],
    "find": ["who may", *READ, "raw data", "defaults", "read concern", "run"],
    "insert": [
        "who may",
        "history",
        *READ,
        "raw data",
        "write block",
        "settle",
        "fsync lock",
        "turn",
        "run",
    ],
    "drop": ["who may", "history", *READ, "write block", "settle", "fsync lock", "run"],
    "fsync": ["who may", *READ, "run"],
}


@pytest.mark.parametrize("name", ROADS)
@pytest.mark.parametrize("options", [{}, {"replication": {"replSetName": "rs"}}])
def test_steps_of_a_command(name: str, options: dict, tmp_path: Path) -> None:
    member = Member(real_world(), MEMBER_COMMANDS, options, str(tmp_path))
    first, *rest = ROADS[name]
    primary = ["primary"] if options else []
    assert member.road.describe(MEMBER_COMMANDS[name]) == [first, *primary, *rest]
