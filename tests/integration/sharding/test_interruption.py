"""Interruption of multi-shard operations, and cleanup of the shard cursors of a merged cursor."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

import pytest
from bson.int64 import Int64

from support.errors import interruption_code
from support.servers import RawClient
from support.waiting import wait_until

pytestmark = pytest.mark.long

LONG = {
    "$reduce": {
        "input": {"$range": [0, 600]},
        "initialValue": 0,
        "in": {"$add": ["$$value", "$$this"]},
    }
}
NEVER = {"$expr": {"$lt": [LONG, 0]}}
WORK: dict[str, dict[str, Any]] = {
    "find": {"find": "c", "filter": NEVER},
    "group": {
        "aggregate": "c",
        "pipeline": [{"$match": NEVER}, {"$group": {"_id": "$x"}}],
        "cursor": {},
    },
    "update": {"update": "c", "updates": [{"q": NEVER, "u": {"$set": {"y": 1}}, "multi": True}]},
    "delete": {"delete": "c", "deletes": [{"q": NEVER, "limit": 0}]},
}
CURSORS: dict[str, dict[str, Any]] = {
    "find": {"find": "c", "filter": NEVER, "batchSize": 0},
    "group": {
        "aggregate": "c",
        "cursor": {"batchSize": 0},
        "pipeline": [
            {"$group": {"_id": {"$abs": "$_id"}}},
            *({"$addFields": {f"f{i}": LONG}} for i in range(8)),
            {"$match": {"f7": -1}},
        ],
    },
}


@pytest.fixture(scope="module")
def split(sharded: Any) -> Iterator[Any]:
    """Three thousand documents over three shards."""
    db = sharded.client.interrupted
    db.client.admin.command("shardCollection", f"{db.name}.c", key={"_id": "hashed"})
    db.c.insert_many({"_id": i} for i in range(3000))
    yield db
    db.client.drop_database(db.name)


def rows(db: Any, comment: str) -> list[dict[str, Any]]:
    stages = [{"$currentOp": {}}, {"$match": {"command.comment": comment}}]
    return list(db.client.admin.aggregate(stages))


def started(client: RawClient, document: dict[str, Any]) -> tuple[threading.Thread, list[Any]]:
    replies: list[Any] = []
    thread = threading.Thread(target=lambda: replies.append(client.command(document)))
    thread.start()
    return thread, replies


@pytest.mark.parametrize("name", list(WORK))
def test_long_work_over_shards_is_interrupted(sharded: Any, split: Any, name: str) -> None:
    address = ("127.0.0.1", sharded.ports[0])
    on = {**WORK[name], "$db": split.name}
    late = RawClient(address).command({**on, "maxTimeMS": 60})
    assert interruption_code(on, late) == 50

    thread, replies = started(RawClient(address), {**on, "comment": "kill"})
    for row in wait_until(lambda: rows(split, "kill"), interval=0.005, strict=True):
        split.client.admin.command("killOp", op=row["opid"])
    thread.join(60)
    assert interruption_code(on, replies[0]) == 11601

    gone = RawClient(address)
    gone.send({**on, "comment": "gone"})
    wait_until(lambda: rows(split, "gone"), interval=0.005, strict=True)
    gone.close()
    wait_until(lambda: not rows(split, "gone"), interval=0.005, strict=True)


def test_long_work_after_a_merge_is_charged_to_the_router(split: Any) -> None:
    """The steps must be charged to the router's operation, not to a finished shard operation."""
    pipeline = CURSORS["group"]["pipeline"]
    assert list(split.c.aggregate([pipeline[0], {"$limit": 1000}, *pipeline[1:]])) == []


@pytest.mark.parametrize("name", list(CURSORS))
def test_a_merged_get_more_ends_with_its_cursor(sharded: Any, split: Any, name: str) -> None:
    address = ("127.0.0.1", sharded.ports[0])
    raw = RawClient(address)
    on = {"$db": split.name}
    opened = raw.command({**CURSORS[name], **on})
    cursor_id = Int64(opened["cursor"]["id"])
    get_more = {"getMore": cursor_id, "collection": "c", **on}
    thread, replies = started(RawClient(address), get_more)
    busy = {"op": "getmore", "ns": f"{split.name}.c"}
    shown = [{"$currentOp": {"localOps": name == "group"}}, {"$match": busy}]
    wait_until(lambda: list(split.client.admin.aggregate(shown)), interval=0.005, strict=True)
    reply = raw.command({"killCursors": "c", "cursors": [cursor_id], **on})
    assert reply["cursorsKilled"] == [cursor_id]
    thread.join(60)
    assert (replies[0].get("code"), replies[0].get("codeName")) == (237, "CursorKilled"), replies
    assert raw.command(get_more)["code"] == 43
    wait_until(lambda: not list(split.client.admin.aggregate(shown)), interval=0.005, strict=True)
