"""The equivalence testers with an older version of MongoDB selected."""

from __future__ import annotations

from collections import Counter

import pytest

from parity import itself


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", ["7.0", "8.0"])
def test_optimizations_apply_and_change_no_answer(version):
    uses = Counter()
    for area in ("bulk", "queries", "writes", "pipelines"):  # the last also runs generated reads
        assert itself.compare(itself.ROTATION.index(area), uses, version)[1] == []
    assert all(uses[name] for name in ("fastPath", "hashJoin", "preparedStatements", "vectorized"))
