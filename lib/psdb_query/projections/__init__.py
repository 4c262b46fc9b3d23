"""Projection internals: the parser (`parse`), its syntax tree (`tree`) and execution (`execute`).

Other code uses `psdb_query.projection`.
"""
