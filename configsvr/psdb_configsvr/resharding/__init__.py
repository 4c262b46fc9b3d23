"""Online resharding: change a collection's shard key, move it to another shard, or unshard it."""
