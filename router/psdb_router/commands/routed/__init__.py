"""Handlers of the commands that need more than forwarding to one shard; `routes` lists them."""
