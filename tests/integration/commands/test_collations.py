"""A collection's default collation, and where it is inherited or overridden."""

from __future__ import annotations

from typing import Any

import pytest
from pymongo.errors import BulkWriteError, DuplicateKeyError, WriteError

CASELESS = {"locale": "en", "strength": 2}
INDEXES: list[dict[str, Any]] = [
    {"key": {"own": 1}, "name": "own", "unique": True, "collation": {"locale": "simple"}},
    {"key": {"taken": 1}, "name": "taken", "unique": True},
    {"key": {"text": "text"}, "name": "text", "collation": {"locale": "simple"}},
]


@pytest.fixture(params=["db", "member_db"])
def caseless(request: pytest.FixtureRequest) -> Any:
    """A collection with a collation, and indexes with it and without."""
    db = request.getfixturevalue(request.param)
    db.create_collection("c", collation=CASELESS)
    db.command({"createIndexes": "c", "indexes": INDEXES})
    return db.c


def check_indexes(collection: Any) -> None:
    """Check that `own` distinguishes x from X, and that `taken` does not."""
    locales = {
        spec["name"]: spec.get("collation", {}).get("locale") for spec in collection.list_indexes()
    }
    assert locales == {"_id_": "en", "own": None, "taken": "en", "text": None}
    collection.insert_many([{"own": "x", "taken": "a"}, {"own": "X", "taken": "b"}])
    with pytest.raises(DuplicateKeyError):
        collection.insert_one({"own": "y", "taken": "A"})
    with pytest.raises(DuplicateKeyError):
        collection.insert_one({"own": "X", "taken": "c"})


def test_indexes(caseless: Any) -> None:
    check_indexes(caseless)
    again = caseless.database.command({"createIndexes": "c", "indexes": INDEXES})
    assert again["note"] == "all indexes already exist"


def test_out_preserves_index_collations(caseless: Any) -> None:
    caseless.database.source.aggregate([{"$match": {}}, {"$out": "c"}])
    check_indexes(caseless)


def test_validators(caseless: Any) -> None:
    db = caseless.database
    db.command("collMod", "c", validator={"status": {"$in": ["on", "off"]}})
    caseless.insert_one({"own": 1, "taken": 1, "status": "ON"})
    caseless.update_one({"own": 1}, {"$set": {"status": "Off"}})
    with pytest.raises(WriteError):
        caseless.update_one({"own": 1}, {"$set": {"status": "none"}})
    with pytest.raises(BulkWriteError):
        caseless.insert_many([{"own": 2, "taken": 2, "status": "none"}])
    assert db.command("validate", "c")["valid"]
    db.command("collMod", "c", validator={"$jsonSchema": {"properties": {"s": {"enum": ["a"]}}}})
    with pytest.raises(WriteError):
        caseless.insert_one({"own": 3, "taken": 3, "s": "A"})
