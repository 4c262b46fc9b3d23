"""Members started separately and joined by `rs.initiate()`: restart, resync and addition."""

from __future__ import annotations

import contextlib
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient, ReadPreference, WriteConcern
from pymongo.errors import NotPrimaryError, OperationFailure

from support.servers import Server
from support.waiting import wait_until

Client = MongoClient[dict[str, Any]]
LOADED = 3000


class Members:
    """A replica set of unsupervised processes."""

    def __init__(self, directory: Path, count: int) -> None:
        self.servers = [self.server(directory, number) for number in range(count)]
        self.stack = contextlib.ExitStack()
        for server in self.servers:
            self.stack.enter_context(server)
        self.uri = f"mongodb://{','.join(map(self.address, self.servers))}/?replicaSet=rs0"

    @staticmethod
    def server(directory: Path, number: int) -> Server:
        path = directory / f"member{number}"
        return Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(path)], path)

    @staticmethod
    def address(server: Server) -> str:
        return f"127.0.0.1:{server.port}"

    def initiate(self) -> None:
        config = {
            "_id": "rs0",
            "members": [
                {"_id": number, "host": self.address(server)}
                for number, server in enumerate(self.servers)
            ],
        }
        with self.direct(self.servers[0]) as client:
            client.admin.command("replSetInitiate", config)
        wait_until(
            (
                lambda: (
                    sorted(map(self.state, self.servers))
                    == ["PRIMARY", *["SECONDARY"] * (len(self.servers) - 1)]
                )
            ),
            "all have their roles",
        )

    def direct(self, server: Server) -> Client:
        return MongoClient(f"mongodb://{self.address(server)}/", directConnection=True)

    def state(self, server: Server) -> str:
        with self.direct(server) as client:
            status = client.admin.command("replSetGetStatus")
        names = {1: "PRIMARY", 2: "SECONDARY"}
        return names.get(status["myState"], str(status["myState"]))

    def secondary(self) -> Server:
        found: Server = wait_until(
            (
                lambda: next(
                    (server for server in self.servers if self.state(server) == "SECONDARY"), None
                )
            ),
            "a secondary",
        )
        return found

    def same_data(self) -> bool:
        digests = []
        for server in self.servers:
            with self.direct(server) as client:
                digests.append(client.load.command("dbHash")["md5"])
        return len(set(digests)) == 1


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Members]:
    found = Members(tmp_path_factory.mktemp("members"), 3)
    with found.stack:
        found.initiate()
        yield found


@pytest.fixture
def load(members: Members) -> Iterator[Client]:
    """Provide a client while a second client writes continuously."""
    ending = threading.Event()
    failures: list[Exception] = []

    def write() -> None:
        with MongoClient(members.uri) as client:
            number = 0
            while not ending.is_set():
                number += 1
                try:
                    client.load.background.insert_one({"n": number, "text": "x" * 200})
                except Exception as error:
                    failures.append(error)
                    return

    writer = threading.Thread(target=write)
    with MongoClient(members.uri) as client:
        writer.start()
        try:
            yield client
        finally:
            ending.set()
            writer.join()
        assert failures == []
        assert wait_until(members.same_data, "equal data")


@pytest.mark.long
def test_writes_reach_all_members(members: Members) -> None:
    with MongoClient(members.uri) as client:
        collection = client.test.get_collection("c", write_concern=WriteConcern(w=3))
        collection.insert_one({"_id": 1})
        for server in members.servers:
            with members.direct(server) as direct:
                found = direct.test.get_collection(
                    "c", read_preference=ReadPreference.SECONDARY_PREFERRED
                )
                assert found.find_one() == {"_id": 1}
        with members.direct(members.secondary()) as direct:
            with pytest.raises(NotPrimaryError) as info:
                direct.test.c.insert_one({})
            assert info.value.details is not None
            assert info.value.details["code"] == 10107


@pytest.mark.long
def test_a_second_initiate_is_refused(members: Members) -> None:
    for server in members.servers:
        with members.direct(server) as client, pytest.raises(OperationFailure) as info:
            client.admin.command("replSetInitiate")
        assert info.value.code == 23


@pytest.mark.long
def test_a_restarted_member_catches_up_from_the_log(members: Members, load: Client) -> None:
    server = members.secondary()
    server.kill()
    _fill(load)
    offset = len(server.log_text())
    server.start()
    wait_until(lambda: members.state(server) == "SECONDARY", "it is a secondary")
    wait_until(lambda: _count(members, server) == LOADED, "it has the documents")
    assert "napshot" not in server.log_text()[offset:]


@pytest.mark.long
def test_a_member_that_lost_its_data_resynchronizes(members: Members, load: Client) -> None:
    _fill(load)
    server = members.secondary()
    server.kill()
    shutil.rmtree(server.dbpath)
    load.load.c.delete_many({"_id": {"$lt": 10}})
    server.start()
    wait_until(lambda: members.state(server) == "SECONDARY", "it is a secondary")
    wait_until(lambda: _count(members, server) == LOADED - 10, "it has the documents")
    # It votes again: the set elects with it and one other.
    assert wait_until(lambda: _votes(members) == 3, "it is a voter")


def _fill(client: Client) -> None:
    client.load.c.drop()
    client.load.c.insert_many([{"_id": number, "x": "y" * 100} for number in range(LOADED)])


def _count(members: Members, server: Server) -> int:
    with members.direct(server) as client:
        collection = client.load.get_collection(
            "c", read_preference=ReadPreference.SECONDARY_PREFERRED
        )
        return collection.count_documents({})


def _votes(members: Members) -> int:
    with MongoClient(members.uri) as client:
        status = client.admin.command("replSetGetStatus")
        return int(status["votingMembersCount"])


@pytest.mark.soak
def test_all_members_restart_together(members: Members) -> None:
    with MongoClient(members.uri) as client:
        before = client.load.c.count_documents({})
    for server in members.servers:
        server.kill()
    for server in members.servers:
        server.start()
    with MongoClient(members.uri) as client:
        assert client.load.c.count_documents({}) == before
        client.load.c.insert_one({"_id": "after"})
    assert wait_until(members.same_data, "equal data")
