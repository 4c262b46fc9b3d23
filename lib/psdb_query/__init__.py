"""The MongoDB query language as pure functions: filters, updates, projections and pipelines."""
