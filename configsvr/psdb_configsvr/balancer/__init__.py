"""The balancer, which moves chunks so that shards hold similar amounts of data."""
