"""Replays MongoDB 8.3's replies to queries and writes, comparing field order and number types.

Each section of a file in `query_answers` runs in a new session on an empty database `t`. A row is a
command, preceded by its database if that is not `t`, and the `summary` of MongoDB's reply.
The `sharded*` files run on a router with two shards, and the others run on a single server.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from bson import json_util
from bson.int64 import Int64
from bson.max_key import MaxKey

from integration.behaviour import in_process

REPLY_FIELDS: Final = ("n", "nModified", "values", "lastErrorObject", "value", "writeErrors")
ERROR_FIELDS: Final = ("code", "n", "nModified", "keyValue", "hexEncoded", "errInfo")
SECTIONS: Final = {
    f"{path.stem}: {title}": rows
    for path in sorted(Path(__file__).with_name("query_answers").glob("*.txt"))
    for section in f"\n{path.read_text('utf-8')}".split("\n== ")[1:]
    for title, *rows in [section.strip().split("\n")]
}


def summary(reply: dict[str, Any]) -> Any:
    """Return the error code of a failed command, or the fields that hold its result."""
    if not reply["ok"]:
        return reply["code"]
    if "cursor" in reply:
        rows = reply["cursor"]["firstBatch"]
        return [_error(row) if "errmsg" in row else row for row in rows]
    if "writeErrors" in reply:
        return {"writeErrors": [_error(row) for row in reply["writeErrors"]]}
    return {name: reply[name] for name in REPLY_FIELDS if name in reply}


def _error(row: dict[str, Any]) -> dict[str, Any]:
    return {name: row[name] for name in ERROR_FIELDS if name in row}


def as_json(value: Any) -> str:
    """Return relaxed Extended JSON in which longs keep their type."""

    def convert(item: Any) -> Any:
        if isinstance(item, dict):
            return {name: convert(child) for name, child in item.items()}
        if isinstance(item, list):
            return [convert(child) for child in item]
        if isinstance(item, Int64):
            return {"$numberLong": str(item)}
        return json.loads(json_util.dumps(item))

    return json.dumps(convert(value), ensure_ascii=False)


@pytest.fixture(scope="module")
def member() -> Iterator[in_process.Target]:
    with in_process.member() as target:
        yield target


@pytest.fixture(scope="module")
def router() -> Iterator[in_process.Target]:
    with in_process.router() as target:
        yield target


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("name", SECTIONS)
def test_replies_match_mongodb(name: str, request: pytest.FixtureRequest) -> None:
    client = request.getfixturevalue("router" if name.startswith("sharded") else "member").client(0)
    _, listed = client.ask([("t", {"dropDatabase": 1}), ("admin", {"listShards": 1})])
    for row in SECTIONS[name]:
        text, _, expected = row.rpartition(" => ")
        for number, shard in enumerate(listed.get("shards", ())):
            text = text.replace(f"SHARD{number}", shard["_id"])
        db, _, command = text.partition("{")
        (reply,) = client.ask([(db.strip() or "t", json_util.loads("{" + command))])
        assert as_json(summary(reply)) == expected, (row, reply)


@pytest.mark.long
def test_a_document_whose_shard_key_is_max_key_migrates(router: in_process.Target) -> None:
    """MongoDB leaves this document behind, so there is no recorded answer."""
    client = router.client(0)
    _, listed = client.ask([("t", {"dropDatabase": 1}), ("admin", {"listShards": 1})])
    first, second = (shard["_id"] for shard in listed["shards"])
    documents = [{"_id": 0, "k": 1}, {"_id": 1, "k": MaxKey(), "x": 1}]
    for db, command in [
        ("admin", {"enableSharding": "t", "primaryShard": first}),
        ("t", {"createIndexes": "c", "indexes": [{"key": {"k": 1, "x": -1}, "name": "i"}]}),
        ("t", {"insert": "c", "documents": documents}),
        ("admin", {"shardCollection": "t.c", "key": {"k": 1}}),
        ("admin", {"split": "t.c", "middle": {"k": 5}}),
        ("admin", {"moveChunk": "t.c", "find": {"k": MaxKey()}, "to": second}),
        ("t", {"find": "c", "sort": {"_id": 1}}),
    ]:
        (reply,) = client.ask([(db, command)])
        assert reply["ok"], reply
    assert summary(reply) == documents
