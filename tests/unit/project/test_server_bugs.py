"""The test suite detects internal errors in server logs."""

from __future__ import annotations

from pathlib import Path

from support.server_bugs import Logs

BUG = '{"s":"E","id":23000,"msg":"Unexpected exception in a command","attr":{"error":"KeyError"}}\n'
OTHER = '{"s":"I","id":51803,"attr":{"errCode":23000}}\n'


def test_each_bug_is_reported_once(tmp_path: Path) -> None:
    logs, log, running = Logs(), tmp_path / "one.log", True
    logs.watch(tmp_path / "*.log", lambda: running)
    assert logs.bugs() == []
    log.write_text(OTHER + BUG + OTHER)
    (found,) = logs.bugs()
    assert found.startswith(f"one.log: {BUG}")
    assert logs.bugs() == []
    with log.open("a") as file:
        file.write("Traceback (most recent call last):\n  File …\nKeyError: 1\n")
    (found,) = logs.bugs()
    assert found.endswith("KeyError: 1\n")
    log.write_text(BUG)  # a rotated log
    assert len(logs.bugs()) == 1
    running = False
    with log.open("a") as file:
        file.write(BUG)
    assert len(logs.bugs()) == 1, "what it wrote at its end"
    assert logs.bugs() == []
