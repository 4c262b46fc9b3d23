"""Compass's parser reads the plans of generated queries, in every placement of their data."""

from __future__ import annotations

import json
import subprocess

import pytest
from bson import json_util

from parity.reads.scenarios import Scenario
from parity.reads.scripts import READS
from parity.servers import PSDB
from psdb.compat.cases import Topology
from support.sources import ROOT

PARSER = ROOT / "node_modules/@mongodb-js/explain-plan-helper"
SCRIPT = """
const { ExplainPlan } = require(process.argv[1]);
const plans = JSON.parse(require("fs").readFileSync(0)).map((reply) => new ExplainPlan(reply));
console.log(JSON.stringify(plans.map((plan) => ({ ...plan.serialize(), originalExplainData: 0 }))));
"""
pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(not PARSER.exists(), reason="the parser is missing: run tests/tools.sh"),
]


def check_plans(client, script):
    replies = []
    for database, command in script:
        if next(iter(command)) not in READS:
            client[database].command(command)
            continue
        for verbosity in ("queryPlanner", "allPlansExecution"):
            reply = client[database].command("explain", command, verbosity=verbosity, check=False)
            assert reply["ok"] or not client[database].command(command, check=False)["ok"], reply
            replies += [(verbosity, reply)] * bool(reply["ok"])
    text = json_util.dumps([reply for _, reply in replies])
    plans = json.loads(subprocess.check_output(["node", "-e", SCRIPT, PARSER], input=text.encode()))
    for (verbosity, reply), plan in zip(replies, plans, strict=True):
        if verbosity != "queryPlanner":
            assert None not in (plan["nReturned"], plan["totalDocsExamined"]), reply
            names = {each["index"] for each in plan["usedIndexes"]} - {None, "_id_"}
            assert all(repr(name) in repr(reply) for name in names), names
    assert any(plan["isCollectionScan"] for plan in plans)
    assert any(each["index"] for plan in plans for each in plan["usedIndexes"])
    client.drop_database("reads")


def scripts(*, sharded):
    scenarios = map(Scenario, range(100))
    return (each.placed for each in scenarios if each.sharded == sharded and not each.is_large)


@pytest.mark.parametrize("topology", Topology)
@pytest.mark.timeout(480)  # a cluster needs over a minute of a core
def test_the_parser_reads_generated_plans(topology):
    with PSDB(topology) as server:
        check_plans(server.client, next(scripts(sharded=False)))
        if topology is Topology.SHARDED:
            for script, _ in zip(scripts(sharded=True), range(2), strict=False):
                check_plans(server.client, script)
