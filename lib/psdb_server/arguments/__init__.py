"""Validation of command arguments, with MongoDB's errors."""
