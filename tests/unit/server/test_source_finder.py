"""The import finder of PSDB's modules agrees with Python's, and declines everything else."""

from __future__ import annotations

import json
from importlib.machinery import PathFinder

import psdb
import psdb_base
from psdb.launch.imports import SourceFinder


def test_it_finds_what_python_finds() -> None:
    arguments = "psdb_base.errors", psdb_base.__path__
    assert SourceFinder.find_spec(*arguments) == PathFinder.find_spec(*arguments)


def test_it_declines_packages_missing_modules_and_other_projects() -> None:
    assert SourceFinder.find_spec("psdb", None) is None
    assert SourceFinder.find_spec("psdb.launch", psdb.__path__) is None
    assert SourceFinder.find_spec("psdb.missing", psdb.__path__) is None
    assert SourceFinder.find_spec("json.decoder", json.__path__) is None
