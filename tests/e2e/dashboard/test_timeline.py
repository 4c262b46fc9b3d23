"""Timeline events that are derived from polling a server."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from psdb.dashboard.monitoring.timeline import ServerHistory


def status(pid: int, seconds: int, uptime: int) -> dict[str, Any]:
    time = datetime.fromtimestamp(seconds, UTC)
    return {"pid": pid, "localTime": time, "uptimeMillis": uptime * 1000}


def test_an_outage_ends_with_a_recovery_or_a_restart() -> None:
    history = ServerHistory("a:1")
    history.failed(0)
    history.responded({}, status(pid=7, seconds=1000, uptime=400), now=1)
    history.responded({}, status(pid=7, seconds=1001, uptime=401), now=2)
    history.failed(2)
    history.failed(2)
    history.responded({}, status(pid=7, seconds=1010, uptime=410), now=11)
    history.failed(11)
    history.responded({}, status(pid=8, seconds=1020, uptime=3), now=21)
    assert [(event["at"] / 1000, event["text"]) for event in history.events] == [
        (600, "a:1 started"),
        (1001, "a:1 became unreachable"),
        (1010, "a:1 is reachable again"),
        (1010, "a:1 became unreachable"),
        (1017, "a:1 restarted"),
    ]
