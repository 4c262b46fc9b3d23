"""The order of a member's middleware steps, on which replies and waits depend."""

from __future__ import annotations

from pathlib import Path

import pytest

from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_world.real import real_world

READ = ["read time", "profiling", "ownership"]
STEPS = {
    "ping": ["authorize", *READ, "run"],
    "find": [
        "authorize",
        READ[0],
        "prepare conflicts",
        "missed commits",
        *READ[1:],
        "raw data",
        "defaults",
        "departure",
        "read concern",
        "holding",
        "run",
    ],
    "insert": [
        "authorize",
        *READ,
        "raw data",
        "write block",
        "departure",
        "settle",
        "fsync lock",
        "direct write",
        "session checkout",
        "run",
    ],
    "drop": [
        "authorize",
        *READ,
        "write block",
        "departure",
        "settle",
        "fsync lock",
        "holding",
        "run",
    ],
    "fsync": ["authorize", *READ, "run"],
}


@pytest.mark.parametrize("name", STEPS)
@pytest.mark.parametrize("options", [{}, {"replication": {"replSetName": "rs"}}])
def test_steps_of_a_command(name: str, options: dict, tmp_path: Path) -> None:
    member = Member(real_world(), MEMBER_COMMANDS, options, str(tmp_path))
    first, *rest = STEPS[name]
    role = "primary" if options else "standalone"
    if "settle" in rest:
        rest.insert(rest.index("settle"), "local database")
        if not options:
            rest.insert(rest.index("settle"), "membership")
    assert member.stack.describe(MEMBER_COMMANDS[name]) == [first, role, *rest]
