"""The time budget of `make test`, as a pytest plugin.

Wall time depends on the machine and its load, so the budget counts CPU time, scaled by how long
this process currently takes for a fixed loop. A slow or busy machine therefore gets a
proportionally larger budget. The scaling is approximate, so an overrun is only reported.
"""

from __future__ import annotations

import time
from collections.abc import Generator

import pytest

from support.processes import descendants_cpu_seconds

TEST_SECONDS_MAX = 5.0
TOTAL_SECONDS_MAX = 320.0
"""The budget of `make test`, with its servers: three minutes of two cores, less the collection."""
_REFERENCE_LOOP_SECONDS = 0.007
_CALIBRATION_INTERVAL_SECONDS = 0.5
_PROPERTY = "reference_cpu_seconds"


def slowdown() -> float:
    """Return how much slower than the reference machine this process runs now; at least 1."""
    started = time.process_time()
    sum(len(str(number)) for number in range(40_000))
    return max(1.0, (time.process_time() - started) / _REFERENCE_LOOP_SECONDS)


class Budget:
    """Measures each test where it runs, and reports overruns without failing the run.

    Servers count for the total.
    """

    def __init__(self) -> None:
        self._servers = 0.0
        self._slowdown = 1.0
        self._next_calibration = 0.0
        self._seconds: dict[str, float] = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, object, object]:
        started = time.process_time()
        try:
            return (yield)
        finally:
            ended = time.process_time()
            if ended >= self._next_calibration:
                self._slowdown = slowdown()
                self._next_calibration = ended + _CALIBRATION_INTERVAL_SECONDS
            item.user_properties.append((_PROPERTY, (ended - started) / self._slowdown))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call":
            self._seconds[report.nodeid] = dict(report.user_properties).get(_PROPERTY, 0.0)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if not session.config.pluginmanager.has_plugin("dsession"):  # its children are the workers
            self._servers = descendants_cpu_seconds() / self._slowdown
            getattr(session.config, "workeroutput", {})[_PROPERTY] = self._servers

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object) -> None:
        self._servers += getattr(node, "workeroutput", {}).get(_PROPERTY, 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        used, total = sum(self._seconds.values()) + self._servers, TOTAL_SECONDS_MAX
        terminalreporter.write_line(
            f"CPU budget: {used:.0f} of {total:.0f} s used, {self._servers:.0f} s by servers"
        )
        for violation in violations(self._seconds, total - self._servers):
            terminalreporter.write_line(f"OVER BUDGET {violation}", yellow=True)


def violations(seconds: dict[str, float], total: float = TOTAL_SECONDS_MAX) -> list[str]:
    """Describe each way in which the tests, given with their CPU times, exceed the budget."""
    found = [
        f"{test} took {used:.1f} s: make it faster or mark it with pytest.mark.long"
        for test, used in seconds.items()
        if used > TEST_SECONDS_MAX
    ]
    if sum(seconds.values()) > total:
        found.append("in total: mark the slowest tests (see --durations) with pytest.mark.long")
    return found
