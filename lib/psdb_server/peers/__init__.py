"""Channels to shards and config servers: monitoring, server selection, pools and retries."""
