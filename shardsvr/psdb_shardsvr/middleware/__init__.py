"""A member's admission checks and the middleware around its command handlers.

The admissions, in order:

primary
    Rejects a command that needs the primary. It comes first, so that the client does not wait.
read time
    Waits until this member has applied the client's cluster time. It precedes `ownership`, which
    must reflect the log up to that time.
prepare conflicts
    Makes a `linearizable` read wait for prepared transactions. A write waits in each statement.
profiling
    Marks the operation for the profiler before any of it runs, or else allows it to use lookups.
ownership
    Checks the placement of every collection that a routed request uses. The innermost middleware,
    `holding`, then holds them; see `psdb_shardsvr.sharding.acquisitions`.
raw data
    Rejects `rawData` on time series collections, which have no buckets.
defaults
    Applies the cluster's default read concern and time limit to a read that has none.
write block
    Rejects user writes while `setUserWriteBlockMode` is on.
departure
    Makes a removed shard drop its orphans before it takes a direct write.

The middleware around a write, outermost first:

direct access
    With `--auth`, refuses a user who has bypassed the routers. It also surrounds reads.
local database
    Runs a write to `local` on a replica set member's unreplicated engine, under the fsync lock.
settle
    Delays every reply (success, no-op, error or retry) until the log is committed up to its end at
    execution time, so that no reply depends on a write that may be rolled back.
fsync lock
    Blocks writes while `fsync` holds the lock. It is inside `settle`, so the lock can be taken
    while a write waits for its commit.
session checkout
    One retryable write per session at a time. It is inside the fsync lock,
        because a write that has checked out its session must be able to proceed. Otherwise a retry
        would be stuck behind a write that waits for the lock.
"""
