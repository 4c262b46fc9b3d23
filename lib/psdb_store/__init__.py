"""The storage engine: write-ahead log, data files, MVCC records, indexes and transactions.

`engine` is the entry point. All files on disk are checksummed JSON lines.
"""
