"""Vectorized execution: filters, expressions and stages that work on NumPy columns.

The row implementation in the other packages defines every result. Code here either produces the
same result or raises `UnsupportedError`, and the caller then runs the row implementation on the
same batch. See docs/internals/vectorized-execution.md.

Every module of this package imports NumPy, so other packages import them on first use.
"""
