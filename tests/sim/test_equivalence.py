"""Fixed seeds of the testers that compare PSDB with itself and across topologies."""

from __future__ import annotations

import pytest

from parity import itself, topologies
from parity.topology_commands import COMMANDS
from psdb_router.commands.routes import ROUTES

pytestmark = pytest.mark.slow
WITHOUT_COMMAND = {
    *("dbStats", "dropDatabase", "getMore", "listCollections"),  # they name no collection to place
    "mapReduce",  # the simulator has no JavaScript; see integration/sharding
    *("createSearchIndexes", "dropSearchIndex", "listSearchIndexes", "updateSearchIndex"),
}
"""The search commands need a process that the reference MongoDB lacks."""


def test_every_routed_command_runs_in_each_placement():
    assert ROUTES.keys() - {next(iter(each)) for each in COMMANDS.values()} == WITHOUT_COMMAND


@pytest.mark.workload
@pytest.mark.parametrize("seed", range(3))
def test_placements_give_the_same_answers(seed):
    assert topologies.compare(seed)[1] == []


@pytest.mark.workload
@pytest.mark.timeout(600)
def test_optimizations_and_thresholds_change_no_answer():
    assert itself.main(["--count", str(2 * len(itself.ROTATION))]) == 0
