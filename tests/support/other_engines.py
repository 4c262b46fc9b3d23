"""Third-party servers for interoperability tests, which are skipped if a program is not on PATH."""

from __future__ import annotations

import shutil
import subprocess
from contextlib import contextmanager

import pytest
from pymongo import MongoClient

from support.replication_kit import free_ports
from support.waiting import wait_until


@contextmanager
def other_engine(program, directory):
    """Run `ferretdb` (1.24, on SQLite) or `mongod` (a one-member set), and yield its `host`."""
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    flags = {
        "ferretdb": [
            "--handler=sqlite",
            f"--sqlite-url=file:{directory}/",
            f"--listen-addr={address}",
            f"--state-dir={directory}",
            "--telemetry=disable",
            "--debug-addr=-",
        ],
        "mongod": ["--replSet=other", f"--dbpath={directory}", f"--port={port}"],
    }[program]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen([program, *flags], **quiet) as process:
        try:
            with MongoClient(address, directConnection=True) as client:
                if program == "mongod":
                    members = [{"_id": 0, "host": address}]
                    client.admin.command("replSetInitiate", {"_id": "other", "members": members})
                wait_until(lambda: client.admin.command("hello")["isWritablePrimary"], strict=True)
            yield f"other/{address}" if program == "mongod" else address
        finally:
            process.kill()
