"""The faults of operators and clients. They have the signature of those in `faults`.

Several leave one member with a stale view. The operator then runs whatever is advised through that
member, and also forces a configuration on it unasked. No acknowledged write may be lost.
"""

from __future__ import annotations

import asyncio
import contextlib

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_wire.frames import build_op_msg
from sim.hosts import remedies
from sim.hosts.deployment import admin, force
from sim.hosts.faults import build_index_alone, recover_fully, restart
from sim.replicas import set_of
from sim.workloads.workload import expect


async def _spare_member(trial, group):
    """Return an electable secondary that a whole set can do without, or None."""
    await recover_fully(trial)
    if group.fields is None or len(set_of(group.primary).config.voters) < 3:
        return None
    plain = [node for node in group.nodes if not group.fields[node.name]]
    return trial.rng.choice([node for node in plain if node is not group.primary])


@contextlib.asynccontextmanager
async def _keeping_a_write(trial, group):
    """Commit a write, which the set must have when it has recovered from the block."""
    marker = {"_id": trial.loop.time()}
    await admin(group.primary, {"insert": "markers", "documents": [marker]}, "admin")
    yield
    await trial.recover()
    reply = await admin(group.primary, {"count": "markers", "query": marker}, "admin")
    expect(reply["n"] == 1, f"{group.name} has lost an acknowledged write")


async def _act_on(trial, cluster, group, stale):
    await asyncio.sleep(trial.rng.choice([0, 1, 4]))
    for finding in await remedies.consult(cluster, group, stale):
        trial.note(f"the operator runs {finding['command']} on {finding['runOn']}")
        await remedies.run_command(cluster, finding)
    with contextlib.suppress(MongoError):
        await force(stale)


async def rolling_index_build(trial, cluster, group):
    if node := await _spare_member(trial, group):
        await build_index_alone(node)
        async with _keeping_a_write(trial, group):
            await _act_on(trial, cluster, group, node)
            node.wipe()
            await node.start()


async def wrong_key(trial, cluster, group):
    if cluster.shape.key and (node := await _spare_member(trial, group)):
        node.machine.keys = (b"wrong",)
        await restart(node)
        async with _keeping_a_write(trial, group):
            await _act_on(trial, cluster, group, node)
            node.machine.keys = (cluster.shape.key,)
            await restart(node)


async def return_after_force(trial, cluster, group):
    """Start a member that a forced configuration has left out."""
    if node := await _spare_member(trial, group):
        rows = set_of(node).config.members
        kept = [row.id for row in rows if row is not set_of(node).own]
        node.cut_power()
        await force(group.primary, *kept)
        await trial.within(30, lambda: group.primary)
        async with _keeping_a_write(trial, group):
            await node.start()
            with contextlib.suppress(MongoError):  # the primary may be admitting another member
                await _act_on(trial, cluster, group, node)


async def outlive_the_voters(trial, cluster, group):
    """Leave only a voter that is behind, and a member without a vote that has every write."""
    if not group.having("votes") or not (node := await _spare_member(trial, group)):
        return
    (nonvoter,) = group.having("votes")
    node.cut_power()
    async with _keeping_a_write(trial, group):
        ours, theirs = nonvoter.member.engine.journal, group.primary.member.engine.journal
        if await trial.within(5, lambda: ours.durable.index == theirs.end.index):
            for other in group.running:
                other.cut_power()
            await restart(node, nonvoter)
            await _act_on(trial, cluster, group, node)


async def paste_advice(trial, cluster, group):
    """Run what is advised under the current faults, unless it states a loss that is real."""
    seed = trial.rng.choice([*group.nodes, cluster.router or group.nodes[0]])
    for finding in await remedies.consult(cluster, group, seed):
        if not finding["loses"] or all(node.node for node in cluster.nodes):
            trial.note(f"the operator runs {finding['command']} on {finding['runOn']}")
            with contextlib.suppress(MongoError):
                await remedies.run_command(cluster, finding)


async def drop_client(trial, cluster, _group):
    """Disconnect during an update of many documents, which runs to its end if it has arrived.

    Work takes no simulated time, so a transaction holds the update up at one of the documents.
    """
    await trial.recover()
    rng, group = trial.rng, next(iter(cluster.groups.values()))
    entry, db, batch = cluster.router or group.primary, "dropped", {"batch": trial.loop.time()}
    if cluster.router:
        await admin(entry, {"enableSharding": db, "primaryShard": group.name})
    await admin(entry, {"insert": "c", "documents": [batch | {"n": n} for n in range(10)]}, db)
    session = {"lsid": {"id": Binary(rng.randbytes(16), 4)}, "txnNumber": Int64(1)}
    session["autocommit"] = False
    hold = {"q": batch | {"n": rng.randrange(10)}, "u": {"$set": {"held": True}}}
    await admin(entry, {"update": "c", "updates": [hold], "startTransaction": True, **session}, db)
    update = {"update": "c", "updates": [{"q": batch, "u": {"$inc": {"x": 1}}, "multi": True}]}
    message = build_op_msg(1, 0, encode(update | {"$db": db}))
    is_whole = rng.random() < 0.8
    wire = await cluster.client().members[entry.name, entry.port]._connected()
    wire.transport.write(message if is_whole else message[: rng.randrange(1, len(message))])
    await asyncio.sleep(1)
    rng.choice([wire.transport.close, wire.transport.abort])()
    await asyncio.sleep(1)
    await admin(entry, {"abortTransaction": 1, **session})
    await asyncio.sleep(1)
    count = (await admin(entry, {"count": "c", "query": batch | {"x": 1}}, db))["n"]
    expect(count == 10 * is_whole, f"a dropped client's update has changed {count} of 10 documents")


MISTAKES = (
    drop_client, outlive_the_voters, paste_advice, return_after_force, rolling_index_build,
    wrong_key,
)  # fmt: skip
