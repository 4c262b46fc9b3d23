"""Shard key validation and the initial chunk layout, shared by sharding and resharding."""
