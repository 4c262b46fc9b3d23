"""Operators that convert between types, text and binary data."""
