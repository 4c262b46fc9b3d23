"""The private PyMongo functions that the codec uses behave alike in all supported versions."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

FOLDER = Path(__file__).parent
TESTS = ("test_bson_codec.py", "test_bson_corpus.py")
SLOWER = "plain_documents_are_plain"
"""Older versions cannot decode binary subtype 255, which then takes the slow path."""
LOWEST, NEWEST = 15, int(version("pymongo").split(".")[1])


@pytest.mark.soak
@pytest.mark.timeout(300)
@pytest.mark.parametrize("minor", range(LOWEST, NEWEST))
def test_the_codec_with_another_version(tmp_path: Path, minor: int) -> None:
    subprocess.run(
        [
            sys.executable,
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-deps",
            "--only-binary=:all:",
            "--target",
            str(tmp_path),
            f"pymongo==4.{minor}.*",
        ],
        check=True,
    )
    done = subprocess.run(
        [
            sys.executable,
            "-c",
            (
                "import pymongo, pytest, sys; "
                f"assert pymongo.version.startswith('4.{minor}'), pymongo.version; "
                "sys.exit(pytest.main(sys.argv[1:]))"
            ),
            "-q",
            "-p",
            "no:cacheprovider",
            "-k",
            f"not {SLOWER}",
            *(str(FOLDER / name) for name in TESTS),
        ],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        cwd=FOLDER.parents[1],
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-1000:]
