"""Index bounds: the key ranges that a filter can match."""
