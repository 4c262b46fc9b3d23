"""Floor 3: the query language as pure functions: filters, updates, projections, stages."""
