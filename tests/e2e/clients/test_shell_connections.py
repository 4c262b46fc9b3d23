"""`psdb shell`: the server that it reaches, and the options that apply."""

from __future__ import annotations

import subprocess
import sys

import pytest

from support.servers import Server

pytestmark = pytest.mark.workload


def shell(*words, text=""):
    command = [sys.executable, "-m", "psdb", "shell", *words]
    return subprocess.run(command, input=text, capture_output=True, text=True, timeout=60)


def test_one_address_is_a_direct_connection(tmp_path):
    with Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(tmp_path)], tmp_path) as member:
        address = f"127.0.0.1:{member.port}"
        for target in (address, f"mongodb://{address}/?directConnection=true"):
            assert '"isWritablePrimary": false' in shell(target, text="db.hello()").stdout
        done = shell(f"mongodb://{address}/?replicaSet=rs0&serverSelectionTimeoutMS=100")
        assert "cannot reach the server" in done.stderr
        assert "nonsense" in shell(f"mongodb://{address}/?nonsense=1").stderr
