"""A member's admissions and the middleware around its command handlers.

Admissions, and why they stand so:

primary
    Who is not the primary says so at once, not after it has waited for something.
history
    Slows writes down while the old versions that transactions may come for grow too large. Not
    those of transactions, for whose end others wait.
read time
    Waits until this member has applied what the client has seen. Before `ownership`, which is what
    the log says up to then.
profiling
    Marks what is to be noted, before anything of it has run.
ownership
    What a router relies on holds here. The last one that waits: reads begin with what it found.
raw data
    Time series have no buckets that `rawData` could show.
defaults
    The cluster's read concern and time limit, where a read brings none.
write block
    Users' writes are refused while `setUserWriteBlockMode` says so.

Layers of a write, the outermost first:

settle
    An answer (success, no-op, error, or the answer to a retry) waits until the log's end, as it
    stood when the command was executed, is committed: none rests on what may be undone.
fsync lock
    `fsync` with lock keeps writes out, and waits for those within. Inside `settle`, as a lock may
    be held while the log's end is committed.
turn
    One retryable write of a session at a time. Inside the fsync lock: who holds the turn must be
    able to go on, or a retry would wait for ever behind a write that waits for the lock.
"""
