"""The query router, PSDB's mongos: routes each command to its shards and merges the results."""
