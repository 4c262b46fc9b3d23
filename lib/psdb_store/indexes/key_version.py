"""The version of the code that makes index keys. Stored indexes of another version are rebuilt."""

from __future__ import annotations

import sys
import unicodedata
from typing import Final

from psdb_base import libraries
from psdb_base.version import PSDB_VERSION
from psdb_query.collation.spec import sort_key_version
from psdb_store.indexes.btree import LEAF_ENTRIES
from psdb_store.pages.directory import PAGE_RECORDS
from psdb_store.records.collection import Collection

FORMAT: Final = 5
"""Increase this when a key or the layout of a page changes. `test_key_version.py` checks that."""


def key_version(c: Collection) -> str:
    """Return the versions of everything that a collection's pages depend on."""
    versions = [FORMAT, PSDB_VERSION, sys.byteorder, unicodedata.unidata_version]
    versions += LEAF_ENTRIES, PAGE_RECORDS
    indexes = c.indexes.values()
    if c.collation is not None or any(index.collation is not None for index in indexes):
        versions.append(sort_key_version())
    if any(index.kind == "text" for index in indexes):
        versions.append(libraries.metadata.version("snowballstemmer"))
    return " ".join(map(str, versions))
