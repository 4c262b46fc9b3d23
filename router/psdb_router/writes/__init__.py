"""Writes on sharded collections: batch splitting, writes without a shard key, and key updates."""
