"""Under a low open-file limit, a server rejects clients but can still open its data files."""

from __future__ import annotations

import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.long

LIMIT = 256


def test_a_connection_flood_leaves_descriptors_for_files(tmp_path: Path) -> None:
    server = Server.up(tmp_path / "db")
    server.open_files_max = LIMIT
    with server, MongoClient(server.uri) as client, ExitStack() as stack:
        client.d.c.insert_one({"_id": 0})
        for _ in range(2 * LIMIT):
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        connections = wait_until(lambda: full(client))  # the last ones may wait to be accepted
        assert connections["current"] == int(LIMIT * 0.8)
        for number in range(1, 4):
            client.d[f"c{number}"].insert_one({"_id": 0})
            client.admin.command("fsync")  # a checkpoint: every collection gets a file
        stack.close()
        wait_until(
            lambda: client.admin.command("serverStatus")["connections"]["available"] > LIMIT / 2
        )
        client.d.c.insert_one({"_id": 1})
    with server, MongoClient(server.uri) as client:
        assert client.d.c.count_documents({}) == 2
        assert len(client.d.list_collection_names()) == 4


def full(client: MongoClient[dict[str, Any]]) -> dict[str, int] | None:
    """Return the connection counters once no more connections are available."""
    connections: dict[str, int] = client.admin.command("serverStatus")["connections"]
    return None if connections["available"] else connections


def test_a_directory_is_listed_when_all_descriptors_are_taken(tmp_path):
    (tmp_path / "file").touch()
    program = f"""
import contextlib, os, resource
from psdb_world.real import FILES
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))
FILES.fill()
with contextlib.suppress(OSError):
    while True:
        os.dup(1)
assert FILES.list_directory({str(tmp_path)!r}) == ["file"]
"""
    subprocess.run([sys.executable, "-c", program], check=True)
