"""Aggregation expressions: `core` compiles, `table` names the families, one module a family."""
