"""The version of PSDB. The package metadata is built from this file."""

from typing import Final

PSDB_VERSION: Final = "0.11.0.dev0"
