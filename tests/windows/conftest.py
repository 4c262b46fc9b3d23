"""Fixtures for the features that work on Windows. They use no signals and no fork."""

from __future__ import annotations

import re
import subprocess
import sys
import threading

import pytest
from pymongo import MongoClient

PSDB = (sys.executable, "-m", "psdb")
READY = re.compile(rb'(?:PSDB is ready: mongodb://127.0.0.1:|"id":23016,.*"port":)(\d+)')


class Server:
    """`psdb up`, or another role, in a new interpreter."""

    def __init__(self, dbpath, *flags, role="up", **client_options):
        command = [*PSDB, role, "--port=0", f"--dbpath={dbpath}", *flags]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        port = next(filter(None, map(READY.search, self.process.stdout)))[1]
        self.uri = f"mongodb://127.0.0.1:{port.decode()}"
        self.client = MongoClient(self.uri, **client_options)
        threading.Thread(target=self.process.stdout.read, daemon=True).start()

    def kill(self):
        self.client.close()
        self.process.kill()
        self.process.wait()


@pytest.fixture
def dbpath(tmp_path):
    return tmp_path / "données de test"


@pytest.fixture
def start(dbpath):
    """Return a function that starts a server on `dbpath`."""
    servers = []

    def start_server(*flags, **options):
        servers.append(Server(dbpath, *flags, **options))
        return servers[-1]

    yield start_server
    for server in servers:
        server.kill()


@pytest.fixture
def psdb_command():
    def run(*arguments, stdin=b""):
        command = [*PSDB, *map(str, arguments)]
        return subprocess.run(command, input=stdin, capture_output=True, timeout=300, check=False)

    return run
