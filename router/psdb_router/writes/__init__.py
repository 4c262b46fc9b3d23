"""Writes over several shards: batches split by shard, writes without the shard key."""
