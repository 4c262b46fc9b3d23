"""Further specification tests of the drivers, one test per case."""

from __future__ import annotations

import pytest

from integration.spec import cases as spec_cases
from integration.spec.cases import Case
from integration.spec.deployments import Deployments
from integration.spec.report import REPORT

pytestmark = pytest.mark.external

if spec_cases.tests_folder() is None:
    pytest.skip(spec_cases.HOW_TO_GET_THEM, allow_module_level=True)

FOLDERS = (
    "causal-consistency",
    "change-streams",
    "collection-management",
    "index-management",
    "read-write-concern",
    "retryable-reads",
    "retryable-writes",
    "run-command",
    "sessions",
    "transactions",
    "transactions-convenient-api",
)
CASES = [case for directory in FOLDERS for case in spec_cases.cases(directory)]
# These try one operation with every error, which tests the driver more than the server.
ALIKE = [case.name for case in CASES if "-serverErrors:" in case.name]
LONG = set(ALIKE) - set(ALIKE[::7])


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, id=case.name, marks=[pytest.mark.long] * (case.name in LONG))
        for case in CASES
    ],
)
def test_specification(case: Case, deployments: Deployments) -> None:
    REPORT.run(case, deployments)


def test_every_known_difference_is_a_case() -> None:
    names = {case.name for case in [*CASES, *spec_cases.cases("crud")]}
    assert sorted(set(REPORT.known) - names) == []
