"""The seed data of the format fixtures: all BSON types, collection types, indexes and entries.

Commands are sent sequentially through `Send`. A failed command aborts the generation.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

from bson.binary import Binary
from bson.code import Code
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.raw_bson import RawBSONDocument
from bson.regex import Regex
from bson.timestamp import Timestamp

Document = dict[str, Any]
Send = Callable[[str, Document], Document]
OID = ObjectId("0123456789abcdef01234567")
FAR = datetime(2999, 1, 1)
"""A time to live that does not expire in any test run."""


# -- documents -----------------------------------------------------------------------------------


def raw(*elements: tuple[int, str, bytes]) -> bytes:
    """Return BSON with arbitrary elements, including ones that a driver cannot encode."""
    body = b"".join(bytes([kind]) + name.encode() + b"\0" + value for kind, name, value in elements)
    return struct.pack("<i", len(body) + 5) + body + b"\0"


def text(value: str) -> bytes:
    data = value.encode() + b"\0"
    return struct.pack("<i", len(data)) + data


def int32(value: int) -> bytes:
    return struct.pack("<i", value)


PLAIN: dict[str, Any] = {
    "array": [1, "two", [3.0, None], {"four": 4}],
    "array of types": [True, OID, Int64(1), datetime(2020, 2, 29), Binary(b"\0\xff", 128)],
    "binary": Binary(bytes(range(256))),
    "binary function": Binary(b"f", 1),
    "binary old": Binary(b"old", 2),
    "binary uuid": Binary(bytes(16), 4),
    "binary uuid old": Binary(bytes(16), 3),
    "binary user": Binary(b"user", 255),
    "bool": [True, False],
    "code": Code("function () { return 1 }"),
    "code with scope": Code("return x", {"x": {"y": Int64(1)}}),
    "date": datetime(2026, 1, 31, 23, 59, 59, 999000),
    "date before 1970": datetime(1492, 10, 12),
    "date of year 0": RawBSONDocument(raw((9, "d", struct.pack("<q", -62167219200001)))),
    "date at the end": RawBSONDocument(raw((9, "d", struct.pack("<q", 2**63 - 1)))),
    "decimal": [Decimal128(one) for one in ("0", "-0", "1.10", "1E+6144", "-1E-6176")],
    "decimal special": [Decimal128(one) for one in ("NaN", "Infinity", "-Infinity")],
    "double": [0.0, -0.0, 1.0, 0.1, 5e-324, 1.7976931348623157e308, 1e22, 123456789.125],
    "double special": [float("inf"), float("-inf"), float("nan")],
    "empty": {"": {"": []}, "document": {}, "text": ""},
    "int32": [0, -1, 2**31 - 1, -(2**31)],
    "int64": [Int64(0), Int64(-1), Int64(2**63 - 1), Int64(-(2**63)), Int64(2**53 + 1)],
    "max key": MaxKey(),
    "min key": MinKey(),
    "names": {"a b": 1, "ünï": 2, "\u2028": 3, 'quo"te': 4, "back\\slash": 5, "a\nb": 6},
    "null": None,
    "object id": OID,
    "regex": Regex("^a.*b$", "imsx"),
    "text": 'ä 😀 \\ " \n \0 \u2028 </script> \x7f',
    "timestamp": [Timestamp(1, 2), Timestamp(2**32 - 1, 2**32 - 1)],
}
NAN_WITH_BITS = struct.pack("<Q", 0x7FF8_0000_DEAD_BEEF)
EXACT: dict[str, bytes] = {
    "dbpointer": raw((12, "v", text("db.c") + OID.binary)),
    "dbref": raw((2, "$ref", text("c")), (16, "$id", int32(1)), (2, "$db", text("db"))),
    "decimal not canonical": raw((19, "v", b"\xff" * 14 + b"\x07\x78")),
    "dollar names": raw((16, "$oid", int32(1)), (2, "$numberLong", text("x"))),
    "nan with bits": raw((1, "v", NAN_WITH_BITS)),
    "regex options out of order": raw((11, "v", b"a\0xi\0")),
    "repeated names": raw((16, "a", int32(1)), (16, "a", int32(2)), (16, "a", int32(3))),
    "symbol": raw((14, "v", text("a symbol"))),
    "undefined": raw((6, "v", b"")),
}
"""Values that the drivers' codec would alter, and that must be stored unchanged."""


def one_of_each_type() -> list[Any]:
    """Return a document for each BSON type and form, among them deprecated ones."""
    exact = [
        RawBSONDocument(raw((2, "_id", text(name)), (3, "value", value)))
        for name, value in EXACT.items()
    ]
    deep: Document = {}
    for _ in range(90):
        deep = {"d": deep}
    ids = [
        MinKey(),
        None,
        True,
        7,
        7.5,
        Int64(2**40),
        Decimal128("8.5"),
        {"a": 1, "b": [2]},
        OID,
        datetime(2026, 1, 1),
        Timestamp(3, 4),
        Binary(b"id"),
        MaxKey(),
    ]
    return [
        *({"_id": name, "value": value} for name, value in PLAIN.items()),
        *exact,
        {"_id": "nested", "value": deep},
        *({"_id": one, "by id": True} for one in ids),
    ]


# -- catalog -----------------------------------------------------------------------------------

FOLDED: Document = {"locale": "de", "strength": 1}
VALIDATOR: Document = {"$jsonSchema": {"required": ["n"], "properties": {"n": {"bsonType": "int"}}}}
COLLECTIONS: dict[str, Document] = {
    "capped": {"capped": True, "size": 4096, "max": 5},
    "clustered": {"clusteredIndex": {"key": {"_id": 1}, "unique": True, "name": "by id"}},
    "clustered with an end": {
        "clusteredIndex": {"key": {"_id": 1}, "unique": True},
        "expireAfterSeconds": 3600,
    },
    "collated": {"collation": FOLDED},
    "empty": {},
    "of an engine": {
        "storageEngine": {"wiredTiger": {"configString": "block_compressor=zlib"}},
        "indexOptionDefaults": {"storageEngine": {"wiredTiger": {"configString": ""}}},
    },
    "series": {"timeseries": {"timeField": "t", "metaField": "m", "granularity": "minutes"}},
    "series by bucket": {
        "timeseries": {"timeField": "t", "bucketMaxSpanSeconds": 300, "bucketRoundingSeconds": 300},
        "expireAfterSeconds": 10**9,
    },
    "validated": {
        "validator": VALIDATOR,
        "validationLevel": "moderate",
        "validationAction": "warn",
    },
    "view": {"viewOn": "types", "pipeline": [{"$match": {"by id": True}}]},
    "view of a view": {"viewOn": "view", "pipeline": [{"$project": {"by id": 0}}]},
    "view with collation": {"viewOn": "empty", "pipeline": [], "collation": FOLDED},
    "with images": {"changeStreamPreAndPostImages": {"enabled": True}},
    "Ünï con.x": {},
}
INDEXES: tuple[Document, ...] = (
    {"key": {"n": 1}, "name": "plain"},
    {"key": {"n": -1, "text": 1}, "name": "compound"},
    {"key": {"u": 1}, "name": "unique", "unique": True, "sparse": True},
    {"key": {"p": 1}, "name": "partial", "partialFilterExpression": {"n": {"$gte": 5}}},
    {"key": {"ends": 1}, "name": "ttl", "expireAfterSeconds": 3600},
    {
        "key": {"text": "text", "more": "text"},
        "name": "words",
        "weights": {"text": 3},
        "default_language": "german",
        "language_override": "tongue",
    },
    {"key": {"place": "2dsphere"}, "name": "sphere"},
    {"key": {"flat": "2d"}, "name": "flat", "min": -10, "max": 10, "bits": 20},
    {"key": {"h": "hashed"}, "name": "hashed"},
    {"key": {"$**": 1}, "name": "wildcard", "wildcardProjection": {"any": 1}},
    {"key": {"any.$**": 1}, "name": "wildcard below"},
    {"key": {"text": 1}, "name": "folded", "collation": FOLDED},
    {"key": {"many": 1}, "name": "hidden", "hidden": True},
    {"key": {"later": 1}, "name": "to be changed"},
    {"key": {"gone": 1}, "name": "to be dropped"},
)


def indexed_document(number: int) -> Document:
    """Return a document with a value for each index."""
    return {
        "_id": number,
        "n": number,
        "u": f"u{number}",
        "p": number % 3,
        "ends": FAR,
        "text": f"Straße der Häuser Nummer {number}",
        "more": "Wörter",
        "h": str(number),
        "place": {"type": "Point", "coordinates": [number, -number]},
        "flat": [number / 2, 1],
        "any": {"thing": number, "list": [1, "a"]},
        "many": [number, number + 1, None],
    }


def make_catalog(send: Send) -> None:
    """Create collections with all options, and indexes of all kinds."""
    send("shop", {"insert": "types", "documents": one_of_each_type()})
    for name, options in COLLECTIONS.items():
        send("shop", {"create": name, **options})
    send("shop", {"insert": "indexed", "documents": [indexed_document(n) for n in range(12)]})
    send("shop", {"createIndexes": "indexed", "indexes": list(INDEXES)})
    day = datetime(2026, 1, 1)
    for name in ("series", "series by bucket"):
        send(
            "shop",
            {
                "insert": name,
                "documents": [
                    {
                        "t": day + timedelta(minutes=n),
                        "m": {"sensor": n % 2},
                        "_id": n % 5,
                        "v": n / 4,
                    }
                    for n in range(10)
                ],
            },
        )
    for name in ("capped", "clustered", "collated", "of an engine", "with images", "Ünï con.x"):
        send("shop", {"insert": name, "documents": [{"_id": n, "n": n} for n in range(8)]})
    send("shop", {"insert": "clustered with an end", "documents": [{"_id": FAR}]})
    send("shop", {"insert": "validated", "documents": [{"_id": 1, "n": 1}, {"_id": 2, "n": "no"}]})


def change_catalog(send: Send) -> None:
    """Leave an entry of each kind of catalog change in the log."""
    send("shop", {"collMod": "indexed", "index": {"name": "to be changed", "hidden": True}})
    send("shop", {"collMod": "indexed", "index": {"name": "ttl", "expireAfterSeconds": 7200}})
    send("shop", {"dropIndexes": "indexed", "index": "to be dropped"})
    send("shop", {"collMod": "validated", "validationLevel": "strict"})
    send("shop", {"collMod": "capped", "cappedMax": 6})
    send("shop", {"collMod": "view with collation", "viewOn": "types", "pipeline": [{"$limit": 2}]})
    send("shop", {"create": "passing"})
    send("shop", {"insert": "passing", "documents": [{"_id": 1}]})
    send("shop", {"drop": "passing"})
    send("shop", {"insert": "old name", "documents": [{"_id": n} for n in range(3)]})
    send("admin", {"renameCollection": "shop.old name", "to": "shop.new name"})
    send("shop", {"insert": "target", "documents": [{"_id": "replaced"}]})
    send("shop", {"insert": "source", "documents": [{"_id": "replaces"}]})
    send("admin", {"renameCollection": "shop.source", "to": "shop.target", "dropTarget": True})
    send("passing", {"insert": "c", "documents": [{"_id": 1}]})
    send("passing", {"dropDatabase": 1})


def change_documents(send: Send) -> None:
    """Leave diffs, whole documents and deletions in the log, of plain and exact documents."""
    updates: list[tuple[Any, Any]] = [
        ({"_id": 0}, {"$set": {"any.thing": "set", "new": [1, 2, 3]}, "$unset": {"more": 1}}),
        ({"_id": 1}, {"$push": {"many": {"$each": [9, 8], "$position": 1}}, "$inc": {"n": 100}}),
        ({"_id": 2}, {"$pull": {"many": None}, "$rename": {"h": "renamed"}}),
        ({"_id": 3}, {"n": 3, "replaced": True}),
        ({"_id": 4}, [{"$set": {"sum": {"$add": ["$n", 1]}}}, {"$unset": "text"}]),
        ({"_id": 5}, {"$set": {"any.list.3": "beyond the end"}}),
        ({"_id": 90}, {"$setOnInsert": {"u": "upserted"}, "$set": {"n": 90}}),
    ]
    send(
        "shop",
        {
            "update": "indexed",
            "updates": [{"q": query, "u": update, "upsert": True} for query, update in updates],
        },
    )
    send(
        "shop",
        {
            "update": "types",
            "updates": [{"q": {}, "u": {"$set": {"touched": Int64(1)}}, "multi": True}],
        },
    )
    send(
        "shop",
        {
            "delete": "indexed",
            "deletes": [{"q": {"_id": 6}, "limit": 1}, {"q": {"n": {"$in": [7, 8]}}, "limit": 0}],
        },
    )


def change_settings(send: Send) -> None:
    """Run the commands that store cluster-wide settings."""
    for command in SETTINGS:
        send("admin", dict(command))


SETTINGS: tuple[Document, ...] = (
    {
        "setDefaultRWConcern": 1,
        "defaultReadConcern": {"level": "majority"},
        "defaultWriteConcern": {"w": 1, "wtimeout": 12345},
    },
    {
        "setClusterParameter": {
            "changeStreamOptions": {"preAndPostImages": {"expireAfterSeconds": Int64(999)}}
        }
    },
    {"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": Int64(54321)}}},
    {
        "setQuerySettings": {"find": "indexed", "filter": {"n": 1}, "$db": "shop"},
        "settings": {
            "indexHints": {"ns": {"db": "shop", "coll": "indexed"}, "allowedIndexes": ["plain"]}
        },
    },
    {"setFeatureCompatibilityVersion": "8.0", "confirm": True},
)


# -- retryable writes ------------------------------------------------------------------------------


def retryable_writes(collection: str, session: int = 1) -> list[Document]:
    """Return retryable writes, each of which takes effect once regardless of when it is retried.

    Args:
        collection: The target collection.
        session: The number of the first session. Each write has its own.
    """
    inserted = [{"_id": f"retried {n}", "k": n, "n": 0} for n in range(4)]
    ids = [one["_id"] for one in inserted]
    bodies: list[Document] = [
        {"insert": collection, "documents": inserted},
        {
            "insert": collection,
            "ordered": False,
            "documents": [{"_id": "retried 0", "k": 0}, {"_id": "retried 9", "k": 9}],
        },
        {
            "update": collection,
            "updates": [
                {"q": {"_id": ids[0], "k": 0}, "u": {"$inc": {"n": 1}}},
                {"q": {"_id": "nobody", "k": 0}, "u": {"$inc": {"n": 1}}},
                {"q": {"_id": "upserted", "k": 1}, "u": {"$inc": {"n": 1}}, "upsert": True},
            ],
        },
        {"delete": collection, "deletes": [{"q": {"_id": ids[3], "k": 3}, "limit": 1}]},
        {
            "findAndModify": collection,
            "query": {"_id": ids[1], "k": 1},
            "new": True,
            "update": {"$inc": {"n": 5}},
        },
        {
            "findAndModify": collection,
            "query": {"_id": ids[1], "k": 1},
            "update": {"$inc": {"n": 5}},
        },
        {"findAndModify": collection, "query": {"_id": ids[2], "k": 2}, "remove": True},
    ]
    return [
        {**body, "lsid": {"id": Binary(bytes([n]) * 16, 4)}, "txnNumber": Int64(n)}
        for n, body in enumerate(bodies, session)
    ]


def filler(size: int, mark: int = 0) -> str:
    """Return text that is large in a log and compresses well in an archive."""
    return f"{mark:016x}" * (size // 16)
