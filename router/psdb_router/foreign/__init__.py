"""Databases on shards of another engine; `psdb_configsvr.foreign` moves them there and back."""
