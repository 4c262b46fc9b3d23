"""PSDB's top layer: the command line, the server launcher, tools and test support."""

from psdb_base.version import PSDB_VERSION as __version__

__all__ = ["__version__"]
