"""A pytest plugin that immediately writes each test's outcome as a JSON line.

The results therefore survive when a file is killed at its time limit, and a hung test has a start
record but no end record. The plugin is loaded with `-p` into the pytest run of PyMongo's suite.
"""

from __future__ import annotations

import json
import os
import socket
import sys
from pathlib import Path
from typing import Any

import dns.resolver
import pytest

_PATH = Path(os.environ["COMPAT_RECORD"])
_TEXT_MAX = 300
_LOOPBACK = (None, "localhost", "127.0.0.1", "::1")


def pytest_addoption(parser: pytest.Parser) -> None:
    # The suite's configuration names an option of a plugin that only its async half needs.
    parser.addini("asyncio_default_fixture_loop_scope", "not used by the sync tests")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "asyncio: of the plugin that only the async half needs")
    dns.resolver.resolve = _no_such_name
    sys.addaudithook(_allow_only_loopback)


def _allow_only_loopback(event: str, arguments: tuple[Any, ...]) -> None:
    """Keep the tests that name other hosts from resolving or contacting them."""
    if event == "socket.getaddrinfo" and arguments[0] not in _LOOPBACK:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep only the tests that the file in `COMPAT_ONLY` lists, if there is one."""
    if path := os.environ.get("COMPAT_ONLY"):
        wanted = set(Path(path).read_text(encoding="utf-8").splitlines())
        items[:] = [item for item in items if item.nodeid.removeprefix("test/") in wanted]


def _no_such_name(*_arguments: Any, **_options: Any) -> Any:
    """Replace the public DNS, which some of the suite's tests would query."""
    raise dns.resolver.NXDOMAIN


def _write(row: dict[str, Any]) -> None:
    with _PATH.open("a", encoding="utf-8") as file:
        file.write(json.dumps(row) + "\n")


def _text_of(report: pytest.TestReport | pytest.CollectReport) -> str:
    """Return the last line of a failure, or a skip's reason."""
    longrepr = report.longrepr
    if isinstance(longrepr, tuple):
        return longrepr[2].removeprefix("Skipped: ")[:_TEXT_MAX]
    crash = getattr(longrepr, "reprcrash", None)
    text = crash.message if crash is not None else str(longrepr)
    lines = [line for line in text.strip().splitlines() if line.strip()]
    return (lines[0] if lines else "").partition(", full error")[0][:_TEXT_MAX]


_reports: dict[str, list[pytest.TestReport]] = {}


def pytest_runtest_logstart(nodeid: str) -> None:
    _write({"id": nodeid, "event": "start"})


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Gather the reports of one test: its setup, call, subtests, teardown."""
    _reports.setdefault(report.nodeid, []).append(report)


def pytest_runtest_logfinish(nodeid: str) -> None:
    """Write one outcome for all reports of a test: the worst of them."""
    reports = _reports.pop(nodeid, [])
    failed = [report for report in reports if report.failed]
    skipped = [report for report in reports if report.skipped]
    chosen = failed or ([] if any(r.when == "call" and r.passed for r in reports) else skipped)
    row = {
        "id": nodeid,
        "event": "end",
        "outcome": "failed" if failed else "skipped" if chosen else "passed",
        "seconds": round(sum(report.duration for report in reports), 2),
    }
    if chosen:
        row["text"] = _text_of(chosen[0])
    _write(row)


def pytest_collectreport(report: pytest.CollectReport) -> None:
    if report.failed:
        _write(
            {
                "id": report.nodeid,
                "event": "end",
                "outcome": "failed",
                "seconds": 0,
                "text": "not collected: " + _text_of(report),
            }
        )
    elif report.skipped:
        _write(
            {
                "id": report.nodeid,
                "event": "end",
                "outcome": "skipped",
                "seconds": 0,
                "text": _text_of(report),
            }
        )
