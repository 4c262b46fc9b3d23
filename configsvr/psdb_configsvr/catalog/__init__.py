"""The sharding catalog: shards, databases, chunks and zones in the `config` database."""
