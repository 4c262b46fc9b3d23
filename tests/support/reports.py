"""A pytest plugin that makes parallel workers send one report for each test that passes.

A worker otherwise sends six messages for each test. For the thousands of cases in the tables of
the unit tests, that costs more than running them.
"""

from __future__ import annotations

import pytest
from _pytest.runner import runtestprotocol  # also used by pytest-rerunfailures and pytest-forked


class FewerReports:
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        if all(report.passed for report in reports) and len(reports) == 3:
            setup, call, teardown = reports
            call.duration += setup.duration + teardown.duration
            reports = [call]
        for report in reports:
            item.ihook.pytest_runtest_logreport(report=report)
        return True
