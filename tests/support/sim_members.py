"""Sends commands to individual members of a simulated replica set."""

from __future__ import annotations

import contextlib

from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.replicas import address
from sim.workloads.replica_scenario import PORT


async def command(replicas, node, body, db="admin"):
    client = replicas.connect(node)
    try:
        return await client.members[node.name, PORT].command(db, body)
    finally:
        await client.close()


async def insert(replicas, node, id_):
    reply = await command(replicas, node, {"insert": "c", "documents": [{"_id": id_}]}, "db")
    assert reply["n"] == 1


async def force(replicas, on, nodes, **options):
    rows = [
        {"_id": replicas.nodes.index(node), "host": address(node), **options.get(node.name, {})}
        for node in nodes
    ]
    config = {"_id": "rs0", "version": 1, "members": rows}
    await command(replicas, on, {"replSetReconfig": config, "force": True})


def ids_in(engine):
    c = engine.collection("db", "c")
    return set() if c is None else {record.peek()["_id"] for record in c.scan(None, 10**6)}


def ids(node):
    return ids_in(node.member.engine)


@contextlib.asynccontextmanager
async def standalone(node):
    make, node.make = node.make, lambda world: Member(world, MEMBER_COMMANDS, {}, "/data")
    await node.start()
    yield
    await node.stop()
    node.make = make
