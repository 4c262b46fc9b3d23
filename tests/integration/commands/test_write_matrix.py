"""Every way to write has the outcome that `write_matrix.py` recorded from MongoDB."""

from __future__ import annotations

from pathlib import Path

import pytest

from e2e.cluster.up import Cluster
from integration.commands.write_matrix import CONDITIONS, columns, rows

pytestmark = pytest.mark.long

UNRECORDED = "10210"
"""A malformed `system.js` ended `mapReduce` in the recording, so `$merge` has the outcome."""
DIFFERENCES = {
    # PSDB refuses with CommandNotSupportedOnView (166), as MongoDB 7.0 does.
    **{("alone", way, "series"): "166" for way in ("$merge", "admin-$merge", "mapReduce")},
    # PSDB's oplog has measurements instead of buckets, and `applyOps` runs ordinary writes.
    ("alone", "applyOps", "series"): "ok*",
    ("alone", "applyOps", "profile"): "73",
    ("blocked", "applyOps", "profile"): "73",
    ("profiled", "applyOps", "writes"): "1",
    ("profiled", "applyOps", "entries"): "remove",
    # MongoDB exempts these operations from the checks of `update` and `delete`, or makes them late.
    **{("transaction", way, "series"): "263" for way in ("bulk-update", "bulk-delete")},
    **{("transaction", way, "system.js"): "50791" for way in ("bulk-update", "bulk-delete")},
    # PSDB records DDL in the database that receives it, even if it changes nothing.
    ("profiled", "create", "entries"): "command",
    ("profiled", "rename", "entries"): "-",
}
REFUSALS = {"transaction": "263", "blocked": "371"}


def recorded():
    cells = {}
    for table in Path(__file__).with_name("write_matrix.txt").read_text().split("\n\n")[1:]:
        (condition, *names), *lines = map(str.split, table.splitlines())
        for way, *values in lines:
            for name, value in zip(names, values, strict=True):
                cells[condition, way, name] = (
                    cells[condition, "$merge", name] if value == UNRECORDED else value
                )
    return cells


def accepted(cells, condition, way, name):
    if (condition, way, name) in DIFFERENCES:
        return {DIFFERENCES[condition, way, name]}
    expected = cells[condition, way, name]
    if condition in REFUSALS and not (alone := cells["alone", way, name]).startswith("ok"):
        return {expected, alone, REFUSALS[condition]}  # of two errors, either may come first
    return {expected}


@pytest.fixture(scope="module")
def primary(tmp_path_factory):
    flags = "--replset", "rs0", "--replicas", "1", "--durability", "none"
    with Cluster(tmp_path_factory.mktemp("matrix") / "data", *flags) as cluster:
        yield cluster.client()


@pytest.mark.parametrize("condition", CONDITIONS)
def test_every_way_to_write_matches_mongodb(primary, condition):
    cells = recorded()
    wrong = {
        (way, name): (value, cells[condition, way, name])
        for way, values in rows(primary, condition).items()
        for name, value in zip(columns(condition), values, strict=True)
        if value not in accepted(cells, condition, way, name)
    }
    assert wrong == {}


def test_a_plain_replica_set_has_no_cluster_role(primary):
    assert "sharding" not in primary.admin.command("getCmdLineOpts")["parsed"]
