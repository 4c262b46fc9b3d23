"""The output of `$merge`, on a member and through a router."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

import pytest
from pymongo.errors import OperationFailure

from support.errors import code_of

Doc = dict[str, Any]
KEY: list[Doc] = [{"key": {"key": 1}, "name": "key_1", "unique": True}]


@dataclass
class Merge:
    """A `$merge` of a source into a target, and the expected contents of the target."""

    name: str
    source: list[Doc]
    options: Doc
    target: list[Doc]
    after: list[Doc] | None
    code: int = 0
    indexes: list[Doc] = field(default_factory=list)


CASES = [
    Merge(
        "the others are written when one is there", [{"_id": 1, "a": 1}, {"_id": 2, "a": 2}],
        {"whenMatched": "fail"}, [{"_id": 1}], [{"_id": 1}, {"_id": 2, "a": 2}], 11000,
    ),
    Merge(
        "the others are written when one breaks a unique index",
        [{"_id": 1, "key": 5}, {"_id": 2, "key": 6}], {}, [{"_id": 9, "key": 5}],
        [{"_id": 2, "key": 6}, {"_id": 9, "key": 5}], 11000, KEY,
    ),
    Merge(
        "the others are written when one matches nothing", [{"_id": 1, "a": 1}, {"_id": 2, "a": 2}],
        {"whenNotMatched": "fail"}, [{"_id": 2}], [{"_id": 2, "a": 2}], 13113,
    ),
    Merge(
        "another field, and no _id", [{"key": 1, "n": 1}, {"key": 2, "n": 2}],
        {"on": "key", "whenMatched": "replace"}, [{"_id": 7, "key": 1, "old": True}],
        [{"_id": 7, "key": 1, "n": 1}, {"key": 2, "n": 2}], 0, KEY,
    ),
    Merge(
        "another field laid over, and no _id", [{"key": 1, "n": 1}], {"on": "key"},
        [{"_id": 7, "key": 1, "old": True}], [{"_id": 7, "key": 1, "old": True, "n": 1}], 0, KEY,
    ),
    Merge(
        "another _id for the same key", [{"_id": 1, "key": 1}], {"on": "key"},
        [{"_id": 7, "key": 1}], [{"_id": 7, "key": 1}], 66, KEY,
    ),
    Merge(
        "what is missing is null, as in the index", [{"_id": 1, "n": 1}], {"on": "key"},
        [{"_id": 1, "key": None}], [{"_id": 1, "key": None, "n": 1}], indexes=KEY,
    ),
    Merge(
        "null is none where the index is sparse", [{"_id": 2, "key": 1}, {"_id": 1, "n": 1}],
        {"on": "key"}, [{"_id": 9}], [{"_id": 9}], 51132, [{**KEY[0], "sparse": True}],
    ),
    Merge(
        "no unique index", [{"_id": 1, "key": 1}], {"on": "key"}, [{"_id": 1}], [{"_id": 1}], 51183,
    ),
    Merge(
        "$$new beside other variables", [{"_id": 1, "a": 1}],
        {"let": {"x": "$a"}, "whenMatched": [{"$set": {"x": "$$x", "new": "$$new.a"}}]},
        [{"_id": 1}], [{"_id": 1, "x": 1, "new": 1}],
    ),
    Merge(
        "a pipeline inserts the document as it came", [{"_id": 2, "z": 1, "a": 2}],
        {"whenMatched": [{"$set": {"x": 1}}]}, [{"_id": 1}],
        [{"_id": 1}, {"_id": 2, "z": 1, "a": 2}],
    ),
    Merge(
        "options that are null are not given", [{"_id": 1, "a": 1}, {"_id": 2}],
        {"let": None, "whenNotMatched": None}, [{"_id": 1}], [{"_id": 1, "a": 1}, {"_id": 2}],
    ),
    Merge(
        "fields are added in sorted order", [{"_id": 1, "z": 1, "a": 2}], {}, [{"_id": 1}],
        [{"_id": 1, "a": 2, "z": 1}],
    ),
    Merge(
        "a number of another type is the same _id", [{"_id": 1.0, "a": 1}], {}, [{"_id": 1}],
        [{"_id": 1, "a": 1}],
    ),
    Merge("discard makes no collection", [{"_id": 1}], {"whenNotMatched": "discard"}, [], None),
]  # fmt: skip


def in_order(docs: list[Doc]) -> list[list[tuple[str, Any]]]:
    """Return documents as pairs, so that the order of fields counts; a generated _id does not."""
    return [
        [(name, value) for name, value in doc.items() if type(value).__name__ != "ObjectId"]
        for doc in docs
    ]


def placed() -> list[Any]:
    """Return each case with the deployments it can run on. A sharded target must already exist."""
    return [
        pytest.param(one, place, id=f"{one.name}-{place}")
        for one in CASES
        for place in ("db", "member_db", "sharded")
        if place != "sharded" or (one.after is not None and not one.indexes)
    ]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(("one", "place"), placed())
def test_merge(one: Merge, place: str, request: pytest.FixtureRequest) -> None:
    db = request.getfixturevalue("member_db" if place == "member_db" else "db")
    db.source.insert_many([{"from": n, **doc} for n, doc in enumerate(one.source)])
    if place == "sharded":
        db.client.admin.command("shardCollection", f"{db.name}.target", key={"_id": 1})
    if one.target:
        db.target.insert_many(one.target)
    if one.indexes:
        db.command({"createIndexes": "target", "indexes": one.indexes})
    only = {"$project": {"from": 0, **({} if "_id" in one.source[0] else {"_id": 0})}}
    pipeline = [{"$sort": {"from": 1}}, only, {"$merge": {"into": "target", **one.options}}]
    if one.code:
        with pytest.raises(OperationFailure) as failed:
            db.source.aggregate(pipeline)
        routed = one.code == 51183 and place != "member_db"
        assert failed.value.code == (51190 if routed else one.code)
    else:
        db.source.aggregate(pipeline)
    assert ("target" in db.list_collection_names()) == (one.after is not None)
    assert in_order(list(db.target.find().sort("_id", 1))) == in_order(one.after or [])


def test_a_snapshot_read_creates_the_target_of_merge(db: Any) -> None:
    db.source.insert_one({"_id": 1})
    pipeline = [{"$merge": "target"}]
    db.command(
        "aggregate", "source", pipeline=pipeline, cursor={}, readConcern={"level": "snapshot"}
    )
    assert list(db.target.find()) == [{"_id": 1}]


ENGLISH = {"locale": "en", "strength": 2}


@pytest.mark.parametrize("options", [{}, {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}])
@pytest.mark.parametrize("on", [{}, {"on": "_id"}])
def test_merge_on_id_needs_the_collation_of_the_target(db: Any, on: Any, options: Any) -> None:
    db.c.insert_one({"_id": 0})
    db.create_collection("simple", **options)
    db.create_collection("english", collation=ENGLISH, **options)

    def merge(target: str, **collation: Any) -> None:
        db.c.aggregate([{"$merge": {"into": target, **on}}], **collation)

    assert code_of(lambda: merge("simple", collation=ENGLISH)) == 51190
    assert code_of(lambda: merge("english")) == 51190
    for target in ("english", "absent"):
        merge(target, collation=ENGLISH)
        assert list(db[target].find()) == [{"_id": 0}]


@pytest.mark.parametrize("when_matched", ["merge", "keepExisting"])
def test_merge_inserts_a_document_unchanged(db: Any, when_matched: str) -> None:
    db.c.insert_one({"_id": 0, "z": 1, "10": 1, "a": 2})
    db.c.aggregate([{"$merge": {"into": "t", "whenMatched": when_matched}}])
    assert list(db.t.find_one()) == ["_id", "z", "10", "a"]


@pytest.fixture(params=["member", "router", "sharded"])
def own(request: pytest.FixtureRequest) -> Any:
    """A collection `c` of 300 documents, in each placement."""
    db = request.getfixturevalue("member_db" if request.param == "member" else "db")
    if request.param == "sharded":
        db.client.admin.command("shardCollection", f"{db.name}.c", key={"_id": "hashed"})
    db.c.create_index("pay")
    db.c.insert_many({"_id": n, "boss": n - 1, "pay": n} for n in range(300))
    return db.c


def test_merge_does_not_read_its_own_writes(own: Any) -> None:
    def merge(*stages: Doc) -> list[int]:
        own.aggregate([*stages, {"$merge": "c"}], maxTimeMS=30_000)
        return sorted(doc["pay"] for doc in own.find())

    raised = {"$set": {"pay": {"$add": ["$pay", 5000]}}}
    assert merge({"$match": {"pay": {"$lt": 20_000}}}, raised) == list(range(5000, 5300))
    join = {"$lookup": {"from": "c", "localField": "boss", "foreignField": "_id", "as": "j"}}
    bosses = [0, *range(5000, 5299)]
    assert merge(join, {"$project": {"pay": {"$sum": "$j.pay"}}}) == bosses
    assert merge({"$unset": "_id"}) == sorted(bosses * 2)


def test_a_missing_variable_of_merge_hides_no_outer_one(own: Any) -> None:
    update = {"let": {"n": "$absent"}, "whenMatched": [{"$set": {"pay": "$$n"}}]}
    own.aggregate([{"$merge": {"into": "c", **update}}], let={"n": 5})
    assert own.distinct("pay") == [5]


@pytest.mark.parametrize(
    "last",
    [
        [{"$set": {"pay": "FAILING"}}, {"$merge": "c"}],
        [{"$merge": {"into": "c", "let": {"a": "FAILING"}, "whenMatched": [{"$unset": "pay"}]}}],
    ],
)
def test_a_failing_merge_of_one_batch_writes_nothing(own: Any, last: list[Doc]) -> None:
    failing = '{"$divide": [1, {"$subtract": ["$_id", 299]}]}'
    stages = json.loads(json.dumps(last).replace('"FAILING"', failing))
    assert code_of(own.aggregate, stages) == 2
    assert sorted(doc["pay"] for doc in own.find()) == list(range(300))


@pytest.mark.long
def test_an_oversized_result_prevents_the_writes_of_its_batch(member_db: Any) -> None:
    member_db.c.insert_many([{"text": "x"}, {"text": "x" * 9_000_000}])
    stages = [{"$set": {"copy": "$text"}}, {"$merge": "t"}]
    assert code_of(member_db.c.aggregate, stages) == 10334
    assert member_db.t.count_documents({}) == 0
    update = {"let": {"n": 1}, "whenMatched": [{"$set": {"n": "$$n"}}], "whenNotMatched": "fail"}
    member_db.c.aggregate([stages[0], {"$merge": {"into": "c", **update}}])
    assert member_db.c.count_documents({"n": 1}) == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("text_bytes", "failing", "written"),
    [(0, 100_000, 0), (0, 100_001, 100_000), (1_000_000, 16, 0), (1_000_000, 39, 32)],
)
def test_merge_writes_a_batch_once_it_is_exceeded(
    member_db: Any, text_bytes: int, failing: int, written: int
) -> None:
    """The counts are those of MongoDB 7.0."""
    member_db.c.insert_one({"ids": list(range(failing + 1)), "text": "x" * text_bytes})
    fields = {"_id": "$ids", "text": 1, "z": {"$divide": [1, {"$subtract": ["$ids", failing]}]}}
    stages = [{"$unwind": "$ids"}, {"$project": fields}, {"$merge": "t"}]
    assert code_of(member_db.c.aggregate, stages) == 2
    assert member_db.t.count_documents({}) == written
