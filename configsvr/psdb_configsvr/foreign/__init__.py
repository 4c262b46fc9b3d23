"""Moving databases to and from foreign shards, which run MongoDB or another compatible engine."""
