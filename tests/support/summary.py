"""A pytest plugin for the end of a run: time per directory, and what was skipped."""

from __future__ import annotations

import os
import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Iterable

import pytest

EXTERNAL_SUITES = {
    "recorded MongoDB answers (set PSDB_BEHAVIOUR)": "PSDB_BEHAVIOUR",
    "driver specifications (set PSDB_SPEC_TESTS)": "PSDB_SPEC_TESTS",
    "mongosh, Node driver and database tools (make tools)": r"tools\.sh|mongosh|Node's|mongodump",
    "dashboard in a browser (install Chromium)": "Chromium",
    "comparisons with MongoDB (put mongod on PATH)": "mongod is not",
}
"""Suites that need something outside the repository, each with a pattern for its skip reasons."""


def skipped_suites(reasons: Iterable[str]) -> list[str]:
    text = "\n".join(reasons)
    return [suite for suite, pattern in EXTERNAL_SUITES.items() if re.search(pattern, text)]


class Summary:
    def __init__(self, *, show_times: bool) -> None:
        self._show_times = show_times
        self._tests: defaultdict[str, set[str]] = defaultdict(set)
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        directory = posixpath.dirname(report.nodeid.partition("::")[0])
        self._seconds[directory] += report.duration
        self._tests[directory].add(report.nodeid)

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._show_times:
            terminalreporter.section("time per directory, summed over the workers")
            for directory, seconds in self._seconds.most_common():
                terminalreporter.write_line(
                    f"{seconds:7.1f} s {len(self._tests[directory]):6} tests  {directory}"
                )
        reports = terminalreporter.stats.get("skipped", [])
        if os.environ.get("CI"):
            for reason, count in Counter(report.longrepr[2] for report in reports).most_common():
                terminalreporter.write_line(f"{count:5} {reason}", yellow=True)
        if suites := skipped_suites(report.longrepr[2] for report in reports):
            terminalreporter.write_line(
                f"Skipped external suites: {'; '.join(suites)}", yellow=True
            )
