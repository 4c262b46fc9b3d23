"""Foreign shards, which run another engine: moving whole databases to and from them."""
