"""Replica sets: the Raft integration, membership, heartbeats, write concern and the oplog."""
