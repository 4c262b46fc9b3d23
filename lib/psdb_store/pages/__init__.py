"""Paged collections, whose indexes and record directory are on disk and read through the cache."""
