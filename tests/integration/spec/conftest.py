"""Fixtures and the result summary for the driver specification tests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest

from integration.spec.deployments import Deployments
from integration.spec.report import REPORT


@pytest.fixture(scope="session")
def deployments(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployments]:
    """The deployments that cases run on, each started on first use."""
    found = Deployments(tmp_path_factory.mktemp("spec"))
    yield found
    found.close()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the results per specification."""
    for directory, results in sorted(REPORT.by_folder().items()):
        counts = Counter(results)
        skipped = sum(n for kind, n in counts.items() if kind.startswith("skipped: "))
        terminalreporter.write_line(
            f"specification {directory}: {counts['passed']} passed, {counts['failed']} failed, "
            f"{counts['known']} known differences, {skipped} skipped"
        )
        for kind, count in sorted(counts.items()):
            if kind.startswith("skipped: "):
                terminalreporter.write_line(f"    {count:4} {kind}")
