"""Reads over several shards: merged cursors, pipelines in two halves."""
