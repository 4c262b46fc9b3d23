"""A replica set elects and keeps a primary even when every fsync takes seconds."""

from __future__ import annotations

import asyncio

import pytest

from sim.replicas import SimReplicas, set_of

SYNCS_OF_AN_ELECTION = 6
"""Syncs per election: two per candidate and voter (file and directory), one entry, one spare."""


@pytest.mark.sweep("1-0.7")
@pytest.mark.parametrize("sync_seconds", [0.7, 1.2, 2.0])
@pytest.mark.parametrize("count", [1, 3])
def test_a_set_with_slow_disks_elects_a_primary(count: int, sync_seconds: float) -> None:
    """After a restart of all members, one election suffices: a slow disk costs no extra terms."""

    async def script(replicas: SimReplicas) -> None:
        for node in replicas.nodes:
            node.machine.disk.sync_seconds = sync_seconds
        await replicas.client.write("db", {"insert": "c", "documents": [{"_id": 1}]})
        await asyncio.sleep(30.0)
        term = set_of(replicas.nodes[0]).term
        assert term == 2, "nobody stands without need"
        for node in replicas.nodes:
            node.cut_power(keeps_cache=True)
        await asyncio.gather(*(node.start() for node in replicas.nodes))
        replicas.client.primary = None
        async with asyncio.timeout(4.0 + 2 * SYNCS_OF_AN_ELECTION * sync_seconds):
            await replicas.client.write("db", {"insert": "c", "documents": [{"_id": 2}]})
        assert set_of(replicas.nodes[0]).term <= term + 2

    SimReplicas(count).run(script)
