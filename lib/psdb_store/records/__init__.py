"""Records in memory: versions, collections, sessions, the catalog."""
