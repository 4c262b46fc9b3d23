"""Data movement between shards: chunk migration, `movePrimary` and range deletion."""
