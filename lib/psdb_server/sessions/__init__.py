"""Logical sessions and the cursors and transaction arguments that belong to them."""
