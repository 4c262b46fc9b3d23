"""The `local` database of a replica set member is durable, but not replicated.

`local-24810ff.tar.xz` is a data directory of commit 24810ff with `local.old`, which has three
documents and a unique index on `u`.
"""

from __future__ import annotations

import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from bson.int64 import Int64

from support.errors import code_of
from support.replication_kit import Replicas
from support.waiting import wait_until


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    directory = tmp_path_factory.mktemp("local")
    with tarfile.open(Path(__file__).with_name("local-24810ff.tar.xz")) as archive:
        archive.extractall(directory / "m0")
    with Replicas(directory, 2) as started:
        for number in range(2):
            early = started.direct(number, retryWrites=False).local.early
            assert early.find_one() is None
            early.insert_one({"_id": number})
        started.initiate()
        wait_until(lambda: started.direct(1).admin.command("hello")["secondary"])
        yield started


def test_writes_before_the_initiation_stay_on_their_member(replicas: Replicas) -> None:
    for number in range(2):
        assert replicas.direct(number).local.early.distinct("_id") == [number]


def test_each_member_has_its_own_collections(replicas: Replicas) -> None:
    clients = [replicas.direct(number, retryWrites=False, w=2) for number in range(2)]
    for number, client in enumerate(clients):
        notes = client.local.notes
        notes.create_index("at", unique=True)
        notes.insert_many([{"_id": 1, "at": number}, {"_id": 2, "at": 9}])
        assert code_of(notes.insert_one, {"at": 9}) == 11000
        assert notes.delete_one({"at": 9}).deleted_count == 1
        assert notes.find_one_and_update({}, {"$set": {"v": 1}})["at"] == number
        client.admin.command("renameCollection", "local.notes", to="local.kept")
        client.local.create_collection("view", viewOn="kept", pipeline=[{"$unset": "_id"}])
    wait_until(replicas.settled)
    for number, client in enumerate(clients):
        assert list(client.local.view.find()) == [{"at": number, "v": 1}]
        assert client.local.command("validate", "kept")["valid"]
        assert {"kept", "oplog.rs"} <= set(client.local.list_collection_names())
        assert (
            client.local.oplog.rs.find_one({"ns": {"$in": ["local.notes", "local.kept"]}}) is None
        )


def test_what_cannot_be_done_without_replication(replicas: Replicas) -> None:
    client = replicas.direct(replicas.primary(), retryWrites=False)
    client.db.c.insert_one({})
    assert code_of(client.admin.command, "renameCollection", "db.c", to="local.c") == 20
    assert code_of(client.admin.command, "renameCollection", "local.early", to="db.d") == 20
    with client.start_session() as session:
        retryable = {"txnNumber": Int64(1), "session": session}
        for reply in (
            client.local.command("insert", "early", documents=[{}, {}], **retryable),
            client.local.command("delete", "early", deletes=[{"q": {}, "limit": 1}], **retryable),
        ):
            assert (reply["n"], [row["code"] for row in reply["writeErrors"]]) == (0, [20])


def test_a_pipeline_copies_from_local_to_a_replicated_collection(replicas: Replicas) -> None:
    primary = replicas.primary()
    replicas.direct(primary, w=2).local.early.aggregate([{"$out": {"db": "db", "coll": "copy"}}])
    wait_until(lambda: replicas.direct(1 - primary).db.copy.distinct("_id") == [primary])


def test_a_collection_of_an_earlier_version_is_whole_on_every_member(replicas: Replicas) -> None:
    old = replicas.direct(replicas.primary(), w=2).local.old
    old.update_one({"_id": 2}, {"$set": {"u": 7}})
    wait_until(replicas.settled)
    for number in range(2):
        old = replicas.direct(number).local.old
        assert [row["u"] for row in old.find().sort("_id")] == [0, 1, 7]
        assert old.index_information()["u_1"]["unique"]


@pytest.mark.long
def test_an_acknowledged_write_survives_a_crash(tmp_path: Path) -> None:
    with Replicas(tmp_path, 1) as replicas:
        replicas.direct(0, retryWrites=False).local.notes.insert_one({"_id": 1})
        replicas.members[0].kill()
        replicas.members[0].start()
        assert list(replicas.direct(0).local.notes.find()) == [{"_id": 1}]
