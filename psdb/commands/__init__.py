"""One module for each command; see `psdb.cli.program`."""
