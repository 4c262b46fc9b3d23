"""Extraction of tar archives on every supported Python."""

from __future__ import annotations

import tarfile
from pathlib import Path


def open_archive(path: Path) -> tarfile.TarFile:
    """Open an archive with the `data` extraction filter, which exists from Python 3.11.4."""
    archive = tarfile.open(path)  # noqa: SIM115 -- the caller closes it
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    return archive
