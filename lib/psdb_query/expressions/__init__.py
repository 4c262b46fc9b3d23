"""Aggregation expressions.

`core` is the compiler, `table` maps operator names to modules, and most other modules implement one
family of operators.
"""
