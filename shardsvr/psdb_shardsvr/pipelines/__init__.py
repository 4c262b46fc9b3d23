"""The I/O of aggregation pipelines on a member: sources, output stages and spill files."""
