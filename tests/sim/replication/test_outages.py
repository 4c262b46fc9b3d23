"""A replica set recovers from a network outage that drops all packets and closes no connection."""

from __future__ import annotations

import asyncio

import pytest

from sim.replicas import SimReplicas, set_of

pytestmark = pytest.mark.long

BACK_SECONDS_MAX = 5.0
"""The time to reconnect and to hold an election, whose timeout is 1 to 1.5 s."""


@pytest.mark.parametrize("outage_seconds", [5.0, 14.0, 31.0, 55.0])
def test_a_primary_is_elected_soon_after_an_outage(outage_seconds: float) -> None:
    async def script(replicas: SimReplicas) -> None:
        replicas.fabric.conditions.back_off = True
        names = [node.name for node in replicas.nodes]
        for one in names:
            for other in names:
                if one < other:
                    replicas.fabric.cut(one, other)
        await asyncio.sleep(outage_seconds)
        assert not any(set_of(node).is_primary for node in replicas.nodes)
        replicas.fabric.heal()
        seconds = await replicas.until(
            lambda: any(set_of(node).is_primary for node in replicas.nodes)
        )
        assert seconds < BACK_SECONDS_MAX
        await replicas.settled()
        await replicas.client.write("db", {"insert": "c", "documents": [{"_id": 1}]})

    SimReplicas(3, seed=int(outage_seconds)).run(script)
