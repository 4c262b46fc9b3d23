"""The catalog cache: the placement of databases, collections and chunks, and shard targeting."""
