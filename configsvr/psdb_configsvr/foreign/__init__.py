"""Shards of another engine: they hold whole databases, and get the commands of any client."""
