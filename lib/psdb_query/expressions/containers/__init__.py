"""Operators on arrays, sets and objects."""
