"""The two phases of an import: checking the input, and writing it to a collection."""
