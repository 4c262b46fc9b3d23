"""The way to shards and config servers: topology, server selection, requests."""
