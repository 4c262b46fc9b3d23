"""The differential tester finds faults that are planted in PSDB. These tests need MongoDB 8.3."""

from __future__ import annotations

import pytest
from pymongo import MongoClient

from parity.generators.areas import generate
from parity.judge import Judge, Verdict
from parity.servers import PSDB, MongoDB
from psdb.compat.cases import Topology
from sim.planted.hook import patched
from support.mongodb import find_mongod
from support.servers import Server
from support.sources import ROOT
from support.waiting import wait_until

BATCHES_MAX = 40
FAULTS = {
    "queries": (
        "psdb_query.sorting",
        "UNDEFINED if element is _EMPTY else element",
        "None if element is _EMPTY else element",
    ),
    "writes": (
        "psdb_query.updates.arrays",
        "if self.slice >= 0 else new[self.slice :]",
        "if self.slice >= 0 else new[: -self.slice]",
    ),
    "pipelines": ("psdb_query.stages.streaming.unwind", "index: Int64(at)}", "index: at}"),
    "transactions": (
        "psdb_store.transactions.staged",
        "        self.view.latest_for_write(self.collection, rid)\n",
        "",
    ),
    "change-streams": (
        "psdb_shardsvr.change_streams.updates",
        '"removedFields": found.removed,',
        '"removedFields": found.removed[1:],',
    ),
}
"""A patch `(module, old text, new text)` for each of five areas."""


@pytest.mark.parametrize("area", FAULTS)
def test_the_patch_fits(area):
    module, old, new = FAULTS[area]
    assert patched(module, [(old, new)])


@pytest.fixture(scope="module")
def mongodb():
    mongod = find_mongod(install=False)
    if mongod is None:
        pytest.skip("mongod is not installed")
    with MongoDB(Topology.REPLICA_SET, mongod) as server:
        yield server


@pytest.fixture(scope="module")
def intact():
    with PSDB(Topology.REPLICA_SET) as server:
        yield server


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("area", FAULTS)
def test_the_tester_finds_the_fault(area, mongodb, intact, tmp_path):
    dbpath = tmp_path / "data"
    server = Server(["shardsvr", f"--dbpath={dbpath}", "--replSet=rs", "--durability=none"], dbpath)
    plant = f"from sim.planted.hook import plant; plant(({FAULTS[area]!r},))"
    start = "import sys; sys.path.append({tests!r}); {plant}; from psdb.cli import main; main()"
    server.program = ("-c", start.format(tests=str(ROOT / "tests"), plant=plant))
    with server, MongoClient(server.uri, directConnection=True) as client:
        client.admin.command("replSetInitiate")
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        with PSDB(Topology.REPLICA_SET, server.uri) as faulty:
            found = next(_differences(Judge(mongodb, faulty), Judge(mongodb, intact), area), None)
    assert found is not None
    print(f"found by {found.case.name}")


def _differences(judge, control, area):
    """Yield the differences that the intact server does not have."""
    for seed in range(BATCHES_MAX):
        for outcome in judge.judge_batch(generate(area, f"planted{seed}", sharded=False)):
            if outcome.verdict is Verdict.DIFFERS:
                if control.judge(outcome.collections, outcome.case).verdict is Verdict.AGREES:
                    yield outcome
