"""An operator who knows only what `psdb status` prints, and does exactly that."""

from __future__ import annotations

import asyncio
import contextlib
import random

from psdb_server.diagnostics import findings, survey, verdict
from psdb_server.diagnostics.findings import Finding, Kind
from psdb_server.diagnostics.survey import Answer
from sim.hosts.deployment import admin
from sim.loop import PowerLost
from sim.replicas import set_of
from sim.workloads.workload import expect
from sim.world import SimClock
from support.pasting import next_command


async def status(cluster, *seeds, check=False):
    """Return `writable` and `findings` as `psdb status` does, on a machine without DNS faults."""

    async def ask(address):
        with contextlib.suppress(PowerLost):
            if (node := cluster.node_at(address)) and node.node:
                hello = await admin(node, {"hello": 1})
                health = await admin(node, {"psdbHealth": 1, "check": check})
                return Answer.of(address, hello, health)
        return Answer(address, failure=Finding(Kind.UNREACHABLE, address, "it is off", "Start it"))

    answers = await survey.ask_all(map(cluster.host, seeds), ask)
    is_writable, found, _ = verdict.reach(answers, SimClock(cluster.fabric.loop).now_ms())
    return {"writable": is_writable, "findings": findings.documents(found)}


async def run_command(cluster, finding):
    """Run the `mongosh` command of a finding, on the server that it names."""
    node, replies = cluster.node_at(finding["runOn"]), []
    while command := next_command(finding["command"], replies):
        replies.append(await admin(node, command))


def is_force(finding):
    return "force: true" in finding["command"]


async def apply_one(cluster, group):
    """Apply the least drastic remedy that is named, and return its kind, or ""."""
    found = (await status(cluster, *group.nodes))["findings"]
    for finding in found:
        if finding["kind"] in findings.SILENT:
            if (node := cluster.node_at(finding["member"])) and not node.is_on:
                await node.start()
                return finding["kind"]
    for finding in found:
        if finding["command"] and finding["kind"] in ("fullArbiter", "lostVoters", "removed"):
            await run_command(cluster, finding)
            return finding["kind"]
    return ""


async def consult(cluster, group, seed):
    """Ask for advice through one server, check that it is safe, and return its commands."""

    def primary():
        node = group.primary
        return node and node.member.replica_set and (node, set_of(node).term)

    before = primary()
    found = (await status(cluster, seed))["findings"]
    own = findings.documents(seed.node.findings() if seed.node else ())
    expect(not any(map(is_force, own)), f"{seed.name} advises a force from its own view")
    for finding in filter(is_force, found):
        expect(finding["loses"], f"{finding} does not state its loss")
        if finding["member"] == group.name or seed is not cluster.router:
            expect(not before or before != primary(), f"{finding} is advised beside a primary")
    return [one for one in found if one["command"] and one["kind"] != "notInitiated"]


async def keep_consulting(trial):
    """Ask any server at any moment, while the faults are being injected."""
    rng = random.Random(f"operator {trial.plan.seed}")
    while True:
        await asyncio.sleep(rng.expovariate(1.0))
        cluster, group = rng.choice(trial.groups)
        await consult(cluster, group, rng.choice(group.nodes))
