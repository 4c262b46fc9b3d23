"""Laying a collection out anew while it is used: another shard key, another shard, or no key."""
