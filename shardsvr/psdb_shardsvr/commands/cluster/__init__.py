"""Commands for replica sets, shards and resharding."""
