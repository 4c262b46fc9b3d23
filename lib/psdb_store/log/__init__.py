"""The write-ahead log (journal), which is also the Raft log and the oplog.

This package holds its format, writing, reading, crash recovery and replay, and the Raft hard state.
"""
