"""Concurrency control for writes: admission, the fsync lock, session checkout, `wtimeout`."""
