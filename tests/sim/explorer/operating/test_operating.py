"""A share of the cases about procedures and clocks passes."""

from __future__ import annotations

import pytest

from sim.explorer.cases import Share
from sim.explorer.operating.exploration import Explorer, parse_case, report
from support.slices import EXPLORER_SHARE

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@pytest.mark.parametrize(("suite", "slices"), [("procedures", 4), ("clocks", 7), ("restarts", 61)])
def test_a_slice(suite, slices):
    with Explorer() as explorer:
        cases = list(explorer.cases(suite, Share(EXPLORER_SHARE, slices)))
        reports = [report(case, found) for case in cases if (found := explorer.findings(case))]
    assert cases
    assert not reports, "\n".join(reports)


@pytest.mark.parametrize("name", ["replace-only-shard/config/25", "replace-only-shard/spare/28"])
def test_an_interrupted_addition_leaves_no_shard_with_other_settings(name):
    with Explorer() as explorer:
        assert not explorer.findings(parse_case(name))
