"""The commands of the guide "Disaster recovery", run as they are written."""

import re
import shlex
import shutil
import subprocess

import pytest
from pymongo import MongoClient

import psdb
from psdb.testing import ReplicaSet
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.mongosh import MONGOSH
from support.recovery_kit import count, insert
from support.replication_kit import Replicas
from support.servers import Server
from support.sources import ROOT
from support.waiting import wait_until

GUIDE = (ROOT / "docs/guides/disaster-recovery.md").read_text(encoding="utf-8")


def block(heading):
    return re.search(rf"## {heading}\n.*?```\w+\n(.*?)```", GUIDE, re.DOTALL)[1]


def commands(heading, **values):
    lines = map(shlex.split, block(heading).splitlines())
    return [[str(values.get(word, word)) for word in words[1:]] for words in lines]


def test_every_block_has_a_test():
    assert GUIDE.count("```") == 2 * 9  # one is in `test_cluster_recovery`


def test_undo_a_mistake(tmp_path):
    insert(tmp_path, range(10))
    with psdb.open(tmp_path) as client:
        client.shop.o.delete_many({})
    name = good(*commands("Undo a mistake", DIR=tmp_path)[0]).splitlines()[1].split()[0]
    good(*commands("Undo a mistake", DIR=tmp_path, NAME=name)[1], "--yes")
    assert count(tmp_path) == 10
    with psdb.open(tmp_path) as client:
        client.shop.orders.insert_one({})
    ranged = commands("Undo a mistake", DIR=tmp_path, TIME="2026-01-01")[2]
    assert "1 document removed" in good(*ranged, "--yes")


@pytest.mark.long
def test_repair_a_directory(tmp_path):
    insert(tmp_path, range(100))
    (file,) = tmp_path.glob("shard0/data/shop/o/*")
    file.write_bytes(file.read_bytes().replace(b'"_id":50', b'"_id":##'))
    check, repair = commands("Repair a directory", DIR=tmp_path)
    code, report = tool(*check)
    assert (code, f"{file}:52: the line is damaged" in report) == (1, True)
    good(*repair)
    assert count(tmp_path) == 100


@pytest.mark.long
def test_a_full_disk_and_an_accident(tmp_path):
    paths = {name: tmp_path / name for name in ("DIR", "BACKUP", "NEW")}
    insert(paths["DIR"], range(10))
    for command in commands("A full or read-only disk", **paths):
        good(*command)
    assert count(paths["NEW"]) == 10
    shutil.rmtree(paths["NEW"])
    insert(paths["DIR"], range(10, 20))
    with psdb.open(paths["DIR"]) as client:
        client.shop.o.drop()
    listing, restore = commands("Point-in-time recovery", **paths)
    (time,) = [line.split()[0] for line in good(*listing).splitlines() if line.endswith("shop.o")]
    good(*restore[:-1], time)
    assert count(paths["NEW"]) == 20


@pytest.mark.external
@pytest.mark.skipif(not MONGOSH.exists(), reason="mongosh is not installed")
def test_a_lost_majority_and_a_standalone(tmp_path):
    with Replicas(tmp_path, 3) as replicas:
        replicas.initiate()
        replicas.client(w=3).shop.o.insert_many({"_id": n} for n in range(10))
        lost, survivor = replicas.members[:2], replicas.hosts[2]
        for member in lost:
            member.kill()
        script = block("A lost majority").replace("SURVIVOR", survivor)
        subprocess.run([MONGOSH, survivor, "--quiet", "--norc", "--eval", script], check=True)
        replicas.direct(2).shop.o.insert_one({"_id": 10})
    for name, expected in (("m0", 10), ("m2", 11)):
        (command,) = commands("A member as a standalone", DIR=tmp_path / name)
        with Server(command, tmp_path) as server, MongoClient(server.uri) as client:
            assert client.shop.o.count_documents({}) == expected


@pytest.mark.external
@pytest.mark.skipif(not MONGOSH.exists() or not shutil.which("mongodump"), reason="make tools")
def test_a_drop_is_undone_from_a_delayed_member(tmp_path):
    section = GUIDE.split("## From a delayed member")[1].split("\n## ")[0]
    script, copy = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)
    with ReplicaSet(2, member_config=[{}, {"secondaryDelaySecs": 20, "priority": 0}]) as servers:
        primary, delayed = servers.members
        orders = servers.client().shop.orders
        orders.insert_many({"_id": n} for n in range(10))
        with MongoClient(delayed, directConnection=True) as late:
            wait_until(lambda: late.shop.orders.count_documents({}) == 10, seconds=60)
        orders.drop()
        script = script.replace("DELAYED", delayed)
        subprocess.run([MONGOSH, primary, "--quiet", "--norc", "--eval", script], check=True)
        for line in copy.replace("DELAYED", delayed).replace("PRIMARY", primary).splitlines():
            subprocess.run(shlex.split(line), cwd=tmp_path, check=True)
        assert orders.count_documents({}) == 10
