"""`psdb up --auth` prompts for the initial administrator on a terminal."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from pymongo import MongoClient
from pymongo.server_api import ServerApi

from support.replication_kit import free_ports

pytestmark = pytest.mark.long

AT_TERMINAL = "import os, sys; os.login_tty(0); from psdb.cli import main; sys.exit(main())"


def test_the_first_user_is_prompted_for(tmp_path):
    (port,) = free_ports(1)
    ours, theirs = os.openpty()
    command = ["up", "--auth", "--port", str(port), "--dbpath", str(tmp_path / "new")]
    with subprocess.Popen([sys.executable, "-c", AT_TERMINAL, *command], stdin=theirs) as server:
        os.close(theirs)
        try:
            for question, answer in (
                (b"one): ", b"ada"),
                (b"Password: ", b"s3cret"),
                (b"again: ", b"mistyped"),
                (b"Password: ", b"s3cret"),
                (b"again: ", b"s3cret"),
                (b"PSDB is ready", b""),
            ):
                shown = b""
                while question not in shown:
                    shown += os.read(ours, 4096)
                assert b"s3cret" not in shown
                os.write(ours, answer + b"\n")
            uri = f"mongodb://ada:s3cret@127.0.0.1:{port}/"
            # authentication commands belong to the Stable API
            for mechanism in ("SCRAM-SHA-1", "SCRAM-SHA-256"):
                strict = ServerApi("1", strict=True)
                with MongoClient(uri, server_api=strict, authMechanism=mechanism) as client:
                    assert client.test.c.find_one() is None
            with MongoClient(uri) as client:
                (user,) = client.admin.command("usersInfo")["users"]
                assert user["roles"] == [{"role": "root", "db": "admin"}]
        finally:
            server.kill()
            os.close(ours)
