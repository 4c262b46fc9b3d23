"""The time from which a stream with `startAtOperationTime` returns events.

A client notes an `operationTime`, reads a collection, and watches it from that time. Every write
that the read missed must be in the stream. The events of a prepared transaction have its commit
timestamp, but its writes become visible only when its `commit` entry is committed, and the shard
hands out later times meanwhile. The stream therefore starts at the commit timestamp of the
earliest transaction that was still invisible at the requested time.

It returns all events from there, and not only those of the transaction. A later write to the same
document on another shard must follow them, and resuming after one of them must continue the same
stream.

The log shows what was invisible at a time: the first entry at or after it records the commit
index and the oldest undecided transaction. A time from another shard can be later than the end of
the log, so a read that may miss a decided transaction appends such an entry (`record_read`).
"""

from __future__ import annotations

from psdb_base.scheduling.pausing import yield_point
from psdb_shardsvr.change_streams.feed import Feed
from psdb_store.engine import Engine
from psdb_store.log.entry import LogEntry


def has_unapplied_commit(engine: Engine) -> bool:
    """Return whether a transaction's `commit` entry is in the log, but has not taken effect."""
    return any(one.decided for one in engine.state.prepared.known.values())


def record_read(engine: Engine) -> None:
    """Append a no-op if the log would not show that a read at this time misses a transaction."""
    is_behind = engine.state.last_at < engine.clock.number
    if is_behind and has_unapplied_commit(engine) and engine.writer.refusal is None:
        engine.writer.append_noop()


async def start_time(engine: Engine, feed: Feed, scope: str, requested: int) -> int:
    """Return the time at which a stream on `scope` starts, which is not after `requested`."""
    if requested > engine.clock.number + 1:  # no read has happened at that time yet
        return requested
    # An undecided transaction commits at its prepare timestamp at the earliest. Those that end
    # during the search of the log must be counted, so this comes first.
    pending = [
        one.decided or one.at
        for one in engine.state.prepared
        if one.decided is not None and (not scope or one.concerns(scope))
    ]
    start = min([requested, *pending])
    index = await _commit_index_at(engine, requested)
    while entries := await feed.read(index):
        for entry in entries:
            if entry.time >= requested and not 0 < entry.undecided < requested:
                return start
            if entry.transaction is not None and scope in entry.scopes:
                start = min(start, entry.span.first)
        index = entries[-1].index
        await yield_point()
    return start


async def _commit_index_at(engine: Engine, time: int) -> int:
    """Return the index of the last entry that had certainly taken effect at a cluster time."""
    versions = engine.versions
    if time <= versions.committed_at:
        (following,) = await engine.log_reader.read(await engine.log_reader.index_before(time), 1)
        index = following.commit
    else:
        line = next((entry.line for entry in versions.tail if entry.at >= time), None)
        index = versions.commit_index if line is None else LogEntry.parse(line).commit
    return max(index, engine.journal.first_index - 1)
