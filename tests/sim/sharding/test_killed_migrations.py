"""`killOp` on the donor aborts a chunk migration until its commit begins, and loses no write."""

from __future__ import annotations

import asyncio

import pytest

from psdb_base.errors import Code
from psdb_shardsvr.migration.donor import MigrationSource
from sim.operations.scripted import DB, NS, A, B, scripted

INSERT = {"insert": "c", "documents": [{"k": 15}]}
ABORTS_AFTER = {
    "wait_for_writers": True,
    "_start_recipient": True,
    "_clone": True,
    "_catch_up": True,
    "_wait_for_alterations": True,
    "_commit": False,
}
"""The steps of a donor, and whether a kill that follows one still aborts the migration."""


@pytest.mark.long
@pytest.mark.parametrize("step", ABORTS_AFTER)
@scripted
async def test_a_kill_after_each_step(cluster, step, monkeypatch):
    await cluster.shard([{"k": k} for k in range(20)], [10])
    run, donor, writes = getattr(MigrationSource, step), cluster.direct(cluster.primary(A)), []

    async def run_and_kill(source, *arguments):
        await run(source, *arguments)
        writer = cluster.router_client().inner  # which waits, if the critical section has begun
        writes.append(asyncio.ensure_future(writer.command(DB, INSERT)))
        await donor.command("admin", {"killOp": 1, "op": source.op.opid})

    with monkeypatch.context() as patch:
        patch.setattr(MigrationSource, step, run_and_kill)
        reply = await cluster.reply("admin", moveChunk=NS, find={"k": 10}, to=B)
    assert [one["n"] for one in await asyncio.gather(*writes)] == [1]
    if ABORTS_AFTER[step]:
        assert (reply.get("code"), await cluster.owned()) == (Code.INTERRUPTED, {A: 21})
        await cluster.until(lambda: not cluster.part(B) or cluster.part(B).count == 0, 1000)
        await cluster.move(10, B)
    assert await cluster.owned() == {A: 10, B: 11}
