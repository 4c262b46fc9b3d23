"""Fixed seeds of the testers that compare PSDB with itself and across topologies."""

from __future__ import annotations

from collections import Counter

import pytest

from parity import itself, topologies
from parity.reads import tester
from parity.reads.scenarios import Scenario
from parity.topology_commands import COMMANDS
from psdb_router.commands.routes import ROUTES
from support.sources import ROOT

WITHOUT_COMMAND = {
    *("dbStats", "dropDatabase", "getMore", "listCollections"),  # they name no collection to place
    "splitVector",  # it refuses a sharded collection; see test_partitioned_reads
    "mapReduce",  # the simulator has no JavaScript; see integration/sharding
    *("createSearchIndexes", "dropSearchIndex", "listSearchIndexes", "updateSearchIndex"),
}
"""The search commands need a process that the reference MongoDB lacks."""


def test_every_routed_command_runs_in_each_placement():
    assert ROUTES.keys() - {next(iter(each)) for each in COMMANDS.values()} == WITHOUT_COMMAND


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_placements_give_the_same_answers(seed):
    assert topologies.compare(seed)[1] == []


@pytest.mark.long
@pytest.mark.timeout(600)
def test_optimizations_and_thresholds_change_no_answer():
    assert itself.main(["--count", str(2 * len(itself.ROTATION))]) == 0


@pytest.mark.long
@pytest.mark.timeout(900)
def test_generated_reads_equal_the_reference_and_use_every_optimization():
    assert tester.main(["--count", "20"]) == 0


@pytest.mark.long
def test_reads_can_be_compared_with_a_checkout():
    totals = Counter()
    assert tester.compare_with_release(1, ROOT, totals)[1] == []
    assert totals["documents"] == totals["documents before"] > 0
    assert totals["bytes"] > 0


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_calls_of_reads_do_not_depend_on_the_process():
    assert tester.compare_costs(0, ROOT)[1] == []


@pytest.mark.long
@pytest.mark.timeout(300)
def test_no_spelling_scans_a_large_collection():
    scenarios = enumerate(map(Scenario, range(1000)))
    seed = next(seed for seed, each in scenarios if each.is_large and not each.moves)
    assert tester.compare(seed, Counter())[1] == []
