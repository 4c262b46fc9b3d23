"""The pytest plugin, tested in separate pytest runs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from psdb.testing import Standalone

TESTS = """
import pytest

def test_one(mongo_db):
    assert mongo_db.c.count_documents({}) == 0
    mongo_db.c.insert_one({})

def test_two(mongo_db):
    assert mongo_db.c.count_documents({}) == 0

@pytest.mark.asyncio
async def test_three(async_mongo_db):
    await async_mongo_db.c.insert_one({})
    assert await async_mongo_db.c.count_documents({}) == 1

def test_four(mongo_db, psdb_faults):
    raise AssertionError("it runs where nothing can be broken")
"""


def run(folder: Path, *flags: str) -> str:
    """Run tests in a directory and return pytest's output."""
    (folder / "test_it.py").write_text(TESTS)
    (folder / "pytest.ini").write_text("[pytest]\n")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *flags],
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    ("setting", "told"),
    [
        ("psdb_deployment=x", "psdb_deployment must be one of standalone, replica_set, cluster"),
        ("psdb_durability=x", "psdb_durability must be disk or none"),
        ("psdb_members=many", "psdb_members must be a number, not 'many'"),
    ],
)
def test_invalid_settings_end_the_run(tmp_path: Path, setting: str, told: str) -> None:
    assert f"ERROR: {told}" in run(tmp_path, "-o", setting)


def test_the_same_tests_run_against_another_server(tmp_path: Path, standalone: Standalone) -> None:
    assert "3 passed, 1 skipped" in run(tmp_path, "--psdb-uri", standalone.uri)
    with standalone.client() as client:
        assert client.list_database_names() == ["admin"]  # each database was dropped after its test
