"""The version of text analysis. A stored index of another version is rebuilt."""

from __future__ import annotations

import unicodedata
from functools import cache
from importlib import metadata
from typing import Final

import regex

SOURCE_DIGEST: Final = "6b05df83ceac"
"""A digest of the code that turns documents into terms. A test fails until it is updated."""


@cache
def analysis_version() -> str:
    """Return the versions of that code, of its Unicode tables and of the Snowball stemmers."""
    try:
        stemmers = metadata.version("snowballstemmer")
    except metadata.PackageNotFoundError:  # a bundled application may have no metadata
        stemmers = "unknown"
    return f"{SOURCE_DIGEST} {unicodedata.unidata_version} {regex.__version__} {stemmers}"
