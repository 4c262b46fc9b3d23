"""A change stream cannot start in log entries of format 1, which do not record a write's origin."""

from __future__ import annotations

import tarfile

from bson import Timestamp
from pymongo import MongoClient

from support.errors import code_of
from support.servers import ROOT, Server


def test_a_stream_from_before_the_upgrade(tmp_path):
    with tarfile.open(ROOT / "tests/e2e/formats/c3f0074/killed.tar.xz") as archive:
        archive.extractall(tmp_path)
    (journal,) = tmp_path.glob("**/shard0/journal")
    with Server.up(journal.parents[1]) as server, MongoClient(server.uri) as client:
        old = {"start_at_operation_time": Timestamp(1, 1)}
        assert code_of(lambda: client.watch(**old).try_next()) == 286
        with client.new.watch() as stream:
            client.new.c.insert_one({"_id": 1})
            assert next(stream)["documentKey"] == {"_id": 1}
