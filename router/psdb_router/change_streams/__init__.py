"""Change streams over the shards of a cluster."""
