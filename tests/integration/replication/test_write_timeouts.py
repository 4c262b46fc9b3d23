"""`wtimeout` of every command that writes, while nothing can be committed."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import bson
import pytest
from bson.int64 import Int64
from pymongo import ReadPreference, WriteConcern
from pymongo.errors import WriteConcernError

from support.interruption_kit import Node, begin, hold_replication
from support.replication_kit import Replicas
from support.waiting import wait_until

CONCERN = {"w": "majority", "wtimeout": 20}
Case = tuple[str, dict[str, Any], dict[str, Any]]
AT_ONCE: list[Case] = [
    ("t", {"insert": "rows", "documents": [{"_id": -1}]}, {"n": 1}),
    ("t", {"update": "rows", "updates": [{"q": {"_id": 1}, "u": {"$set": {"v": 1}}}]},
     {"n": 1, "nModified": 1}),
    ("t", {"delete": "rows", "deletes": [{"q": {"_id": 2}, "limit": 1}]}, {"n": 1}),
    ("t", {"findAndModify": "rows", "query": {"_id": 1}, "update": {"$set": {"v": 2}}},
     {"value": {"_id": 1, "v": 1}}),
    ("admin", {"bulkWrite": 1, "ops": [{"insert": 0, "document": {"_id": -2}}],
               "nsInfo": [{"ns": "t.rows"}]}, {"nInserted": 1}),
]  # fmt: skip
"""The database, the command, and the expected reply fields."""
WAITING: list[Case] = [
    ("t", {"collMod": "log", "validationLevel": "moderate"}, {}),
    ("t", {"insert": "log", "documents": [{"_id": 9}]}, {"n": 0}),
    ("t", {"insert": "made", "documents": [{"_id": 1}]}, {"n": 0}),
    ("t", {"insert": "made", "documents": [{"_id": 2}],
           "lsid": {"id": bson.Binary(bytes(16), 4)}, "txnNumber": Int64(1)}, {"n": 0}),
    ("t", {"insert": "made", "documents": [{"_id": 3}],
           "lsid": {"id": bson.Binary(bytes(16), 4)}, "txnNumber": Int64(2)}, {"n": 0}),
    ("t", {"update": "upserted", "updates": [{"q": {"_id": 1}, "u": {}, "upsert": True}]},
     {"n": 0, "nModified": 0}),
    ("t", {"findAndModify": "found", "query": {"_id": 1}, "update": {}, "upsert": True},
     {"value": None}),
    ("admin", {"bulkWrite": 1, "ops": [{"insert": 0, "document": {"_id": 1}}],
               "nsInfo": [{"ns": "t.bulk"}]}, {"nInserted": 0}),
    ("t", {"aggregate": "rows", "pipeline": [{"$limit": 3}, {"$out": "out"}], "cursor": {}},
     {"cursor": {"id": 0, "firstBatch": [], "ns": "t.rows"}}),
    ("t", {"create": "new"}, {}),
    ("t", {"createIndexes": "rows", "indexes": [{"key": {"v": 1}, "name": "v"}]}, {}),
    ("t", {"createIndexes": "rows", "indexes": [{"key": {"v": 1}, "name": "v"}]}, {}),
    ("t", {"dropIndexes": "log", "index": "v"}, {}),
    ("t", {"drop": "gone"}, {}),
    ("gone", {"dropDatabase": 1}, {}),
    ("admin", {"renameCollection": "t.old", "to": "t.renamed"}, {}),
]  # fmt: skip
"""These commands change the catalog, or wait for a catalog change."""


async def _prepare(primary: Node) -> None:
    for db, name in (("t", "gone"), ("t", "old"), ("gone", "c")):
        await primary.done(db, {"create": name})
    await primary.done("t", {"createIndexes": "log", "indexes": [{"key": {"v": 1}, "name": "v"}]})


async def _timed_out(node: Node, case: Case) -> None:
    db, command, has = case
    async with asyncio.timeout(10):
        reply = await node.command(db, {**command, "writeConcern": CONCERN})
    assert reply["ok"] == 1, (command, reply)
    error = reply["writeConcernError"]
    assert (error["code"], error["codeName"]) == (64, "WriteConcernFailed"), (command, reply)
    assert error["errInfo"]["wtimeout"] is True
    for name, value in has.items():
        assert reply[name] == value, (command, reply)


@pytest.mark.long
def test_every_write_honors_its_wtimeout_and_runs_before_its_reply_or_never(tmp_path: Path) -> None:
    async def main() -> None:
        primary, other = await begin(tmp_path)
        await _prepare(primary)
        await hold_replication(other)
        for case in [*AT_ONCE, *WAITING]:
            await _timed_out(primary, case)
        refused = {"dropIndexes": "old", "index": "_id_", "writeConcern": CONCERN}
        reply = await primary.command("t", refused)
        assert (reply["code"], reply["writeConcernError"]["code"]) == (72, 64)

        await other.done("admin", {"configureFailPoint": "stopReplProducer", "mode": "off"})
        engine = primary.member.engine
        await primary.done("t", {"create": "last"})  # it queues behind all earlier changes
        assert [c.name for c in engine.collections("t")] == ["gone", "last", "log", "old", "rows"]
        assert "gone" in engine.databases()
        rows, log = engine.collection("t", "rows"), engine.collection("t", "log")
        assert (list(rows.indexes), rows.building) == (["_id_"], {})
        assert (list(log.indexes), log.count) == (["_id_", "v"], 1)
        assert log.options["validationLevel"] == "moderate"
        for node in (other, primary):
            await node.member.stop()

    asyncio.run(main())


def test_an_unsatisfiable_write_concern_is_reported(tmp_path: Path) -> None:
    async def main() -> None:
        primary, other = await begin(tmp_path)
        await hold_replication(other)
        concern = {"w": 3, "wtimeout": 20}
        reply = await primary.command("t", {"create": "new", "writeConcern": concern})
        assert reply["writeConcernError"]["code"] == 100
        for node in (other, primary):
            await node.member.stop()

    asyncio.run(main())


def test_a_healthy_set_executes_a_command_despite_a_short_wtimeout(tmp_path: Path) -> None:
    async def main() -> None:
        primary, other = await begin(tmp_path)
        concern = {"writeConcern": {"w": 3, "wtimeout": 1}}
        reply = await primary.command("t", {"insert": "new", "documents": [{}, {}], **concern})
        assert (reply["n"], reply["writeConcernError"]["code"]) == (2, 100)
        reply = await primary.command("t", {"create": "new", "capped": True, "size": 9, **concern})
        assert (reply["code"], reply["writeConcernError"]["code"]) == (48, 100)
        for node in (other, primary):
            await node.member.stop()

    asyncio.run(main())


@pytest.mark.long
def test_large_documents_time_limits_and_priorities(tmp_path: Path) -> None:
    with Replicas(tmp_path, 3) as replicas:
        document = replicas.configuration()
        document["members"][1]["priority"] = 5
        document["settings"] = {
            "getLastErrorModes": {"both": {"place": 2}},
            "electionTimeoutMillis": 1500,
        }
        for number, place in enumerate(("here", "there", "there")):
            document["members"][number]["tags"] = {"place": place}
        replicas.direct(0).admin.command("replSetInitiate", document)
        wait_until(lambda: replicas.primary() == 1)

        client = replicas.client()
        large = {"_id": 1, "text": "x" * 9_000_000}
        all_three = client.t.get_collection("c", write_concern=WriteConcern(3))
        all_three.insert_one(large)
        for number in range(3):
            there = replicas.direct(number).t.get_collection(
                "c", read_preference=ReadPreference.NEAREST
            )
            assert there.find_one() == large

        tagged = client.t.get_collection("c", write_concern=WriteConcern("both"))
        tagged.insert_one({"_id": 2})
        replicas.members[0].kill()
        for w in (3, "both"):
            with pytest.raises(WriteConcernError) as caught:
                client.t.get_collection(
                    "c", write_concern=WriteConcern(w, wtimeout=300)
                ).insert_one({"w": w})
            assert caught.value.code == 64
            assert caught.value.details["errInfo"]["wtimeout"] is True  # type: ignore[index]
        assert client.t.c.count_documents({}) == 4

        replicas.members[2].kill()
        wait_until(lambda: not replicas.direct(1).admin.command("hello")["isWritablePrimary"])
        there = replicas.direct(1).t.get_collection("c", read_preference=ReadPreference.NEAREST)
        assert there.count_documents({}) == 4
