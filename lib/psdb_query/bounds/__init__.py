"""Index bounds: the ranges of index keys that can match a filter.

`intervals` derives the bounds of one field, `index` combines them for an index, and `ranges`
converts them to ranges of encoded keys for a scan.
"""
