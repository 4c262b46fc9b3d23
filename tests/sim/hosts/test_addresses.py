"""Reused and exchanged addresses: a member is its data directory, wherever that runs."""

from __future__ import annotations

import asyncio

import pytest

from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.replicas import SimReplicas, address
from sim.test_forced_reconfiguration import command, insert


@pytest.mark.parametrize("name", ["other", "rs0"])
def test_another_sets_primary_at_a_dead_members_address_changes_nothing(name):
    async def script(replicas):
        one, two, dead = replicas.nodes
        dead.wipe()
        options = {"replication": {"replSetName": name}}
        dead.make = lambda world: Member(world, MEMBER_COMMANDS, options, "/data")
        await dead.start()
        config = {"_id": name, "members": [{"_id": 0, "host": address(dead)}]}
        await command(replicas, dead, {"replSetInitiate": config})
        await asyncio.sleep(6)
        for node, state in ((one, 1), (two, 2), (dead, 1)):
            status = await command(replicas, node, {"replSetGetStatus": 1})
            assert status["myState"] == state
        await insert(replicas, one, 1)

    SimReplicas(3).run(script)
