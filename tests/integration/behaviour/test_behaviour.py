"""PSDB's replies match MongoDB's in tens of thousands of recorded cases."""

from __future__ import annotations

import pytest

from integration.behaviour import known, suite
from support.slices import size

CASES = suite.directory()
SECONDS_MAX = 600

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(
        CASES is None,
        reason="MongoDB's recorded answers are not here: PSDB_BEHAVIOUR names their directory",
    ),
]


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize("target", suite.TARGETS, ids=["member", "router"])
def test_answers_are_mongodbs(target: str) -> None:
    assert CASES is not None
    reasons = known.load()
    results = suite.run(CASES, target, each=size(4, 1))
    assert len(results) > size(500, 1000)
    new = {case: wrong for case, wrong in results.items() if wrong and case not in reasons}
    assert not new, "\n".join(f"{case}: {wrong[:300]}" for case, wrong in list(new.items())[:40])
    fixed = [case for case in reasons if results.get(case) == ""]
    assert not fixed, "take these off the list of known differences"


def test_the_list_names_cases_that_exist() -> None:
    assert CASES is not None
    runner = suite.load_runner(CASES)
    ids = {line.split('"', 4)[3] for line in runner.load(CASES / "given", "", True)}
    assert {case.removeprefix("@router ") for case in known.load()} <= ids
