"""The specification tests for sharded clusters, on two replicated shards and two routers.

An evenly spaced sample runs by default. `make soak` runs all cases with PSDB_SPEC_SHARDED=all.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from integration.spec import cases as spec_cases
from integration.spec.cases import Case
from integration.spec.deployments import Deployments
from integration.spec.report import Report

pytestmark = pytest.mark.external

if spec_cases.tests_folder() is None:
    pytest.skip(spec_cases.HOW_TO_GET_THEM, allow_module_level=True)

FOLDERS = (
    "change-streams",
    "crud",
    "retryable-reads",
    "retryable-writes",
    "sessions",
    "transactions",
    "transactions-convenient-api",
)
EACH = 1 if os.environ.get("PSDB_SPEC_SHARDED") == "all" else 12
REPORT = Report()


def may_be_sharded(case: Case) -> bool:
    """Return whether a case names a sharded topology, or none."""
    return all(
        any(
            "topologies" not in one or {"sharded", "sharded-replicaset"} & {*one["topologies"]}
            for one in alternatives
        )
        for alternatives in case.requirements
    )


CASES = [
    case for directory in FOLDERS for case in spec_cases.cases(directory) if may_be_sharded(case)
]


@pytest.fixture(scope="module")
def sharded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployments]:
    """Give the cluster, and no other deployment."""
    found = Deployments(tmp_path_factory.mktemp("sharded-spec"))
    found.kinds = ("replicated shards",)
    yield found
    found.close()


@pytest.mark.parametrize("case", CASES[::EACH], ids=[case.name for case in CASES[::EACH]])
def test_on_a_sharded_cluster(case: Case, sharded: Deployments) -> None:
    REPORT.run(case, sharded)
