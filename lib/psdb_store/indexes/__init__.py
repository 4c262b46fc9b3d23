"""Indexes: specifications, keys by kind, trees, builds."""
