"""Runs pytest in a subprocess, to test PSDB's plugin."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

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


def run(directory: Path, *flags: str, tests: str = TESTS) -> str:
    """Run tests in a directory and return pytest's output."""
    (directory / "test_it.py").write_text(tests)
    (directory / "pytest.ini").write_text("[pytest]\n")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *flags],
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    return done.stdout + done.stderr
