"""The full-text engine behind `$search` and `$searchMeta`.

`definition` parses an index definition, `contents` indexes documents into append-only `columns`,
and `query` runs the `operators` on a `snapshot`. Importing any of them imports NumPy.
"""
