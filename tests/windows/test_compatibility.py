"""The compatibility suite has the same result as on Linux."""

from __future__ import annotations

import json

import pytest

from parity.known import known_differences
from psdb.compat import recordings
from psdb.testing import ReplicaSet


@pytest.fixture(scope="module")
def uri():
    with ReplicaSet(1, durability="none") as replica_set:
        yield replica_set.uri


@pytest.mark.parametrize("area", recordings.areas())
def test_recorded_answers(uri, psdb_command, area):
    result = json.loads(psdb_command("compat", uri, "--area", area, "--json").stdout)
    score = result["areas"][area]
    assert score["passed"]
    assert set(score["failed"]) <= set(known_differences(result["topology"]))
