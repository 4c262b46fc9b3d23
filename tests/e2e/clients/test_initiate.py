"""`psdb initiate` against servers that were started separately."""

from __future__ import annotations

from pathlib import Path

import pytest
from pymongo import MongoClient

from psdb.cli import main
from support.servers import Server


def member(role: str, name: str, directory: Path) -> Server:
    return Server([role, "--replSet", name, "--dbpath", str(directory / name)], directory / name)


def test_it_forms_a_cluster_and_can_be_repeated(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with member("configsvr", "c", tmp_path) as config, member("shardsvr", "a", tmp_path) as shard:
        configdb, address = f"c/127.0.0.1:{config.port}", f"a/127.0.0.1:{shard.port}"
        with Server(["router", "--configdb", configdb], tmp_path / "router") as router:
            arguments = ["initiate", "--configdb", configdb, "--shard", address]
            for outcome in ("initiated", "is already initiated"):
                assert main([*arguments, "--router", f"127.0.0.1:{router.port}"]) == 0
                assert capsys.readouterr().out.splitlines()[2:] == [
                    f"{address} {outcome}",
                    f"a: primary is 127.0.0.1:{shard.port}",
                    "a is a shard",
                ]
            with MongoClient(router.uri) as client:
                shards = client.admin.command("listShards")["shards"]
    assert [(row["_id"], row["host"]) for row in shards] == [("a", address)]


@pytest.mark.workload
def test_a_timeout_reports_the_last_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with member("shardsvr", "a", tmp_path) as shard:
        assert main(["initiate", "--shard", f"b/127.0.0.1:{shard.port}", "--timeout", "5"]) == 1
    error = capsys.readouterr().err
    assert "timed out waiting for b to be initiated" in error
    assert "but command line reports a" in error
