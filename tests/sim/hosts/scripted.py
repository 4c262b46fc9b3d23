"""Scripted tests on the deployments of the hosts scenario, under its invariant checks."""

from __future__ import annotations

import asyncio

from sim.hosts.deployment import Shape, admin
from sim.hosts.scenario import HostsScenario
from sim.workloads.replica_workload import DB

THREE = [{}, {}, {}]


def play(script, *shapes):
    """Run `script(trial, cluster, *members of its first set)`. A list stands for a lone set."""

    async def main():
        await trial.start()
        cluster, group = trial.groups[0]
        async with asyncio.timeout(600):
            await script(trial, cluster, *group.nodes)

    shapes = [Shape({"rs0": one}) if isinstance(one, list) else one for one in shapes]
    trial = HostsScenario(1, shapes=shapes)
    trial.main = main
    trial.run()


async def insert(node, count=1, collection="docs", **fields):
    reply = await admin(node, {"insert": collection, "documents": [fields] * count}, DB)
    assert (reply["n"], reply.get("writeErrors")) == (count, None)
    assert "writeConcernError" not in reply


async def count_on(node, collection="docs"):
    find = {"find": collection, "batchSize": 1000, "$readPreference": {"mode": "nearest"}}
    return len((await admin(node, find, DB))["cursor"]["firstBatch"])


async def finding(trial, node, kind):
    """Wait for a finding of some kind, and return it as `serverStatus` does."""
    await trial.within(30, lambda: any(one.kind == kind for one in node.node.findings()))
    rows = (await admin(node, {"serverStatus": 1}))["health"]["findings"]
    assert kind in [row["kind"] for row in rows]
    return next(row for row in rows if row["kind"] == kind)


def logged(node, text):
    return [line for line in node.machine.log.lines if text in line]
