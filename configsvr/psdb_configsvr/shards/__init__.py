"""Requests from the config server to the shards that take part in a catalog change."""
