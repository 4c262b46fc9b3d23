"""The vector search engine: exact nearest neighbor search over the matrices of segments."""
