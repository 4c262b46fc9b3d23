"""One or two seeded mistakes in a directory of each topology: all the data, or an error."""

import os
import random
import shutil
from collections import Counter
from contextlib import contextmanager

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from psdb.directory import data_directory
from psdb.recovery import repair
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.recovery_kit import snapshot
from support.servers import Server
from support.slices import seeds

TOPOLOGIES = {
    "standalone": None,
    "one process": (),
    "replica set": ("--replset", "rs0", "--replicas", "3"),
    "two shards": ("--shards", "2"),
}


@contextmanager
def running(path, flags):
    if flags is None:
        server = Server(["shardsvr", "--dbpath", str(path)], path.parent)
    else:
        server = Cluster(path, *flags)
    with server, MongoClient(server.uri, w=3 if flags and "--replset" in flags else 1) as client:
        yield client


def contents(client):
    found = {}
    for db in ("first", "second"):
        for name in client[db].list_collection_names():
            ids = Counter(row["_id"] for row in client[db][name].find())
            assert set(ids.values()) <= {1}, f"{db}.{name} has a document twice"
            found[f"{db}.{name}"] = set(ids), sorted(client[db][name].index_information())
    return found


def fill(client, db, is_sharded):
    if is_sharded:
        client.admin.command("shardCollection", f"{db}.spread", key={"_id": "hashed"})
    for name in ("spread", "plain"):
        client[db][name].create_index("n")
        client[db][name].insert_many({"_id": n, "n": n} for n in range(50))


class Prepared:
    """A stopped deployment, an older copy of it, and the data of each."""

    def __init__(self, root, flags):
        self.root, self.flags = root, flags
        is_sharded = flags is not None and "--replset" not in flags
        with running(root / "newer", flags) as client:
            fill(client, "first", is_sharded)
        shutil.copytree(root / "newer", root / "older")
        with running(root / "newer", flags) as client:
            fill(client, "second", is_sharded)
            client.first.plain.insert_one({"_id": 50})
            if flags and "--shards" in flags:
                uuid = client.config.collections.find_one({"_id": "first.spread"})["uuid"]
                chunk = client.config.chunks.find_one({"uuid": uuid, "shard": "shard0"})
                move = {"min": chunk["min"], "max": chunk["max"], "toShard": "shard1"}
                client.admin.command("moveRange", "first.spread", **move, waitForDelete=True)
            self.contents = contents(client)

    def copy(self, target):
        return shutil.copytree(self.root / "newer", target)


@pytest.fixture(scope="module")
def prepared(tmp_path_factory):
    made = {}

    def of(topology):
        if topology not in made:
            made[topology] = Prepared(tmp_path_factory.mktemp("prepared"), TOPOLOGIES[topology])
        return made[topology]

    return of


def make_mistake(data, older, victim, how, rng):
    path = data / victim
    if how in ("remove", "older") and path.exists():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    if how == "older" and (older / victim).exists() and path.parent.exists():
        (shutil.copytree if (older / victim).is_dir() else shutil.copy)(older / victim, path)
    for file in [path, *path.rglob("*")] if how in ("truncate", "damage") else ():
        if file.is_file() and (content := file.read_bytes()):
            at = rng.randrange(len(content))
            rest = b"#" * 20 + content[at + 20 :] if how == "damage" else b""
            file.write_bytes(content[:at] + rest)


def refusal(data, flags):
    """Return the message with which the server refuses a directory, or None."""
    kind = "server" if flags is None else "processes" if flags else "one process"
    try:
        data_directory.require_whole(data, kind)
    except data_directory.DirectoryError:
        before = snapshot(data)
        command = ("shardsvr",) if flags is None else ("up", *flags)
        with pytest.raises(AssertionError) as failure, running(data, flags):
            pytest.fail(f"psdb {command} started")
        assert snapshot(data) == before
        return str(failure.value)
    return None


def has_unreadable_collection(data, flags):
    with running(data, flags) as client:
        try:
            contents(client)
        except OperationFailure as error:
            if error.code != 301 or ".jsonl" not in str(error):
                raise
            return True
    return False


def assert_usable(client):
    for db in ("first", "second", "third"):
        for name in ("spread", "plain"):
            client[db][name].insert_many({"_id": -n} for n in range(1, 11))
            assert client[db][name].count_documents({"_id": {"$lt": 0}}) == 10


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_MISTAKE_SEEDS", 1, 6))
@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_mistakes_give_all_the_data_or_an_error(prepared, tmp_path, topology, seed):
    source, rng = prepared(topology), random.Random(f"{topology} {seed}")
    data = source.copy(tmp_path / "data")
    paths = sorted(path.relative_to(data) for path in data.rglob("*"))
    paths = [path for path in paths if path.suffix not in (".log", ".lock")]
    # Shallow paths are few, but a mistake there is the most likely and the most harmful.
    victims = rng.choices(paths, [4.0 ** -len(path.parts) for path in paths], k=rng.choice([1, 2]))
    mistakes = [(one, rng.choice(["remove", "truncate", "damage", "older"])) for one in victims]
    print(mistakes)
    for victim, how in mistakes:
        make_mistake(data, source.root / "older", victim, how, rng)
    message, report = refusal(data, source.flags), ""
    assert message is None or "psdb repair --dbpath" in message
    is_damaged = any(how in ("damage", "older") for _, how in mistakes)
    if message is not None or (is_damaged and has_unreadable_collection(data, source.flags)):
        report = good("repair", "--dbpath", str(data))
    with running(data, source.flags) as client:
        found = contents(client)
        assert_usable(client)
    if found != source.contents:
        assert any(word in report for word in ("lost", "missing", "earlier time", "damaged"))
        assert all(found[ns][0] <= source.contents[ns][0] for ns in found)
        # Only a shard's loss of both its checkpoint and its journal loses documents.
        assert len(mistakes) == 2 or (len(victims[0].parts) == 1 and "shard" in victims[0].name)


@pytest.mark.parametrize(
    ("topology", "victims", "how", "message"),
    [
        ("one process", ["config"], "remove", "the data of config is missing"),
        ("one process", ["shard0"], "remove", "the data of shard0 is missing"),
        ("two shards", ["config-0"], "older", "config-0 is a copy from an earlier time"),
        ("two shards", ["config-0", "cluster.json"], "remove", "the data of config is missing"),
        ("two shards", ["shard1-0"], "remove", "the data of shard1 is missing"),
        ("two shards", ["shard0-0"], "older", "shard0-0 is a copy from an earlier time"),
        ("replica set", ["rs0-0", "rs0-1"], "remove", "has lost its majority"),
        ("replica set", ["rs0-0", "rs0-1", "rs0-2"], "remove", "the data of rs0 is missing"),
    ],
)
@pytest.mark.long
def test_a_lost_member_is_named_and_the_rest_recovered(
    prepared, tmp_path, topology, victims, how, message
):
    source = prepared(topology)
    data = source.copy(tmp_path / "data")
    for victim in victims:
        make_mistake(data, source.root / "older", victim, how, None)
    assert message in refusal(data, source.flags)
    good("repair", "--dbpath", str(data))
    with running(data, source.flags) as client:
        found = contents(client)
        assert_usable(client)
        if topology != "replica set":
            assert not client.admin.command("checkMetadataConsistency")["cursor"]["firstBatch"]
    if "config" in victims[0] or "majority" in message:
        assert found == source.contents
    elif topology == "two shards":
        assert 10 < len(found["second.spread"][0]) < 40
        assert len(found["first.spread"][0]) == (50 if how == "older" else 0)
    else:
        assert found == {}


@pytest.mark.long
def test_an_interrupted_repair_of_a_cluster_is_refused_and_resumed(prepared, tmp_path, monkeypatch):
    source = prepared("one process")
    data = source.copy(tmp_path / "data")
    shutil.rmtree(data / "config")
    shutil.rmtree(data / "shard0" / "journal")
    rebuild = repair.rebuild

    def rebuild_and_fail(*arguments):
        rebuild(*arguments)
        raise OSError(os.strerror(5))

    with monkeypatch.context() as patch:
        patch.setattr(repair, "rebuild", rebuild_and_fail)
        assert tool("repair", "--dbpath", str(data))[0] == 1
    assert "a repair did not finish" in refusal(data, ())
    good("repair", "--dbpath", str(data))
    with running(data, ()) as client:
        assert contents(client) == source.contents
