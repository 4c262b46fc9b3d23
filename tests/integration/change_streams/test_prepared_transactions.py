"""Events are ordered by commit time, regardless of when a prepared transaction is decided.

The test acts as the coordinator of one participant, so it controls the timing of each step.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from bson.binary import Binary
from bson.int64 import Int64
from pymongo.change_stream import ChangeStream
from pymongo.collection import Collection

from support.replication_kit import Replicas
from support.servers import RawClient

Things = Collection[dict[str, Any]]
Stream = ChangeStream[dict[str, Any]]


class Part:
    """One shard's part of a transaction."""

    def __init__(self, raw: RawClient, db: str) -> None:
        self._raw = raw
        self._db = db
        self._named = {
            "lsid": {"id": Binary(uuid.uuid4().bytes, 4)},
            "txnNumber": Int64(1),
            "autocommit": False,
        }
        self._begins: dict[str, Any] = {"startTransaction": True}

    def run(self, command: dict[str, Any], db: str = "admin") -> dict[str, Any]:
        reply = self._raw.command({**command, **self._named, **self._begins, "$db": db})
        assert reply["ok"] == 1, reply
        self._begins = {}
        return reply

    def insert(self, *identifiers: Any) -> None:
        documents = [{"_id": one} for one in identifiers]
        self.run({"insert": "things", "documents": documents}, self._db)

    def prepare(self) -> None:
        self.time = self.run({"_shardsvrPrepareTransaction": 1})["prepareTimestamp"]

    def commit(self) -> None:
        self.run({"_shardsvrDecideTransaction": 1, "commitTimestamp": self.time})

    def abort(self) -> None:
        self.run({"_shardsvrDecideTransaction": 1})


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    with Replicas(tmp_path_factory.mktemp("member"), 1) as replicas:
        replicas.initiate()
        yield replicas


@pytest.fixture
def things(member: Replicas, request: pytest.FixtureRequest) -> Things:
    return member.client()[request.node.name[:50]].create_collection("things")


@pytest.fixture
def part(member: Replicas, things: Things) -> Iterator[Part]:
    raw = RawClient(("127.0.0.1", member.members[0].port))
    raw.claim()
    yield Part(raw, things.database.name)
    raw.close()


def ids(stream: Stream, count: int) -> list[Any]:
    return [stream.next()["documentKey"]["_id"] for _ in range(count)]


def test_a_late_commit_is_ordered_by_its_commit_time(things: Things, part: Part) -> None:
    with things.watch(max_await_time_ms=200) as stream:
        things.insert_one({"_id": "before"})
        part.insert(1, 2)
        part.prepare()
        things.insert_one({"_id": "after"})
        assert ids(stream, 1) == ["before"]
        assert stream.try_next() is None
        token = stream.resume_token
        with things.watch(resume_after=token, max_await_time_ms=200) as resumed:
            assert resumed.try_next() is None
            part.commit()
            assert ids(resumed, 3) == [1, 2, "after"]
        assert ids(stream, 3) == [1, 2, "after"]


def test_a_stream_resumed_after_the_prepare_also_waits(
    things: Things, part: Part, member: Replicas
) -> None:
    with things.watch() as stream:
        part.insert(1)
        part.prepare()
        things.database.others.insert_one({"_id": 0})
        time = things.database.command("ping")["operationTime"]
        things.insert_one({"_id": 2})
        with things.database.watch(
            start_at_operation_time=part.time, max_await_time_ms=200
        ) as begun:
            assert begun.try_next() is None
            part.commit()
            assert ids(begun, 3) == [1, 0, 2]
        assert ids(stream, 2) == [1, 2]
    assert part.time < time


@pytest.mark.long
def test_an_abort_unblocks_the_stream(things: Things, part: Part) -> None:
    with things.watch(max_await_time_ms=200) as stream:
        part.insert(1)
        part.prepare()
        things.insert_one({"_id": 2})
        assert stream.try_next() is None
        part.abort()
        assert ids(stream, 1) == [2]


def test_other_collections_are_not_blocked(things: Things, part: Part) -> None:
    others = things.database.others
    with others.watch(max_await_time_ms=200) as stream:
        part.insert(1)
        part.prepare()
        others.insert_one({"_id": 2})
        assert ids(stream, 1) == [2]
        part.abort()


@pytest.mark.long
def test_resuming_after_any_event_returns_the_rest(things: Things, part: Part) -> None:
    with things.watch() as stream:
        part.insert(1, 2)
        part.prepare()
        things.insert_many([{"_id": 3}, {"_id": 4}])
        part.commit()
        things.insert_one({"_id": 5})
        events = [stream.next() for _ in range(5)]
    assert [event["documentKey"]["_id"] for event in events] == [1, 2, 3, 4, 5]
    assert events[0]["clusterTime"] == events[1]["clusterTime"] == part.time
    for count, event in enumerate(events[:-1], 1):
        with things.watch(resume_after=event["_id"]) as resumed:
            assert ids(resumed, 5 - count) == [1, 2, 3, 4, 5][count:]
