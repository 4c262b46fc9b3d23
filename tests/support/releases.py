"""The earlier releases of PSDB, and checkouts of their source."""

from __future__ import annotations

import os
import subprocess

import pytest

from support.sources import ROOT

RELEASES = {
    "0.10.0": "100108b5",
    "0.9.0": "c3b0a191",
    "0.8.0": "92bc80e3",
    "0.7.0": "2dc39a79",
    "0.6.0": "298ba9ce",
    "0.5.0": "3792afb1",
    "0.4.0": "8f3741fe",
    "0.3.0": "69fc1042",
}
LATEST = next(iter(RELEASES))
"""The only release whose servers work with those of this checkout."""
SOURCE_ROOTS = ("", "configsvr", "lib", "router", "shardsvr")


def checkout_of(commit, tmp_path):
    """Return a wrapper command under which the interpreter finds a commit's packages first.

    If `make test-release` has installed the commit, the wrapper substitutes that installation's
    interpreter, so that the release also has its own dependencies.
    """
    isolated = "PYTHONSAFEPATH=1"  # the working directory may have this checkout's `psdb`
    if (venv := ROOT / f".cache/release-{commit}/.venv").joinpath(".installed").exists():
        python = str(venv / "bin/python")
        return "env", "-u", "PYTHONPATH", isolated, "sh", "-c", 'shift && exec "$0" "$@"', python
    try:
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
    except OSError, subprocess.CalledProcessError:
        pytest.skip(f"commit {commit} is not in this checkout's history")
    (tree := tmp_path / "release").mkdir()
    subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
    path = os.pathsep.join(str(tree / root) for root in SOURCE_ROOTS)
    return "env", isolated, f"PYTHONPATH={path}"
