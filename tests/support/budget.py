"""The time budget of `make quick`, as a pytest plugin.

Wall time depends on the machine and its load, so the budget counts CPU time, scaled by how long
this process currently takes for a fixed loop. A slow or busy machine therefore gets a
proportionally larger budget. The scaling is approximate, so an overrun is only reported.
"""

from __future__ import annotations

import time
from collections.abc import Generator

import pytest

TEST_SECONDS_MAX = 2.0
"""Tests over 0.25 s should be marked `slow`. The margin absorbs garbage collection pauses."""
TOTAL_SECONDS_MAX = 90.0
"""Two workers take 45 s for this, which leaves 15 s of the minute for startup and collection."""
_REFERENCE_LOOP_SECONDS = 0.007
_CALIBRATION_INTERVAL_SECONDS = 0.5
_PROPERTY = "reference_cpu_seconds"


def slowdown() -> float:
    """Return how much slower than the reference machine this process runs now; at least 1."""
    started = time.process_time()
    sum(len(str(number)) for number in range(40_000))
    return max(1.0, (time.process_time() - started) / _REFERENCE_LOOP_SECONDS)


class Budget:
    """Measures each test where it runs, and reports overruns without failing the run."""

    def __init__(self) -> None:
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

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        total = sum(self._seconds.values())
        terminalreporter.write_line(f"CPU budget: {total:.0f} of {TOTAL_SECONDS_MAX:.0f} s used")
        for violation in violations(self._seconds):
            terminalreporter.write_line(f"OVER BUDGET {violation}", yellow=True)


def violations(seconds: dict[str, float]) -> list[str]:
    """Describe each way in which the tests, given with their CPU times, exceed the budget."""
    found = [
        f"{test} took {used:.1f} s: make it faster or mark it with pytest.mark.slow"
        for test, used in seconds.items()
        if used > TEST_SECONDS_MAX
    ]
    if sum(seconds.values()) > TOTAL_SECONDS_MAX:
        found.append("in total: mark the slowest tests (see --durations) with pytest.mark.slow")
    return found
