"""Aggregation pipelines that run on the router, over documents read from the shards."""
