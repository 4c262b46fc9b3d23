"""Per-document stages: `$match`, the projection stages, `$redact` and `$unwind`."""

from __future__ import annotations

from typing import Any

import pytest
from bson.int64 import Int64

from support.agg_kit import Case, Fails, case, check, params

M = "match"
CLIMBS: list[dict[str, Any]] = [
    {"_id": n, "rider": rider, "minutes": minutes, "meters": meters}
    for n, (rider, minutes, meters) in enumerate(
        [
            ("ines", 41, 380),
            ("ines", 73, 610),
            ("kofi", 28, 740),
            ("bo", 66, 1420),
            ("uma", 28, 90),
            ("bo", 52, 505),
            ("zed", 19, 210),
        ],
        1,
    )
]
MATCH = [
    case(M, CLIMBS, [{"$match": {"rider": "ines"}}], CLIMBS[:2]),
    case(M, CLIMBS, [{"$match": {}}], CLIMBS),
    case(
        M,
        CLIMBS,
        [
            {"$match": {"$or": [{"meters": {"$lte": 210}}, {"minutes": {"$gt": 41, "$lt": 73}}]}},
            {"$group": {"_id": None, "n": {"$sum": 1}}},
        ],
        [{"_id": None, "n": 4}],
    ),
    case(
        M,
        CLIMBS,
        [{"$match": {"$expr": {"$gt": ["$meters", {"$multiply": ["$minutes", 15]}]}}}],
        [CLIMBS[2], CLIMBS[3]],
    ),
    case(
        M,
        CLIMBS,
        [{"$match": {"rider": {"$in": ["zed", "kofi"]}}}, {"$match": {"minutes": 28}}],
        [CLIMBS[2]],
    ),
    case(M, CLIMBS, [{"$match": {"_id": {"$not": {"$gte": 2}}}}], CLIMBS[:1]),
    case(M, CLIMBS, [{"$match": {"rider": "$$x"}}], [], let={"x": "ines"}),
    case(
        M,
        CLIMBS,
        [{"$match": {"$expr": {"$eq": ["$rider", "$$x"]}}}],
        CLIMBS[:2],
        let={"x": "ines"},
    ),
    case(M, [], [{"$match": {"a": 1}}], []),
    case(M, [{"a": [1, 2]}, {"a": [3]}], [{"$match": {"a": 2}}], [{"a": [1, 2]}]),
    case(M, CLIMBS, [{"$match": 1}], Fails(15959, "must be an expression in an object")),
    case(M, CLIMBS, [{"$match": {"$where": "1"}}], Fails(2)),
    case(M, CLIMBS, [{"$match": {"a": {"$near": [1, 1]}}}], Fails(5626500)),
    case(M, CLIMBS, [{"$limit": 1}, {"$match": {"$text": {"$search": "x"}}}], Fails(17313)),
    case(M, CLIMBS, [{"$match": {"$foo": 1}}], Fails(2, "unknown top level operator: $foo")),
    # The stage moves earlier, with the same result.
    case(
        M, CLIMBS, [{"$sort": {"meters": 1}}, {"$match": {"rider": "bo"}}], [CLIMBS[5], CLIMBS[3]]
    ),
    case(
        M,
        CLIMBS,
        [{"$project": {"who": "$rider"}}, {"$match": {"who": "bo"}}],
        [{"_id": 4, "who": "bo"}, {"_id": 6, "who": "bo"}],
    ),
    case(
        M,
        CLIMBS,
        [{"$project": {"rider": 1}}, {"$match": {"rider": "bo", "minutes": None}}],
        [{"_id": 4, "rider": "bo"}, {"_id": 6, "rider": "bo"}],
    ),
    case(
        M,
        CLIMBS,
        [{"$addFields": {"minutes": 1}}, {"$match": {"minutes": 1, "_id": 3}}],
        [{"_id": 3, "rider": "kofi", "minutes": 1, "meters": 740}],
    ),
    case(
        M,
        CLIMBS,
        [{"$addFields": {"who": "$rider"}}, {"$match": {"who": "zed"}}],
        [{**CLIMBS[6], "who": "zed"}],
    ),
    case(
        M,
        CLIMBS,
        [{"$unset": "minutes"}, {"$match": {"minutes": {"$exists": False}, "_id": 1}}],
        [{"_id": 1, "rider": "ines", "meters": 380}],
    ),
    case(
        M,
        CLIMBS,
        [{"$group": {"_id": "$rider", "n": {"$sum": 1}}}, {"$match": {"_id": "bo"}}],
        [{"_id": "bo", "n": 2}],
    ),
    case(
        M,
        CLIMBS,
        [
            {"$group": {"_id": {"a": "$rider"}, "n": {"$sum": 1}}},
            {"$match": {"_id.a": "bo", "n": 2}},
        ],
        [{"_id": {"a": "bo"}, "n": 2}],
    ),
    case(
        M,
        [{"a": 1}, {"b": 1}, {"a": None}],
        [{"$group": {"_id": "$a", "n": {"$sum": 1}}}, {"$match": {"_id": {"$exists": True}}}],
        [{"_id": 1, "n": 1}, {"_id": None, "n": 2}],
    ),
    case(
        M,
        [{"a": 1}, {"b": 1}, {"a": None}],
        [{"$group": {"_id": "$a", "n": {"$sum": 1}}}, {"$match": {"_id": None}}],
        [{"_id": None, "n": 2}],
    ),
    case(
        M,
        [{"a": [1, 2], "b": 1}, {"a": [3], "b": 2}],
        [{"$unwind": "$a"}, {"$match": {"b": 1, "a": {"$gt": 1}}}],
        [{"a": 2, "b": 1}],
    ),
    case(
        M,
        [{"x": 5}, {"x": [{"c": 1}]}],
        [{"$addFields": {"x.b": 1}}, {"$match": {"x.c": None}}],
        [{"x": {"b": 1}}],
    ),
]

P = "project"
PARCEL = {
    "_id": 1,
    "label": "fragile",
    "route": "OSL-HAM-LYS",
    "to": {"city": "Lyon", "zip": "69002"},
    "weight": 5,
}
PROJECT = [
    case(
        P,
        [PARCEL],
        [{"$project": {"label": 1, "to": 1}}],
        [{"_id": 1, "label": "fragile", "to": {"city": "Lyon", "zip": "69002"}}],
    ),
    case(P, [PARCEL], [{"$project": {"_id": 0, "label": 1}}], [{"label": "fragile"}]),
    case(
        P,
        [PARCEL],
        [{"$project": {"weight": 0}}],
        [{k: v for k, v in PARCEL.items() if k != "weight"}],
    ),
    case(
        P,
        [PARCEL],
        [{"$project": {"to.zip": 0, "route": 0}}],
        [{"_id": 1, "label": "fragile", "to": {"city": "Lyon"}, "weight": 5}],
    ),
    case(P, [PARCEL], [{"$project": {"to.city": True}}], [{"_id": 1, "to": {"city": "Lyon"}}]),
    case(P, [PARCEL], [{"$project": {"to": {"city": 1}}}], [{"_id": 1, "to": {"city": "Lyon"}}]),
    case(
        P,
        [PARCEL],
        [
            {
                "$project": {
                    "label": 1,
                    "route": {"hub": {"$substr": ["$route", 4, 3]}},
                    "town": "$to.city",
                    "kg": "$weight",
                }
            }
        ],
        [{"_id": 1, "label": "fragile", "route": {"hub": "HAM"}, "town": "Lyon", "kg": 5}],
    ),
    case(
        P,
        [{"_id": 1, "x": 1, "y": 1}],
        [{"$project": {"point": ["$x", "$y", "$z"]}}],
        [{"_id": 1, "point": [1, 1, None]}],
    ),
    case(P, [{"_id": 1, "x": 1}], [{"$project": {"y": "$nothing"}}], [{"_id": 1}]),
    case(P, [{"_id": 1, "x": 1}], [{"$project": {"x": {"$literal": 1}}}], [{"_id": 1, "x": 1}]),
    case(
        P,
        [{"_id": 1, "x": 1, "y": 2}],
        [{"$project": {"x": {"$cond": [{"$eq": ["$x", 1]}, "$$REMOVE", "$x"]}, "y": 1}}],
        [{"_id": 1, "y": 2}],
    ),
    case(
        P,
        [{"_id": 1, "a": [{"b": 1, "c": 2}, 3, {"b": 4}]}],
        [{"$project": {"a.b": 1}}],
        [{"_id": 1, "a": [{"b": 1}, {"b": 4}]}],
    ),
    case(
        P,
        [{"_id": 1, "b": 2, "a": 1}],
        [{"$project": {"a": 1, "b": 1}}],
        [{"_id": 1, "b": 2, "a": 1}],
    ),
    case(
        P,
        [{"_id": 1, "a": 1}],
        [{"$project": {"n": {"$add": ["$a", "$$x"]}}}],
        [{"_id": 1, "n": 4}],
        let={"x": 3},
    ),
    case(P, [{"_id": 1, "a": 1}], [{"$project": {}}], Fails(51272, "at least one field")),
    case(P, [{"_id": 1, "a": 1}], [{"$project": 5}], Fails(15969, "must be an object")),
    case(P, [{"_id": 1, "a": 1}], [{"$project": {"a": 1, "b": 0}}], Fails(31254)),
    case(P, [{"_id": 1, "a": 1}], [{"$project": {"a": 0, "b": 1}}], Fails(31253)),
    case(P, [{"_id": 1, "a": 1}], [{"$project": {"a": 1, "a.b": 1}}], Fails(31249)),
    case(P, [{"_id": 1}], [{"$project": {"a": "$"}}], Fails(16872)),
    case(P, [{"_id": 1}], [{"$project": {"a": {"$nope": 1}}}], Fails(31325)),
    case(
        P,
        [{"_id": 1, "a": {"b": 1, "c": 2}}],
        [{"$project": {"a.b": 1, "a.d": "$a.c"}}],
        [{"_id": 1, "a": {"b": 1, "d": 2}}],
    ),
]

A = "addFields"
ADD = [
    case(
        A,
        [{"_id": 1, "legs": [120, 45, 310], "liters": 19}],
        [
            {"$addFields": {"km": {"$sum": "$legs"}}},
            {"$addFields": {"economy": {"$divide": ["$km", "$liters"]}}},
        ],
        [{"_id": 1, "legs": [120, 45, 310], "liters": 19, "km": 475, "economy": 25.0}],
    ),
    case(
        A,
        [{"_id": 1, "net": {"port": 80}, "up": True}],
        [{"$addFields": {"net.host": "edge"}}],
        [{"_id": 1, "net": {"port": 80, "host": "edge"}, "up": True}],
    ),
    case(
        A,
        [{"_id": 1, "low": -3, "high": 9}],
        [{"$addFields": {"low": 0}}],
        [{"_id": 1, "low": 0, "high": 9}],
    ),
    case(
        A,
        [{"_id": 1, "slug": "home"}],
        [{"$set": {"_id": "$slug", "slug": "$_id"}}],
        [{"_id": "home", "slug": 1}],
    ),
    case(
        A,
        [{"_id": 1, "h": [7, 7]}],
        [{"$addFields": {"h": {"$concatArrays": ["$h", [8]]}}}],
        [{"_id": 1, "h": [7, 7, 8]}],
    ),
    case(A, [{"_id": 1, "a": 1}], [{"$set": {"a": "$$REMOVE", "b": "$a"}}], [{"_id": 1, "b": 1}]),
    case(A, [{"_id": 1, "a": 1}], [{"$set": {"b": "$nothing"}}], [{"_id": 1, "a": 1}]),
    case(
        A,
        [{"_id": 1, "a": [1, {"b": 2}]}],
        [{"$set": {"a.c": 3}}],
        [{"_id": 1, "a": [{"c": 3}, {"b": 2, "c": 3}]}],
    ),
    case(A, [{"_id": 1}], [{"$set": {"a": 1}}, {"$set": {"b": 2}}], [{"_id": 1, "a": 1, "b": 2}]),
    case(
        A, [{"_id": 1}], [{"$set": {"a": 1}}, {"$set": {"b": "$a"}}], [{"_id": 1, "a": 1, "b": 1}]
    ),
    case(
        A,
        [{"_id": 1}],
        [{"$set": {"a.x": 1}}, {"$set": {"a": {"y": 2}}}],
        [{"_id": 1, "a": {"x": 1, "y": 2}}],
    ),
    case(A, [{"_id": 1}], [{"$set": {"b": {"$toString": "$_id"}}}], [{"_id": 1, "b": "1"}]),
    case(A, [{"_id": 1}], [{"$addFields": 1}], Fails(40272, "must be an object, got int")),
    case(A, [{"_id": 1}], [{"$set": {}}], [{"_id": 1}]),
    case(A, [{"_id": 1}], [{"$set": {".".join("a" * 201): 1}}], Fails(15)),
    case(A, [{"_id": 1}], [{"$set": {"a.b": 1, "a": 2}}], Fails(40176)),
]

U = "unset"
UNSET = [
    case(
        U,
        [{"_id": 1, "a": 1, "b": {"c": 2, "d": 3}}],
        [{"$unset": "a"}],
        [{"_id": 1, "b": {"c": 2, "d": 3}}],
    ),
    case(
        U,
        [{"_id": 1, "a": 1, "b": {"c": 2, "d": 3}}],
        [{"$unset": ["a", "b.c"]}],
        [{"_id": 1, "b": {"d": 3}}],
    ),
    case(
        U,
        [{"_id": 1, "c": [{"w": 1, "x": 2}, {"w": 3}]}],
        [{"$unset": "c.w"}],
        [{"_id": 1, "c": [{"x": 2}, {}]}],
    ),
    case(U, [{"_id": 1}], [{"$unset": "z"}], [{"_id": 1}]),
    case(U, [{"_id": 1}], [{"$unset": "_id"}], [{}]),
    case(U, [{"_id": 1}], [{"$unset": 1}], Fails(31002)),
    case(U, [{"_id": 1}], [{"$unset": []}], Fails(31119)),
    case(U, [{"_id": 1}], [{"$unset": ["a", 1]}], Fails(31120)),
]

R = "replaceRoot"
WINDOW = {"_id": 1, "name": "editor", "margin": {"top": 12, "left": 4}}
REPLACE = [
    case(R, [WINDOW], [{"$replaceRoot": {"newRoot": "$margin"}}], [{"top": 12, "left": 4}]),
    case(
        R,
        [WINDOW, {"_id": 2, "name": "popup"}],
        [{"$replaceRoot": {"newRoot": {"$mergeObjects": [{"top": 0, "left": 0}, "$margin"]}}}],
        [{"top": 12, "left": 4}, {"top": 0, "left": 0}],
    ),
    case(
        R,
        [WINDOW],
        [{"$replaceWith": {"full": {"$concat": ["$name", "!"]}}}],
        [{"full": "editor!"}],
    ),
    case(R, [WINDOW], [{"$replaceWith": "$$ROOT"}], [WINDOW]),
    case(R, [WINDOW], [{"$replaceWith": {"a": {"b": "$nothing"}}}], [{"a": {}}]),
    case(
        R,
        [{"_id": 1, "g": [{"t": 1, "s": 3}, {"t": 2, "s": 8}]}],
        [{"$unwind": "$g"}, {"$match": {"g.s": {"$gte": 8}}}, {"$replaceRoot": {"newRoot": "$g"}}],
        [{"t": 2, "s": 8}],
    ),
    case(
        R,
        [WINDOW],
        [{"$replaceRoot": {"newRoot": "$name"}}],
        Fails(40228, 'must evaluate to an object, but resulting value was: "editor"'),
    ),
    case(
        R, [WINDOW], [{"$replaceWith": "$none"}], Fails(40228, "Type of resulting value: 'missing'")
    ),
    case(R, [WINDOW], [{"$replaceRoot": "$margin"}], Fails(40229)),
    case(R, [WINDOW], [{"$replaceRoot": {}}], Fails(40414)),
    case(R, [WINDOW], [{"$replaceRoot": {"newRoot": "$margin", "x": 1}}], Fails(40415)),
]

W = "unwind"
HOSTS = [
    {"_id": 1, "host": "ash", "disks": ["ssd", "hdd"]},
    {"_id": 2, "host": "elm", "disks": []},
    {"_id": 3, "host": "fir", "disks": "hdd"},
    {"_id": 4, "host": "oak"},
    {"_id": 5, "host": "yew", "disks": None},
]
UNWOUND = [
    {"_id": 1, "host": "ash", "disks": "ssd"},
    {"_id": 1, "host": "ash", "disks": "hdd"},
    {"_id": 3, "host": "fir", "disks": "hdd"},
]
UNWIND = [
    case(W, HOSTS, [{"$unwind": "$disks"}], UNWOUND),
    case(W, HOSTS, [{"$unwind": {"path": "$disks"}}], UNWOUND),
    case(
        W,
        HOSTS,
        [{"$unwind": {"path": "$disks", "includeArrayIndex": "at"}}],
        [
            {**UNWOUND[0], "at": Int64(0)},
            {**UNWOUND[1], "at": Int64(1)},
            {**UNWOUND[2], "at": None},
        ],
    ),
    case(
        W,
        HOSTS,
        [{"$unwind": {"path": "$disks", "preserveNullAndEmptyArrays": True}}],
        [*UNWOUND[:2], {"_id": 2, "host": "elm"}, UNWOUND[2], HOSTS[3], HOSTS[4]],
    ),
    case(
        W,
        HOSTS,
        [
            {
                "$unwind": {
                    "path": "$disks",
                    "preserveNullAndEmptyArrays": True,
                    "includeArrayIndex": "i",
                }
            },
            {"$match": {"_id": {"$in": [2, 4, 5]}}},
        ],
        [
            {"_id": 2, "host": "elm", "i": None},
            {"_id": 4, "host": "oak", "i": None},
            {"_id": 5, "host": "yew", "disks": None, "i": None},
        ],
    ),
    case(
        W,
        HOSTS,
        [{"$unwind": {"path": "$disks", "includeArrayIndex": "disks"}}, {"$limit": 1}],
        [{"_id": 1, "host": "ash", "disks": Int64(0)}],
    ),
    case(
        W,
        [{"_id": 1, "a": {"b": [1, 2]}}],
        [{"$unwind": "$a.b"}],
        [{"_id": 1, "a": {"b": 1}}, {"_id": 1, "a": {"b": 2}}],
    ),
    case(W, [{"_id": 1, "a": [{"b": [1]}]}], [{"$unwind": "$a.b"}], []),
    case(
        W,
        [{"_id": 1, "a": {"b": []}}],
        [
            {
                "$unwind": {
                    "path": "$a.b",
                    "preserveNullAndEmptyArrays": True,
                    "includeArrayIndex": "x.y",
                }
            }
        ],
        [{"_id": 1, "a": {}, "x": {"y": None}}],
    ),
    case(
        W,
        [{"_id": 1, "a": [[1, 2], [3]]}],
        [{"$unwind": "$a"}, {"$unwind": "$a"}],
        [{"_id": 1, "a": 1}, {"_id": 1, "a": 2}, {"_id": 1, "a": 3}],
    ),
    case(
        W,
        [{"_id": 1, "a": [None, {}]}],
        [{"$unwind": "$a"}],
        [{"_id": 1, "a": None}, {"_id": 1, "a": {}}],
    ),
    case(
        W,
        HOSTS,
        [
            {"$unwind": "$disks"},
            {"$group": {"_id": "$disks", "n": {"$sum": 1}}},
            {"$sort": {"_id": 1}},
        ],
        [{"_id": "hdd", "n": 2}, {"_id": "ssd", "n": 1}],
    ),
    case(
        W,
        [{"_id": 1, "a": [1, 2], "b": 7}],
        [{"$unwind": "$a"}, {"$group": {"_id": "$b", "s": {"$sum": "$a"}}}],
        [{"_id": 7, "s": 3}],
    ),
    case(W, HOSTS, [{"$unwind": 1}], Fails(15981, "got int")),
    case(W, HOSTS, [{"$unwind": "disks"}], Fails(28818, "should be prefixed with a '$': disks")),
    case(W, HOSTS, [{"$unwind": {}}], Fails(28812)),
    case(W, HOSTS, [{"$unwind": {"path": 1}}], Fails(28808)),
    case(W, HOSTS, [{"$unwind": {"path": "$a", "preserveNullAndEmptyArrays": 1}}], Fails(28809)),
    case(W, HOSTS, [{"$unwind": {"path": "$a", "includeArrayIndex": ""}}], Fails(28810)),
    case(W, HOSTS, [{"$unwind": {"path": "$a", "includeArrayIndex": "$i"}}], Fails(28822)),
    case(W, HOSTS, [{"$unwind": {"path": "$a", "x": 1}}], Fails(28811)),
]

D = "redact"
MENU = {
    "_id": 1,
    "on": ["web", "phone"],
    "entries": [
        {"label": "Print", "on": ["desk"], "sub": {"on": ["web"]}},
        {"label": "Share", "on": ["phone"], "sub": {"on": []}},
    ],
}
VISIBLE = {"$cond": [{"$setIsSubset": ["$on", ["desk"]]}, "$$PRUNE", "$$DESCEND"]}
REDACT = [
    case(
        D,
        [MENU],
        [{"$match": {"on": "web"}}, {"$redact": VISIBLE}],
        [{"_id": 1, "on": ["web", "phone"], "entries": [{"label": "Share", "on": ["phone"]}]}],
    ),
    case(
        D,
        [{"_id": 1, "draft": True}, {"_id": 2, "note": {"draft": True}, "n": 3}],
        [{"$redact": {"$cond": ["$draft", "$$PRUNE", "$$DESCEND"]}}],
        [{"_id": 2, "n": 3}],
    ),
    case(D, [{"_id": 1}], [{"$redact": "$$KEEP"}], [{"_id": 1}]),
    case(D, [{"_id": 1}], [{"$redact": "$$PRUNE"}], []),
    case(
        D,
        [{"_id": 1, "a": [[{"x": 1}, {"x": 2}], 3]}],
        [{"$redact": {"$cond": [{"$eq": ["$x", 2]}, "$$PRUNE", "$$DESCEND"]}}],
        [{"_id": 1, "a": [[{"x": 1}], 3]}],
    ),
    case(
        D,
        [{"_id": 1, "k": 7, "a": {"k": 8}}],
        [{"$redact": {"$cond": [{"$eq": ["$$ROOT.k", "$k"]}, "$$DESCEND", "$$PRUNE"]}}],
        [{"_id": 1, "k": 7}],
    ),
    case(D, [{"_id": 1}], [{"$redact": "$_id"}], Fails(17053)),
    case(D, [{"_id": 1}], [{"$redact": {"$cond": [True, "keep it", 1]}}], Fails(17053)),
    case(D, [{"_id": 1}], [{"$project": {"a": "$$KEEP"}}], Fails(17276)),
]
ORDER = [
    # Found by a property test: omitting fields must not reorder the remaining ones.
    case(
        W,
        [{"_id": 1, "b": [1], "a": 2}],
        [{"$unwind": "$b"}, {"$project": {"a": 1, "b": 1}}],
        [{"_id": 1, "b": 1, "a": 2}],
    ),
    case(
        "lookup-order",
        [{"_id": 1, "b": 1, "a": 2}],
        [{"$lookup": {"from": "o", "pipeline": [], "as": "j"}}, {"$project": {"a": 1, "b": 1}}],
        [{"_id": 1, "b": 1, "a": 2}],
    ),
]
CASES: list[Case] = ORDER + MATCH + PROJECT + ADD + UNSET + REPLACE + UNWIND + REDACT


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("one", params(CASES))
def test_case(one: Case) -> None:
    check(one)
