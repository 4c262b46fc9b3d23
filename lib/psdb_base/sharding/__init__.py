"""Shard keys, their hashes, and the versions of routing information."""
