"""Locks, ownership and descriptors of real files."""
