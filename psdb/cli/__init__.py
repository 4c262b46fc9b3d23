"""The `psdb` command line."""

from psdb.cli.program import main

__all__ = ["main"]
