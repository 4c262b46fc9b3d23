"""A shard's part in laying a collection out anew; `psdb_configsvr.resharding` drives it."""
