"""Authentication with mongosh, and thereby with the Node.js driver."""

from __future__ import annotations

import subprocess

import pytest
from pymongo import MongoClient

from support.servers import ROOT, Server

MONGOSH = ROOT / "node_modules/.bin/mongosh"


@pytest.mark.long
@pytest.mark.skipif(not MONGOSH.exists(), reason="mongosh is not there: run tests/tools.sh")
def test_mongosh(tmp_path):
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ada", pwd="sécret", roles=["root"])
        shown = subprocess.check_output(
            [
                MONGOSH,
                server.uri,
                "--norc",
                "--quiet",
                "--username",
                "ada",
                "--password",
                "sécret",
                "--apiVersion",
                "1",
                "--apiStrict",
                "--eval",
                "db.c.insertOne({_id: 7}).insertedId",
            ],
            text=True,
        )
    assert shown.split()[-1] == "7"
