"""The build information that `mongod --version` prints and that a server logs at startup."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import Version
from psdb_base.version import PSDB_VERSION


def build_info(version: Version) -> Document:
    return {
        "version": version.release,
        "gitVersion": "psdb",
        "modules": [],
        "allocator": "python",
        "psdb": {"version": PSDB_VERSION},
    }
