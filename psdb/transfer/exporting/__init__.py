"""Export: querying a collection and writing the results to a file."""
