"""Search indexes and their queries: `$vectorSearch`, `$search` and `$searchMeta`."""
