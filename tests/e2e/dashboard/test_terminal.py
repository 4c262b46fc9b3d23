"""The output of `psdb up --dashboard` on a terminal."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from support.replication_kit import free_ports


@pytest.mark.long
def test_connections_do_not_scroll_the_addresses_away(tmp_path: Path) -> None:
    port, web_port = free_ports(2)
    ours, theirs = os.openpty()
    flags = [f"--port={port}", f"--dashboard={web_port}", f"--dbpath={tmp_path / 'new'}"]
    with subprocess.Popen([sys.executable, "-m", "psdb", "up", *flags], stdout=theirs) as server:
        os.close(theirs)
        try:
            shown = b""
            while b"#token=" not in shown:
                shown += os.read(ours, 4096)
            with MongoClient[Any]("127.0.0.1", port) as client:
                client.admin.command("profile", 0, slowms=0)
                client.work.sentinel.find_one()
            while b"sentinel" not in shown:
                shown += os.read(ours, 4096)
            assert b"Connection accepted" not in shown
            assert b"client metadata" not in shown
        finally:
            server.terminate()
    os.close(ours)
