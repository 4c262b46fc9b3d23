"""Vectorized expressions. `psdb_query.expressions.table.VECTORIZED` lists the kernels."""
