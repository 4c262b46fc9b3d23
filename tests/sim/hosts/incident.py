"""The frame of a remedy's test: a deployment with acknowledged writes, which must recover whole."""

from __future__ import annotations

import asyncio

import pytest

from sim.hosts import remedies
from sim.hosts.deployment import admin
from sim.hosts.scripted import THREE, insert, play
from sim.workloads.replica_workload import DB


class Incident:
    """One deployment, as its operator sees it.

    Attributes:
        seeds: The servers that the operator passes to `psdb status`.
    """

    def __init__(self, trial, cluster):
        self.trial, self.cluster, self.group = trial, cluster, trial.groups[0][1]
        self.seeds = [cluster.router] if cluster.router else self.group.nodes[::-1]
        self.acknowledged = 0
        self.seen = set()

    @property
    def entry(self):
        return self.cluster.router or self.group.primary

    async def write(self, count=50, **fields):
        await insert(self.entry, count, **fields)
        self.acknowledged += count

    async def status(self):
        return await remedies.status(self.cluster, *self.seeds, check=True)

    async def _until(self, condition):
        for _ in range(120):
            if result := condition(status := await self.status()):
                return result
            await asyncio.sleep(0.5)
        raise AssertionError(f"the status stays {status}")

    async def finding(self, kind, *, writable=None, command=False):
        """Wait for a finding. `command` is whether it must have one."""

        def match(status):
            rows = status["findings"] if writable in (None, status["writable"]) else ()
            return [row for row in rows if (row["kind"], bool(row["command"])) == (kind, command)]

        found = (await self._until(match))[0]
        self.seen.add(kind)
        return found

    async def paste(self, kind, *, writable=None):
        """Wait for a finding, and run its command as printed."""
        found = await self.finding(kind, writable=writable, command=True)
        await remedies.run_command(self.cluster, found)
        return found

    async def expect_no_command(self):
        await asyncio.sleep(4)
        for seed in self.group.running:
            assert not await remedies.consult(self.cluster, self.group, seed)

    async def expect_writes(self):
        await self._until(lambda status: status["writable"])
        await self.write(1)
        count = (await admin(self.entry, {"count": "docs", "query": {"_id": {"$ne": 0}}}, DB))["n"]
        assert count == self.acknowledged, f"{count} of {self.acknowledged} documents are left"

    async def expect_recovery(self):
        await self._until(lambda status: status == {"writable": True, "findings": []})
        await self.expect_writes()


def remedy(*kinds, shape=THREE):
    """Turn `script(incident, *members)` into the test of some kinds of findings.

    The script provokes them and applies their remedies. The deployment must then have no finding,
    commit a write, and have every write of `Incident.write`, including 50 from before the script.
    """

    def decorate(script):
        async def framed(trial, cluster, *members):
            incident = Incident(trial, cluster)
            await incident.write()
            await asyncio.sleep(1)
            await script(incident, *members)
            assert incident.seen >= set(kinds)
            await incident.expect_recovery()

        def test():
            play(framed, shape)

        test.kinds = kinds
        return pytest.mark.long(test)

    return decorate
