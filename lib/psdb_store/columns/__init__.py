"""The column cache: fields of stored documents as NumPy arrays, for vectorized scans.

Only `budget` may be imported without loading NumPy.
"""
