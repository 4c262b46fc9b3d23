"""Routing to foreign shards, which run MongoDB or another compatible engine instead of PSDB.

`psdb_configsvr.foreign` moves databases to and from such shards.
"""
