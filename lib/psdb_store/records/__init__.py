"""The in-memory state: catalog, collections, MVCC record versions, caches and session records."""
