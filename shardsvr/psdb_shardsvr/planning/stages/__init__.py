"""Execution stages: the pull-based iterators that run a query plan."""
