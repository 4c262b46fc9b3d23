"""Change streams that are merged from the streams of several shards."""
