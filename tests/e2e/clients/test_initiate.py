"""`psdb initiate` against servers that were started separately."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from pymongo import MongoClient

from psdb.cli import main
from psdb.directory.key_file import write_key
from support.backup_kit import good, psdb
from support.manual_cluster import ByHand, fill, good_documents
from support.servers import Server
from support.waiting import wait_until


def member(role: str, name: str, directory: Path) -> Server:
    return Server([role, "--replSet", name, "--dbpath", str(directory / name)], directory / name)


@pytest.mark.long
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


@pytest.mark.long
def test_a_timeout_reports_the_last_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with member("shardsvr", "a", tmp_path) as shard:
        assert main(["initiate", "--shard", f"b/127.0.0.1:{shard.port}", "--timeout", "5"]) == 1
    error = capsys.readouterr().err
    assert "timed out waiting for b to be initiated" in error
    assert "but command line reports a" in error


def shards_of(client):
    return [row["_id"] for row in client.admin.command("listShards")["shards"]]


@pytest.mark.long
def test_only_add_shard_brings_a_removed_shard_back(tmp_path):
    cluster = ByHand(tmp_path / "data")
    with cluster.running() as client:
        cluster.initiate()
        wait_until(lambda: client.admin.command("removeShard", "b")["state"] == "completed")
        cluster.initiate()
        cluster.servers["b"].kill()
        cluster.initiate()
        assert shards_of(client) == ["a"]
        good("backup", str(tmp_path / "backup"), "--uri", cluster.router.uri)
    good("restore", str(tmp_path / "backup"), "--dbpath", str(tmp_path / "restored"))
    cluster = ByHand(tmp_path / "restored", ports=cluster.ports)
    with cluster.running() as client:
        cluster.initiate()
        assert shards_of(client) == ["a"]
        good("initiate", "--shard", cluster.host("b"))
        client.admin.command("addShard", cluster.host("b"))
        cluster.initiate()
        assert shards_of(client) == ["a", "b"]


@pytest.mark.long
def test_an_existing_set_needs_only_a_majority(tmp_path):
    cluster = ByHand(tmp_path, members=3)
    with cluster.running() as client:
        cluster.initiate()
        fill(client)
        for server in cluster.servers.values():
            wait_until(lambda s=server: main(["ping", "--ready", f"127.0.0.1:{s.port}"]) == 0)
    for name in ("config", "a", "b2"):
        del cluster.servers[name]
    with cluster.running() as client:
        cluster.initiate()
        assert good_documents(client) == 100


@pytest.mark.long
@pytest.mark.parametrize("lost", ["a", "config"])
def test_a_lost_set_is_not_replaced_by_an_empty_one(tmp_path, lost):
    cluster = ByHand(tmp_path)
    with cluster.running() as client:
        cluster.initiate()
        fill(client)
    shutil.rmtree(tmp_path / lost)
    with cluster.running():
        sets = ["--configdb", cluster.host("config"), "--shard", cluster.host("a")]
        router = f"127.0.0.1:{cluster.router.port}"
        for flags in ([], ["--router", router]):
            code, said = psdb("initiate", *sets, *flags)
            assert code == 1
            assert f"{lost} was not initiated" in said
            assert "psdb restore" in said
        with MongoClient(cluster.servers[lost].uri, directConnection=True) as direct:
            assert "setName" not in direct.admin.command("hello")
        code, said = psdb("status", router)
        assert (code, "psdb restore" in said, "DNS" in said) == (1, True, False), said


@pytest.mark.long
@pytest.mark.parametrize("is_lost", [False, True])
def test_shards_that_require_a_login_still_tell_of_lost_config_servers(tmp_path, is_lost):
    write_key(tmp_path / "key", os.urandom)
    cluster = ByHand(tmp_path)
    if is_lost:
        with cluster.running():
            cluster.initiate()
        shutil.rmtree(tmp_path / "config")
    cluster = ByHand(tmp_path, ports=cluster.ports, flags=["--auth", f"--keyFile={tmp_path}/key"])
    with cluster.running():
        good("initiate", "--shard", cluster.host("a"))
        sets = ["--configdb", cluster.host("config"), "--shard", cluster.host("a")]
        code, said = psdb("initiate", *sets, "--timeout", "15" if is_lost else "120")
        assert (code, "config was not initiated" in said) == (is_lost, is_lost), said


@pytest.mark.long
def test_a_removed_shard_is_recognized_by_the_name_of_its_set(tmp_path):
    cluster = ByHand(tmp_path)
    with cluster.running() as client:
        shards = ("--shard", cluster.host("a"), "--shard", cluster.host("b"))
        good("initiate", "--configdb", cluster.host("config"), *shards)
        client.admin.command("addShard", cluster.host("a"))
        client.admin.command("addShard", cluster.host("b"), name="east")
        wait_until(lambda: client.admin.command("removeShard", "east")["state"] == "completed")
        cluster.initiate()
        assert shards_of(client) == ["a"]


@pytest.mark.long
def test_a_new_set_beside_a_protected_catalog_is_initiated_as_advised(tmp_path):
    write_key(tmp_path / "key", os.urandom)
    cluster = ByHand(tmp_path, flags=["--auth", f"--keyFile={tmp_path}/key"])
    with cluster.running():
        config, shard = ("--configdb", cluster.host("config")), ("--shard", cluster.host("a"))
        good("initiate", *config)
        code, said = psdb("initiate", *config, *shard, "--timeout", "5")
        assert (code, "with only its --shard" in said) == (1, True), said
        good("initiate", *shard)
        good("initiate", *config, *shard)


@pytest.mark.long
def test_a_key_file_secures_a_set_beside_other_users(tmp_path, monkeypatch, capsys):
    key, other = tmp_path / "key", tmp_path / "other"
    for path in (key, other):
        write_key(path, os.urandom)
    flags = ["shardsvr", "--replSet", "a", "--dbpath", str(tmp_path / "a"), "--keyFile", str(key)]
    with Server([*flags, "--auth", "--markSecured"], tmp_path / "a") as server:
        command = ["initiate", "--shard", f"a/127.0.0.1:{server.port}", "--keyFile"]
        assert main([*command, str(other), "--timeout", "1"]) == 1
        assert main([*command, str(key), "--username", "ada", "--password", "x"]) == 1
        assert main([*command, str(tmp_path / "missing")]) == 1
        errors = capsys.readouterr().err.splitlines()
        for error, text in zip(errors, ("timed out", "omit the user", "cannot use"), strict=True):
            assert text in error
        for name, password, outcome in (
            ("ada", "first", "was created"),
            ("bob", "second", "was created"),
            ("ada", "first", "already exists"),
            ("ada", "third", "exists with another password"),
        ):
            monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", name)
            monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", password)
            assert main([*command, str(key)]) == 0
            assert f"the user {name} {outcome}" in capsys.readouterr().out
        with MongoClient(server.uri, username="ada", password="first") as client:
            assert sorted(client.admin.system.users.distinct("user")) == ["ada", "bob"]
    for more in ([], ["--keyFile", str(key), "--transitionToAuth"]):
        code, *output = psdb(*flags[:-2], *more)
        assert code == 2
        assert f"`rm {tmp_path}/a/auth.required`" in "".join(output)
    good("repair", "--dbpath", str(tmp_path / "a"))
    assert (tmp_path / "a/auth.required").exists()
