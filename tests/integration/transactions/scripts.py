"""Scripted interleavings of transactions and plain commands, with the expected replies.

A script is a list of steps `(actor, action, expected)`. The actor is a session (`a`, `b`) or
`plain`, a client without transactions. The suffix `&` starts a command that must block, and the
suffix `!` collects its reply. While a catalog change waits, no new transaction may use its
namespace. The action is a command, `start`, `commit` or `abort`. `expected` is a dictionary of
reply fields, a list of the documents found, or an error code.
"""

from __future__ import annotations

from typing import Any

from bson.int64 import Int64

type Command = dict[str, Any]
type Step = tuple[Any, ...]

OK: Command = {"ok": 1.0}
CONFLICT, DUPLICATE, NONE, COMMITTED, OLD, UNSUPPORTED = 112, 11000, 251, 256, 225, 263


def insert(identifier: Any, **fields: Any) -> Command:
    return {"insert": "c", "documents": [{"_id": identifier, **fields}]}


def find(identifier: Any) -> Command:
    return {"find": "c", "filter": {"_id": identifier}}


def where(**query: Any) -> Command:
    return {"find": "c", "filter": query, "sort": {"_id": 1}}


def change(identifier: Any, **values: Any) -> Command:
    return {"update": "c", "updates": [{"q": {"_id": identifier}, "u": {"$set": values}}]}


def add(identifier: Any, amount: int) -> Command:
    return {"update": "c", "updates": [{"q": {"_id": identifier}, "u": {"$inc": {"x": amount}}}]}


def add_to_all(amount: int) -> Command:
    return {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"x": amount}}, "multi": True}]}


def remove(identifier: Any) -> Command:
    return {"delete": "c", "deletes": [{"q": {"_id": identifier}, "limit": 1}]}


def total() -> Command:
    return {
        "aggregate": "c",
        "pipeline": [{"$group": {"_id": None, "x": {"$sum": "$x"}}}],
        "cursor": {},
    }


ONE = {"_id": 1, "x": 1}
"""The collection has this document and the next, and a unique index on `u`."""
TWO = {"_id": 2, "x": 2}

SCRIPTS: dict[str, list[Step]] = {
    "what is written is seen inside at once, and outside after the commit": [
        ("a", "start"),
        ("a", insert(3, x=3), {"n": 1}),
        ("a", add(1, 10), {"n": 1, "nModified": 1}),
        ("a", remove(2), {"n": 1}),
        ("a", where(), [{"_id": 1, "x": 11}, {"_id": 3, "x": 3}]),
        ("a", total(), [{"_id": None, "x": 14}]),
        ("plain", where(), [ONE, TWO]),
        ("a", "commit", OK),
        ("plain", where(), [{"_id": 1, "x": 11}, {"_id": 3, "x": 3}]),
        ("a", "commit", OK),
        ("a", "abort", COMMITTED),
        ("a", find(1), COMMITTED),
    ],
    "an aborted one leaves nothing": [
        ("a", "start"),
        ("a", insert(3, u=3), {"n": 1}),
        ("a", change(1, x=5), {"n": 1}),
        ("a", "abort", OK),
        ("plain", where(), [ONE, TWO]),
        ("plain", insert(4, u=3), {"n": 1}),
        ("plain", add(1, 1), {"n": 1}),
        ("a", "commit", NONE),
        ("a", "abort", NONE),
    ],
    "the snapshot stays as it was": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", add(2, 100), {"n": 1}),
        ("plain", insert(3), {"n": 1}),
        ("plain", remove(1), {"n": 1}),
        ("a", where(), [ONE, TWO]),
        ("a", where(x={"$gt": 1}), [TWO]),
        ("a", find(1), [ONE]),
        ("a", "commit", OK),
        ("a", "start"),
        ("a", where(), [{"_id": 2, "x": 102}, {"_id": 3}]),
        ("a", "abort", OK),
    ],
    "a conflict on _id precedes a duplicate in another index": [
        ("plain", insert(3, u=3), {"n": 1}),
        ("a", "start"),
        ("a", insert(4, u=4), {"n": 1}),
        ("b", "start"),
        ("b", insert(4, u=3), CONFLICT),
        ("plain&", insert(4, u=3)),
        ("a", "commit", OK),
        ("plain!", DUPLICATE),
    ],
    "no update is lost": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", add(1, 100), {"n": 1}),
        ("a", add(1, 1), CONFLICT),
        ("a", "commit", NONE),
        ("plain", find(1), [{"_id": 1, "x": 101}]),
    ],
    "the second of two that change a document fails, the first goes on": [
        ("a", "start"),
        ("b", "start"),
        ("a", add(1, 1), {"n": 1}),
        ("b", add(1, 1), CONFLICT),
        ("a", "commit", OK),
        ("b", "start"),
        ("b", add(1, 1), {"n": 1}),
        ("b", "commit", OK),
        ("plain", find(1), [{"_id": 1, "x": 3}]),
    ],
    "write skew is possible": [
        ("a", "start"),
        ("b", "start"),
        ("a", total(), [{"_id": None, "x": 3}]),
        ("b", total(), [{"_id": None, "x": 3}]),
        ("a", change(1, x=0), {"n": 1}),
        ("b", change(2, x=0), {"n": 1}),
        ("a", "commit", OK),
        ("b", "commit", OK),
        ("plain", total(), [{"_id": None, "x": 0}]),
    ],
    "a plain update waits, and builds on what was committed": [
        ("a", "start"),
        ("a", add(1, 10), {"n": 1}),
        ("plain&", add(1, 100)),
        ("a", "commit", OK),
        ("plain!", {"n": 1, "nModified": 1}),
        ("plain", find(1), [{"_id": 1, "x": 111}]),
    ],
    "a plain update of many waits in its middle": [
        ("a", "start"),
        ("a", add(2, 10), {"n": 1}),
        ("plain&", add_to_all(100)),
        ("a", "commit", OK),
        ("plain!", {"n": 2, "nModified": 2}),
        ("plain", where(), [{"_id": 1, "x": 101}, {"_id": 2, "x": 112}]),
    ],
    "a plain deletion waits, and finds that nothing matches any more": [
        ("a", "start"),
        ("a", add(1, 10), {"n": 1}),
        ("plain&", {"delete": "c", "deletes": [{"q": {"x": 1}, "limit": 0}]}),
        ("a", "commit", OK),
        ("plain!", {"n": 0}),
        ("plain", where(), [{"_id": 1, "x": 11}, TWO]),
    ],
    "so does a $merge": [
        ("a", "start"),
        ("a", add(1, 10), {"n": 1}),
        (
            "plain&",
            {
                "aggregate": "c",
                "cursor": {},
                "pipeline": [
                    {"$match": {"_id": 1}},
                    {"$project": {"merged": "$x"}},
                    {"$merge": "c"},
                ],
            },
        ),
        ("a", "commit", OK),
        ("plain!", OK),
        ("plain", find(1), [{"_id": 1, "x": 11, "merged": 1}]),
    ],
    "a plain insert waits for one of the same key": [
        ("a", "start"),
        ("a", insert(3, u=7), {"n": 1}),
        ("plain&", insert(4, u=7)),
        ("a", "commit", OK),
        ("plain!", DUPLICATE),
        ("plain", where(u=7), [{"_id": 3, "u": 7}]),
    ],
    "and goes on when that is aborted": [
        ("a", "start"),
        ("a", insert(3), {"n": 1}),
        ("plain&", {**insert(3, new=1), "documents": [{"_id": 0}, {"_id": 3, "new": 1}]}),
        ("a", "abort", OK),
        ("plain!", {"n": 2}),
        ("plain", find(3), [{"_id": 3, "new": 1}]),
    ],
    "a plain write that may not wait longer says so": [
        ("a", "start"),
        ("a", add(1, 10), {"n": 1}),
        ("plain", {**add(1, 100), "maxTimeMS": 50}, 50),
        ("a", "commit", OK),
        ("plain", find(1), [{"_id": 1, "x": 11}]),
    ],
    "a key that the snapshot shows is taken, whoever has given it up": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", remove(2), {"n": 1}),
        ("a", insert(2), DUPLICATE),
        ("a", "commit", NONE),
    ],
    "one that it does not show, and that is taken, is a conflict": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", insert(3, u=3), {"n": 1}),
        ("a", insert(3), CONFLICT),
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", insert(4, u=4), {"n": 1}),
        ("a", insert(5, u=4), CONFLICT),
    ],
    "two that insert the same key": [
        ("a", "start"),
        ("b", "start"),
        ("a", insert(3), {"n": 1}),
        ("b", insert(3), CONFLICT),
        ("a", "commit", OK),
    ],
    "a document may be deleted and made again": [
        ("a", "start"),
        ("a", remove(1), {"n": 1}),
        ("a", insert(1, new=True), {"n": 1}),
        ("a", remove(1), {"n": 1}),
        ("a", find(1), []),
        ("a", insert(1, newer=True), {"n": 1}),
        ("a", find(1), [{"_id": 1, "newer": True}]),
        ("a", "commit", OK),
        ("plain", find(1), [{"_id": 1, "newer": True}]),
    ],
    "unique values may be swapped by way of a third": [
        ("plain", change(1, u="a"), {"n": 1}),
        ("plain", change(2, u="b"), {"n": 1}),
        ("a", "start"),
        ("a", change(1, u="c"), {"n": 1}),
        ("a", change(2, u="a"), {"n": 1}),
        ("a", change(1, u="b"), {"n": 1}),
        ("a", where(u="b"), [{"_id": 1, "x": 1, "u": "b"}]),
        ("a", "commit", OK),
        ("plain", where(u="a"), [{"_id": 2, "x": 2, "u": "a"}]),
    ],
    "an error ends it, even one of a statement": [
        ("a", "start"),
        ("a", insert(3), {"n": 1}),
        ("a", insert(1), DUPLICATE),
        ("a", find(1), NONE),
        ("plain", find(3), []),
        ("a", "start"),
        ("a", insert(3), {"n": 1}),
        ("a", {"find": "c", "filter": {"$none": 1}}, 2),
        ("a", "commit", NONE),
        ("plain", find(3), []),
    ],
    "what has no place in one leaves it alone": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("a", {"count": "c"}, UNSUPPORTED),
        ("a", {"drop": "c"}, UNSUPPORTED),
        ("a", {"find": "c", "unknown": 1}, 40415),
        ("a", {**find(1), "readConcern": {"level": "local"}}, 72),
        ("a", {**insert(3), "writeConcern": {"w": 1}}, 72),
        ("a", find(1), [ONE]),
        ("a", "commit", OK),
    ],
    "stages that write or look at the server end it": [
        ("a", "start"),
        ("a", {"aggregate": "c", "pipeline": [{"$out": "d"}], "cursor": {}}, UNSUPPORTED),
        ("a", "commit", NONE),
    ],
    "joins see the same snapshot": [
        ("a", "start"),
        ("a", add(1, 1), {"n": 1}),
        ("plain", add(2, 1), {"n": 1}),
        (
            "a",
            {
                "aggregate": "c",
                "cursor": {},
                "pipeline": [
                    {"$match": {"_id": 2}},
                    {"$lookup": {"from": "c", "pipeline": [{"$sort": {"_id": 1}}], "as": "all"}},
                ],
            },
            [{**TWO, "all": [{"_id": 1, "x": 2}, TWO]}],
        ),
        ("a", {"distinct": "c", "key": "x"}, {"values": [2]}),
        ("a", "commit", OK),
    ],
    "findAndModify and bulkWrite": [
        ("a", "start"),
        (
            "a",
            {"findAndModify": "c", "query": {"_id": 1}, "update": {"$inc": {"x": 1}}, "new": True},
            {"value": {"_id": 1, "x": 2}},
        ),
        ("a", {"findAndModify": "c", "query": {"_id": 2}, "remove": True}, {"value": TWO}),
        (
            "a",
            {
                "findAndModify": "c",
                "query": {"_id": 9},
                "update": {"$set": {"y": 1}},
                "upsert": True,
                "new": True,
            },
            {"value": {"_id": 9, "y": 1}},
        ),
        ("a", "commit", OK),
        ("plain", where(), [{"_id": 1, "x": 2}, {"_id": 9, "y": 1}]),
    ],
    "a cursor belongs to its transaction": [
        ("a", "start"),
        ("a", {"find": "c", "batchSize": 0}, OK),
        ("a", {"getMore": Int64(1), "collection": "c"}, 43),
        ("a", "commit", NONE),
    ],
    "an index is built when those that use the collection have ended": [
        ("b", "start"),
        ("b", {"find": "other"}, []),
        ("a", "start"),
        ("a", add(1, 1), {"n": 1}),
        ("plain&", {"createIndexes": "c", "indexes": [{"key": {"x": 1}, "name": "x_1"}]}),
        ("a", add(2, 1), {"n": 1}),
        ("a", "commit", OK),
        ("plain!", {}, OK),
        ("b", add(1, 1), CONFLICT),
    ],
    "a collection is dropped when those that have read it have ended": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain&", {"drop": "c"}),
        ("a", insert(3), {"n": 1}),
        ("a", "abort", OK),
        ("plain!", {}, OK),
        ("plain", where(), []),
    ],
    "a change of a collection waits no longer than its client does": [
        ("a", "start"),
        ("a", find(1), [ONE]),
        ("plain", {"drop": "c", "maxTimeMS": 100}, 50),
        ("plain", {"collMod": "c", "validationLevel": "moderate", "maxTimeMS": 100}, 50),
        (
            "plain",
            {"createIndexes": "c", "indexes": [{"key": {"x": 1}, "name": "x_1"}], "maxTimeMS": 100},
            50,
        ),
        ("plain", {"dropIndexes": "c", "index": "u_1", "maxTimeMS": 100}, 50),
        ("b", "start"),
        ("b", add(1, 1), {"n": 1}),
        ("b", "commit", OK),
        ("a", find(1), [ONE]),
        ("a", "commit", OK),
        (
            "plain",
            {"listIndexes": "c"},
            [
                {"v": 2, "key": {"_id": 1}, "name": "_id_"},
                {"v": 2, "key": {"u": 1}, "name": "u_1", "unique": True, "sparse": True},
            ],
        ),
    ],
    "others do not wait for that": [
        ("a", "start"),
        ("b", "start"),
        ("b", {"insert": "other", "documents": [{"_id": 1}]}, {"n": 1}),
        ("plain", {"drop": "c"}, OK),
        ("b", "commit", OK),
    ],
    "a name that has meant another collection cannot be written": [
        ("a", "start"),
        ("a", {"find": "other"}, []),
        ("plain", {"drop": "c"}, OK),
        ("plain", insert(1, new=1), {"n": 1}),
        ("a", add(1, 1), CONFLICT),
    ],
    "a collection that it has made stays its own": [
        ("a", "start"),
        ("a", {"insert": "other", "documents": [{"_id": 1}]}, {"n": 1}),
        ("plain", {"insert": "other", "documents": [{"_id": 2}]}, {"n": 1}),
        ("a", {"insert": "other", "documents": [{"_id": 3}]}, {"n": 1}),
        ("a", {"find": "other"}, [{"_id": 1}, {"_id": 3}]),
        ("a", "commit", CONFLICT),
        ("plain", {"find": "other"}, [{"_id": 2}]),
    ],
    "a session has one at a time": [
        ("a", "start"),
        ("a", insert(3), {"n": 1}),
        ("a", "start"),
        ("a", insert(4), {"n": 1}),
        ("a", "commit", OK),
        ("plain", where(_id={"$gt": 2}), [{"_id": 4}]),
    ],
    "a collection that is made inside is seen after the commit": [
        ("a", "start"),
        ("a", {"create": "made"}, OK),
        (
            "a",
            {
                "createIndexes": "made",
                "indexes": [{"key": {"n": 1}, "name": "n_1", "unique": True}],
            },
            {"numIndexesAfter": 2, "createdCollectionAutomatically": False},
        ),
        ("a", {"insert": "made", "documents": [{"_id": 1, "n": 1}]}, {"n": 1}),
        ("a", {"insert": "implied", "documents": [{"_id": 1}]}, {"n": 1}),
        ("a", {"find": "made", "filter": {"n": 1}}, [{"_id": 1, "n": 1}]),
        ("plain", {"listCollections": 1, "filter": {"name": {"$ne": "c"}}}, []),
        ("a", "commit", OK),
        ("plain", {"find": "made"}, [{"_id": 1, "n": 1}]),
        ("plain", {"find": "implied"}, [{"_id": 1}]),
        ("plain", {"insert": "made", "documents": [{"_id": 2, "n": 1}]}, DUPLICATE),
    ],
    "one that is aborted leaves no collection": [
        ("a", "start"),
        ("a", {"insert": "implied", "documents": [{"_id": 1}]}, {"n": 1}),
        (
            "a",
            {"createIndexes": "implied", "indexes": [{"key": {"n": 1}, "name": "n_1"}]},
            UNSUPPORTED,
        ),
        ("a", "commit", NONE),
        ("plain", {"listCollections": 1, "filter": {"name": {"$ne": "c"}}}, []),
    ],
    "of two that make the same collection the first to commit has it": [
        ("a", "start"),
        ("b", "start"),
        ("a", {"insert": "made", "documents": [{"_id": 1}]}, {"n": 1}),
        ("b", {"insert": "made", "documents": [{"_id": 2}]}, {"n": 1}),
        ("b", add(1, 1), {"n": 1}),
        ("a", "commit", OK),
        ("b", "commit", CONFLICT),
        ("plain", {"find": "made"}, [{"_id": 1}]),
        ("plain", find(1), [ONE]),
    ],
}
