"""The vector search engine: exact nearest neighbor search over NumPy matrices."""
