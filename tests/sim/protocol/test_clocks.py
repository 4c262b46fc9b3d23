"""A wrong wall clock decides no order, and suspends no limit."""

from __future__ import annotations

from msgspec.structs import replace

from sim.operations.scripted import A, scripted

HOUR_MS = 3_600_000


@scripted
async def test_the_journal_is_trimmed_after_a_clock_is_set_back(cluster):
    shard = cluster.primary(A)
    journal = shard.member.engine.journal
    journal.options = replace(journal.options, segment_bytes=10_000, oplog_bytes=50_000)
    for shard.machine.clock.skew_ms in (8 * HOUR_MS, 0):
        for _ in range(20):
            await cluster.data(insert="c", documents=[{"text": "x" * 10_000}])
    await cluster.direct(shard).command("admin", {"fsync": 1})
    assert journal.size_bytes < 100_000
