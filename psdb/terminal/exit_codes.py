"""Process exit codes, which match mongod's."""

from typing import Final

EXIT_FAILED: Final = 1
EXIT_BAD_OPTIONS: Final = 2
EXIT_CANNOT_LISTEN: Final = 48
EXIT_CANNOT_OPEN: Final = 100
EXIT_INTERRUPTED: Final = 130
"""The shell's convention for a process that SIGINT ended."""
