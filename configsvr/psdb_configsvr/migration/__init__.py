"""Chunk migration, as coordinated by the config server."""
