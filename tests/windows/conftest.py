"""Fixtures for the features that work on Windows. They use no signals and no fork."""

from __future__ import annotations

import subprocess
import sys
import threading

import pytest
from pymongo import MongoClient

PSDB = (sys.executable, "-m", "psdb")


class Server:
    """`psdb up` in a new interpreter."""

    def __init__(self, dbpath, *flags, **client_options):
        command = [*PSDB, "up", "--port=0", f"--dbpath={dbpath}", *flags]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        ready = next(line for line in self.process.stdout if line.startswith(b"PSDB is ready"))
        self.uri = ready.split()[-1].decode()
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

    def start_server(*flags, **client_options):
        servers.append(Server(dbpath, *flags, **client_options))
        return servers[-1]

    yield start_server
    for server in servers:
        server.kill()


@pytest.fixture
def psdb_command():
    def run(*arguments, stdin=b""):
        command = [*PSDB, *map(str, arguments)]
        return subprocess.run(command, input=stdin, capture_output=True, timeout=60, check=False)

    return run
