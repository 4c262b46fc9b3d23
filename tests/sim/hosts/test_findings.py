"""Each problem is named with its cause and its remedy."""

from __future__ import annotations

import asyncio

import pytest

from psdb_server.diagnostics.prometheus import exposition
from sim.hosts import remedies
from sim.hosts.deployment import ARBITER, Shape, admin
from sim.hosts.faults import name_of
from sim.hosts.scripted import THREE, finding, insert, play
from sim.replicas import set_of


@pytest.mark.long
def test_the_primary_reports_a_full_arbiter_and_warns_of_it_before():
    async def script(trial, cluster, one, two, arbiter):
        await asyncio.sleep(1)
        two.cut_power()
        kinds = set()
        while not set_of(arbiter).is_full:
            kinds |= {found.kind for found in one.node.findings()}
            write = asyncio.ensure_future(insert(one, pad="x" * 1000))
            await asyncio.sleep(1)
        assert {"fillingArbiter", "lagNearJournalEnd"} <= kinds
        found = await finding(trial, one, "fullArbiter")
        assert (found["severity"], found["runOn"]) == ("error", cluster.host(arbiter))
        assert found in (await admin(one, {"replSetGetStatus": 1}))["findings"]
        assert not (await admin(one, {"psdbHealth": 1, "check": True}))["writable"]
        metrics = exposition((await admin(one, {"getDiagnosticData": 1}))["data"], {})
        labels = f'kind="fullArbiter",member="{found["member"]}",severity="error"'
        assert f"mongodb_ss_health_findings{{{labels}}} 1" in metrics
        await remedies.run_command(cluster, found)
        await write
        await insert(one)

    play(script, Shape({"rs0": [{}, {}, ARBITER]}, short_logs=True))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["unresolvedName", "refusedLogin", "unreachable"])
def test_the_cause_of_a_silent_member_reaches_the_router(kind):
    async def script(trial, cluster, one, two, three):
        three.cut_power()
        if kind == "unresolvedName":
            trial.fabric.names.unanswered.add(name_of(cluster, three))
        elif kind == "refusedLogin":
            three.machine.keys = (b"another",)
            await three.start()
        await finding(trial, one, kind)
        await asyncio.sleep(2)
        reply = await admin(cluster.router, {"psdbHealth": 1, "check": True})
        rows = [(row["kind"], row["member"], row["severity"]) for row in reply["findings"]]
        assert (reply["writable"], rows) == (True, [(kind, cluster.host(three), "warning")])
        two.cut_power()
        await asyncio.sleep(4)
        reply = await admin(cluster.router, {"psdbHealth": 1, "check": True})
        assert (reply["writable"], reply["findings"][0]["kind"]) == (False, "noMajority")

    play(script, Shape({"rs0": THREE, "config": [{}]}, key=b"key"))
