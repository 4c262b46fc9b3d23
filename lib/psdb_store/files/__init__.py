"""Checkpointed data on disk: data files, the manifest, compaction and Raft snapshots."""
