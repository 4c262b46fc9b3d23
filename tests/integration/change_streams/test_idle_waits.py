"""The time that a `getMore` waits for events does not make it a slow query."""

from __future__ import annotations

import json
from typing import Any

import pytest
from pymongo.database import Database

pytestmark = pytest.mark.long

WAIT_MS = 1500


def test_an_idle_wait_is_not_logged_as_slow(db: Database[Any]) -> None:
    with db.things.watch(max_await_time_ms=WAIT_MS) as stream:
        while_open = stream.try_next(), stream.try_next()
    assert while_open == (None, None)
    lines = db.client.admin.command("getLog", "global")["log"]
    slow = [json.loads(line)["attr"] for line in lines if '"id":51803' in line]
    # A busy machine can make the work itself slow, but the wait must not be included.
    durations = [
        attr["durationMillis"]
        for attr in slow
        if attr["command"] == "getMore" and attr["ns"] == f"{db.name}.things"
    ]
    assert max(durations, default=0) < WAIT_MS
