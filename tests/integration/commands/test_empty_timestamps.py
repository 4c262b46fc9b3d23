"""`Timestamp(0, 0)` becomes the current time in whole documents, except in a restore.

An update operator stores it unchanged.
"""

from __future__ import annotations

from typing import Any

import pytest
from bson.timestamp import Timestamp

Doc = dict[str, Any]
EMPTY = Timestamp(0, 0)
WHOLE: Doc = {"t": EMPTY, "in": {"t": EMPTY}, "list": [EMPTY]}


def update(spec: Any, **options: Any) -> Doc:
    """Return an update of the only document or, with `upsert`, of a missing one."""
    query = {"_id": 2 if options.get("upsert") else 1}
    return {"update": "c", "updates": [{"q": query, "u": spec, **options}]}


def bulk(operation: Doc) -> Doc:
    return {"bulkWrite": 1, "ops": [operation], "nsInfo": [{"ns": "?"}]}


WHOLES = {
    "insert": {"insert": "c", "documents": [{"_id": 2, **WHOLE}]},
    "replace": update(WHOLE),
    "upsert": update(WHOLE, upsert=True),
    "upsert without the key": {
        "update": "c",
        "updates": [{"q": {"other": 1}, "u": WHOLE, "upsert": True}],
    },
    "upsert what is supplied": update(
        [{"$set": {"x": 1}}], upsert=True, c={"new": {"_id": 2, **WHOLE}}, upsertSupplied=True
    ),
    "findAndModify": {"findAndModify": "c", "query": {"_id": 1}, "update": WHOLE},
    "findAndModify without the key": {
        "findAndModify": "c",
        "query": {"other": 1},
        "update": WHOLE,
        "upsert": True,
    },
    "bulkWrite insert": bulk({"insert": 0, "document": WHOLE}),
    "bulkWrite update": bulk({"update": 0, "filter": {"_id": 1}, "updateMods": WHOLE}),
}
PARTS = {
    "$set": update({"$set": WHOLE}),
    "$setOnInsert": update({"$setOnInsert": WHOLE}, upsert=True),
    "$set in an upsert": update({"$set": WHOLE}, upsert=True),
    "a pipeline": update([{"$set": {"t": EMPTY, "in": {"t": EMPTY}, "list": [EMPTY]}}]),
    "findAndModify": {"findAndModify": "c", "query": {"_id": 1}, "update": {"$set": WHOLE}},
}
CASES = [
    *(pytest.param(one, False, False, id=name) for name, one in WHOLES.items()),
    *(pytest.param(one, True, True, id=f"{name}, bypassed") for name, one in WHOLES.items()),
    *(pytest.param(one, False, True, id=f"{name}, a part") for name, one in PARTS.items()),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("place", ["db", "member_db", "sharded"])
@pytest.mark.parametrize(("command", "bypass", "stays"), CASES)
def test_empty_timestamps(
    command: Doc, bypass: bool, stays: bool, place: str, request: pytest.FixtureRequest
) -> None:
    db = request.getfixturevalue("member_db" if place == "member_db" else "db")
    if place == "sharded":
        db.client.admin.command("shardCollection", f"{db.name}.c", key={"_id": 1})
    db.c.insert_one({"_id": 1})
    where = db
    if "bulkWrite" in command:
        where, command = db.client.admin, {**command, "nsInfo": [{"ns": f"{db.name}.c"}]}
    reply = where.command({**command, "bypassEmptyTsReplacement": bypass})
    assert not reply.get("writeErrors")
    assert not reply.get("nErrors")
    (written,) = db.c.find({"t": {"$exists": True}}, {"_id": 0, "x": 0})
    assert (written["t"] == EMPTY) is stays
    assert {**written, "t": EMPTY} == WHOLE


def test_an_empty_timestamp_as_id_stays(db: Any) -> None:
    db.c.insert_one({"_id": EMPTY})
    assert db.c.find_one() == {"_id": EMPTY}
