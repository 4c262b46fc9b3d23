"""Access to databases on shards that run another engine (moved by `psdb_configsvr.foreign`)."""
