"""A server with the sample data of `docs/guides/sample-data.md`."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.servers import Server

SCRIPT = Path(__file__).resolve().parents[3] / "examples/load_real_data.py"


def pytest_itemcollected(item: pytest.Item) -> None:
    """Keep the guide's steps in order under --random-order: each continues the previous one."""
    if item.path.name == "test_sessions.py":
        item.add_marker(pytest.mark.random_order(disabled=True))


@pytest.fixture(scope="module")  # the guide changes the data and stops the server
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Yield a server whose data directory has the name that the guide uses."""
    with Server.up(tmp_path_factory.mktemp("session") / "psdb-data") as server:
        done = subprocess.run(
            [sys.executable, str(SCRIPT), "--uri", server.uri],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        yield server
