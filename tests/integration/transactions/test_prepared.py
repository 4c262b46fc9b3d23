"""A participant in two-phase commit, with the test acting as the coordinator."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from support.replication_kit import Replicas
from support.servers import RawClient

DB = "prepared"


class Coordinator:
    """One transaction of a session, on a connection between servers."""

    def __init__(self, port: int) -> None:
        self.client = RawClient(("127.0.0.1", port))
        self.client.claim()
        self.part: dict[str, Any] = {
            "lsid": {"id": Binary(uuid.uuid4().bytes, 4)},
            "txnNumber": Int64(1),
            "autocommit": False,
        }

    def plain(self, command: dict[str, Any], db: str = DB) -> dict[str, Any]:
        return self.client.command({**command, "$db": db})

    def run(self, command: dict[str, Any], db: str = "admin") -> dict[str, Any]:
        return self.plain({**command, **self.part}, db)

    def counts(self) -> list[int]:
        status = self.plain({"serverStatus": 1}, "admin")["transactions"]
        return [
            status[name]
            for name in (
                "totalPrepared",
                "totalPreparedThenCommitted",
                "totalPreparedThenAborted",
                "currentPrepared",
                "currentOpen",
            )
        ]


@pytest.fixture
def coordinator(replica_set: Replicas) -> Iterator[Coordinator]:
    found = Coordinator(replica_set.members[0].port)
    found.plain({"dropDatabase": 1})
    found.plain({"create": "c"})
    yield found
    found.client.close()


@pytest.mark.parametrize("committed", [True, False])
def test_only_the_coordinator_decides_a_prepared_transaction(
    coordinator: Coordinator, committed: bool
) -> None:
    before = coordinator.counts()
    begun = coordinator.run(
        {"insert": "c", "documents": [{"_id": 1}], "startTransaction": True}, DB
    )
    assert begun["n"] == 1
    votes = [coordinator.run({"_shardsvrPrepareTransaction": 1}) for _ in range(2)]
    assert votes[0]["prepareTimestamp"] == votes[1]["prepareTimestamp"]
    for command in ("commitTransaction", "abortTransaction"):
        assert coordinator.run({command: 1})["code"] == 267
    assert coordinator.run({"find": "c"}, DB)["code"] == 267
    assert coordinator.plain({"count": "c"})["n"] == 0
    assert coordinator.counts() == [before[0] + 1, *before[1:3], before[3] + 1, before[4] + 1]
    time = {"commitTimestamp": votes[0]["prepareTimestamp"]} if committed else {}
    for _ in range(2):
        assert coordinator.run({"_shardsvrDecideTransaction": 1, **time})["ok"] == 1
    assert coordinator.plain({"count": "c"})["n"] == int(committed)
    assert coordinator.run({"commitTransaction": 1}).get("code") == (None if committed else 251)
    ended = [before[1] + committed, before[2] + (not committed)]
    assert coordinator.counts() == [before[0] + 1, *ended, *before[3:]]
