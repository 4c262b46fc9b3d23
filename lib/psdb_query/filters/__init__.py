"""Query filters: the parser, syntax tree and evaluators for MongoDB's match expressions.

`compile_filter` returns a `Filter`. Its `matches` attribute is a compiled predicate, and its `tree`
is the syntax tree that the planner, the router and upserts analyze.
"""

from psdb_query.filters.filter import Filter, compile_filter

__all__ = ["Filter", "compile_filter"]
