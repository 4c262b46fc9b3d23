"""The `psdb` command line: option parsing, configuration files and terminal output."""

from psdb.cli.program import main

__all__ = ["main"]
