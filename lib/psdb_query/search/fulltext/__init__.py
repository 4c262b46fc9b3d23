"""The full-text engine behind `$search` and `$searchMeta`.

`definition` parses an index definition, `index` writes documents to segments, and `query` runs the
`operators` on a snapshot of them. Importing any of these imports NumPy.
"""
