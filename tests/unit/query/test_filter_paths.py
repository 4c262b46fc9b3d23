"""Path traversal through documents and arrays, `$elemMatch` and array indexes.

Each case is (manual page, documents, filter, matching ids).
"""

from __future__ import annotations

from typing import Any

import pytest
from bson.int64 import Int64
from bson.regex import Regex

from psdb_base.documents.values import UNDEFINED
from psdb_base.errors import MongoError
from psdb_query.filters import compile_filter
from support.filter_kit import CTX, ENV, FilterCase, check_filter, table

SITES: list[Any] = [
    {"site": "dock", "crews": [{"shift": "A", "hands": 7}, {"shift": "C", "hands": 18}]},
    {"site": "mill", "crews": [{"shift": "C", "hands": 7}]},
    {"site": "yard", "crews": [{"shift": "A", "hands": 71}, {"shift": "B", "hands": 18}]},
    {"site": "kiln", "crews": [{"shift": "A", "hands": 52}, {"shift": "B", "hands": 7}]},
    {"site": "mine", "crews": [{"shift": "B", "hands": 18}, {"shift": "C", "hands": 41}]},
]
TRAILS: list[Any] = [
    {"tags": ["flat", "rocky"], "legs": [16, 24]},
    {"tags": ["rocky", "flat"], "legs": [16, 24]},
    {"tags": ["rocky", "flat", "muddy"], "legs": [16, 24]},
    {"tags": ["flat", "rocky"], "legs": [26.5, 33]},
    {"tags": ["icy"], "legs": [11, 19.5]},
]
NESTED: list[Any] = [
    {"size": {"h": 16, "w": 24, "unit": "m"}, "phase": "A"},
    {"size": {"h": 6.25, "w": 9, "unit": "ft"}, "phase": "A"},
    {"size": {"h": 6.25, "w": 9, "unit": "ft"}, "phase": "D"},
    {"size": {"h": 26.5, "w": 33, "unit": "m"}, "phase": "D"},
    {"size": {"h": 11, "w": 19.5, "unit": "m"}, "phase": "A"},
]
# The cases that the server's own tests of null semantics distinguish.
NULLS: list[Any] = [
    {},  # 0
    {"a": None},  # 1
    {"a": UNDEFINED},  # 2
    {"a": 4},  # 3
    {"a": {}},  # 4
    {"a": {"b": None}},  # 5
    {"a": {"b": UNDEFINED}},  # 6
    {"a": {"b": 4}},  # 7
    {"a": []},  # 8
    {"a": [[]]},  # 9
    {"a": [{"b": None}, {"b": None}, {}]},  # 10
    {"a": [{"b": 1}, {"b": 3}, {"b": "s"}]},  # 11
    {"a": [{"b": None}, {"b": 3}]},  # 12
    {"a": [{"b": UNDEFINED}, {"b": 3}]},  # 13
    {"a": [{"b": 3}, {}]},  # 14
    {"a": [None, None]},  # 15
    {"a": [1, "s", 4]},  # 16
    {"a": [1, None]},  # 17
    {"a": [1, UNDEFINED]},  # 18
]

CASES: list[FilterCase] = [
    # Query an array of embedded documents
    ("Query Array of Documents", SITES, {"crews": {"shift": "A", "hands": 7}}, [0]),
    ("Query Array of Documents", SITES, {"crews": {"hands": 7, "shift": "A"}}, []),
    ("Query Array of Documents", SITES, {"crews.hands": {"$lte": 23}}, [0, 1, 2, 3, 4]),
    ("Query Array of Documents", SITES, {"crews.0.hands": {"$lte": 23}}, [0, 1, 4]),
    ("Query Array of Documents", SITES, {"crews": {"$elemMatch": {"hands": 7, "shift": "A"}}}, [0]),
    (
        "Query Array of Documents",
        SITES,
        {"crews": {"$elemMatch": {"hands": {"$gt": 11, "$lte": 23}}}},
        [0, 2, 4],
    ),
    ("Query Array of Documents", SITES, {"crews.hands": {"$gt": 11, "$lte": 23}}, [0, 2, 3, 4]),
    ("Query Array of Documents", SITES, {"crews.hands": 7, "crews.shift": "A"}, [0, 3]),
    ("Query Array of Documents", SITES, {"crews.1.shift": "C"}, [0, 4]),
    ("Query Array of Documents", SITES, {"crews.1": {"$exists": False}}, [1]),
    ("Query Array of Documents", SITES, {"crews.2": {"$exists": True}}, []),
    ("Query Array of Documents", SITES, {"crews": {"$size": 1}}, [1]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$ne": 7}}, [2, 4]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$nin": [7, 71]}}, [4]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$in": [71, 41]}}, [2, 4]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$all": [7, 52]}}, [3]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$not": {"$gte": 41}}}, [0, 1]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$mod": [23, 18]}}, [0, 2, 4]),
    ("Query Array of Documents", SITES, {"crews.hands": {"$type": "string"}}, []),
    ("Query Array of Documents", SITES, {"crews.shift": {"$regex": "^[AB]$"}}, [0, 2, 3, 4]),
    # Query an array
    ("Query an Array", TRAILS, {"tags": ["rocky", "flat"]}, [1]),
    ("Query an Array", TRAILS, {"tags": {"$all": ["rocky", "flat"]}}, [0, 1, 2, 3]),
    ("Query an Array", TRAILS, {"tags": "rocky"}, [0, 1, 2, 3]),
    ("Query an Array", TRAILS, {"legs": {"$gt": 28}}, [3]),
    ("Query an Array", TRAILS, {"legs": {"$gt": 18, "$lt": 23}}, [0, 1, 2, 4]),
    ("Query an Array", TRAILS, {"legs": {"$elemMatch": {"$gt": 25, "$lt": 33}}}, [3]),
    ("Query an Array", TRAILS, {"legs.1": {"$gt": 28}}, [3]),
    ("Query an Array", TRAILS, {"tags": {"$size": 3}}, [2]),
    ("Query an Array", TRAILS, {"tags.0": "flat"}, [0, 3]),
    ("Query an Array", TRAILS, {"tags": {"$ne": "rocky"}}, [4]),
    ("Query an Array", TRAILS, {"tags": {"$nin": ["muddy", "icy"]}}, [0, 1, 3]),
    ("Query an Array", TRAILS, {"tags": {"$gt": "q"}}, [0, 1, 2, 3]),
    ("Query an Array", TRAILS, {"legs": {"$lte": [16, 24]}}, [0, 1, 2, 4]),
    ("Query an Array", TRAILS, {"legs": [16.0, Int64(24)]}, [0, 1, 2]),
    # Query on embedded documents
    ("Query Embedded Documents", NESTED, {"size": {"h": 16, "w": 24, "unit": "m"}}, [0]),
    ("Query Embedded Documents", NESTED, {"size": {"w": 24, "h": 16, "unit": "m"}}, []),
    ("Query Embedded Documents", NESTED, {"size.unit": "ft"}, [1, 2]),
    ("Query Embedded Documents", NESTED, {"size.h": {"$lt": 18}}, [0, 1, 2, 4]),
    (
        "Query Embedded Documents",
        NESTED,
        {"size.h": {"$lt": 18}, "size.unit": "ft", "phase": "D"},
        [2],
    ),
    ("Query Embedded Documents", NESTED, {"size.x": None}, [0, 1, 2, 3, 4]),
    ("Query Embedded Documents", NESTED, {"status.x": {"$exists": False}}, [0, 1, 2, 3, 4]),
    ("Query Embedded Documents", NESTED, {"size.h.x": 1}, []),
    # Null and missing
    ("Query for Null", NULLS, {"a": None}, [0, 1, 15, 17]),
    ("Query for Null", NULLS, {"a": {"$eq": None}}, [0, 1, 15, 17]),
    ("Query for Null", NULLS, {"a": {"$in": [None]}}, [0, 1, 15, 17]),
    ("Query for Null", NULLS, {"a": {"$in": [None, 4]}}, [0, 1, 3, 15, 16, 17]),
    ("Query for Null", NULLS, {"a": {"$gte": None}}, [0, 1, 15, 17]),
    (
        "Query for Null",
        NULLS,
        {"a": {"$ne": None}},
        [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 16, 18],
    ),
    ("Query for Null", NULLS, {"a": {"$exists": False}}, [0]),
    ("Query for Null", NULLS, {"a": {"$not": {"$gte": None}}}, [*range(2, 15), 16, 18]),
    ("Query for Null", NULLS, {"a": {"$elemMatch": {"$eq": None}}}, [15, 17]),
    ("Query for Null", NULLS, {"a": {"$elemMatch": {"$ne": None}}}, [*range(9, 15), 16, 17, 18]),
    ("Query for Null", NULLS, {"a.b": None}, [0, 1, 2, 3, 4, 5, 10, 12, 14]),
    ("Query for Null", NULLS, {"a.b": {"$ne": None}}, [6, 7, 8, 9, 11, 13, 15, 16, 17, 18]),
    ("Query for Null", NULLS, {"a.b": {"$exists": False}}, [0, 1, 2, 3, 4, 8, 9, 15, 16, 17, 18]),
    ("Query for Null", NULLS, {"a.b": {"$exists": True}}, [5, 6, 7, 10, 11, 12, 13, 14]),
    ("Query for Null", NULLS, {"a.b": {"$in": [None, 1]}}, [0, 1, 2, 3, 4, 5, 10, 11, 12, 14]),
    ("Query for Null", NULLS, {"a.b": {"$nin": [None, 1]}}, [6, 7, 8, 9, 13, 15, 16, 17, 18]),
    ("Query for Null", NULLS, {"a.b": {"$gte": None}}, [0, 1, 2, 3, 4, 5, 10, 12, 14]),
    ("Query for Null", NULLS, {"a": {"$elemMatch": {"b": None}}}, [9, 10, 12, 14]),
    (
        "Query for Null",
        NULLS,
        {"a": {"$elemMatch": {"b": {"$exists": True}}}},
        [10, 11, 12, 13, 14],
    ),
    ("Query for Null", NULLS, {"a": {"$elemMatch": {"b": {"$ne": None}}}}, [11, 12, 13, 14]),
    # Positions in paths
    ("Dot Notation", [[1, 2], [[1, 2]], {"0": 1}, 1], {"a.0": 1}, [0]),
    ("Dot Notation", [{"a": {"0": 1}}, {"a": [{"0": 1}]}, {"a": [1]}], {"a.0": 1}, [0, 1, 2]),
    ("Dot Notation", [{"a": [[5, 6]]}, {"a": [5]}], {"a.0": [5, 6]}, [0]),
    ("Dot Notation", [{"a": [[5, 6]]}, {"a": [5, 6]}], {"a.0": 5}, [1]),
    ("Dot Notation", [{"a": [[5, 6]]}, {"a": [5, 6]}], {"a.0.1": 6}, [0]),
    ("Dot Notation", [{"a": [{"b": [{"c": 1}]}]}, {"a": {"b": {"c": 1}}}], {"a.b.c": 1}, [0, 1]),
    ("Dot Notation", [{"a": [[{"b": 1}]]}, {"a": [{"b": 1}]}], {"a.b": 1}, [1]),
    ("Dot Notation", [{"a": [[{"b": 1}]]}, {"a": [{"b": 1}]}], {"a.0.b": 1}, [0, 1]),
    ("Dot Notation", [{"a": [{"b": 1}, {"b": 2}]}], {"a.1.b": 2}, [0]),
    ("Dot Notation", [{"a": [{"b": 1}, {"b": 2}]}], {"a.1.b": 1}, []),
    ("Dot Notation", [{"a": [{"1": {"b": 1}}]}], {"a.1.b": 1}, [0]),
    ("Dot Notation", [{"a": [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]}], {"a.10": 10}, [0]),
    ("Dot Notation", [{"a": [1]}], {"a.-1": 1}, []),
    ("Dot Notation", [{"a": [1]}], {"a.99999999999999999999": 1}, []),
    ("Dot Notation", [{"a": [1]}], {"a.": 1}, []),
    ("Dot Notation", [{"": 1}, {"a": 1}], {"": 1}, [0]),
    ("Dot Notation", [{"a": {"": 1}}, {"a": 1}], {"a.": 1}, [0]),
    ("Dot Notation", [{"a": {"b": [{"c": [1, 2]}, {"c": [3]}]}}], {"a.b.c": 3}, [0]),
    ("Dot Notation", [{"a": {"b": [{"c": [1, 2]}, {"c": [3]}]}}], {"a.b.c": [1, 2]}, [0]),
    ("Dot Notation", [{"a": {"b": [{"c": [1, 2]}, {"c": [3]}]}}], {"a.b.c.1": 2}, [0]),
    ("Dot Notation", [{"a": {"b": [{"c": [1, 2]}, {"c": [3]}]}}], {"a.b.1.c": 3}, [0]),
    ("Dot Notation", [{"a": {"b": [{"c": [1, 2]}, {"c": [3]}]}}], {"a.b.1.c": 1}, []),
    # $elemMatch
    (
        "$elemMatch (query)",
        [[3, 9, 12], [1, 7, 20]],
        {"a": {"$elemMatch": {"$gte": 2, "$lt": 7}}},
        [0],
    ),
    (
        "$elemMatch (query)",
        [[[1, 2], [3]], [1, 2]],
        {"a": {"$elemMatch": {"$elemMatch": {"$gt": 2}}}},
        [0],
    ),
    (
        "$elemMatch (query)",
        [[{"x": [1, 5]}], [{"x": [3]}]],
        {"a": {"$elemMatch": {"x": {"$elemMatch": {"$gt": 1, "$lt": 5}}}}},
        [1],
    ),
    (
        "$elemMatch (query)",
        [[{"x": 1, "y": 2}], [{"x": 1}, {"y": 2}]],
        {"a": {"$elemMatch": {"x": 1, "y": 2}}},
        [0],
    ),
    (
        "$elemMatch (query)",
        [[{"x": 1, "y": 2}], [{"x": 1}, {"y": 2}]],
        {"a": {"$elemMatch": {"$and": [{"x": 1}, {"y": 2}]}}},
        [0],
    ),
    (
        "$elemMatch (query)",
        [[{"x": 1}], [{"x": 2}], [3]],
        {"a": {"$elemMatch": {"$nor": [{"x": 1}]}}},
        [1],
    ),
    (
        "$elemMatch (query)",
        [{"a": {"b": 1}}, {"a": [{"b": 1}]}],
        {"a": {"$elemMatch": {"b": 1}}},
        [1],
    ),
    (
        "$elemMatch (query)",
        [{"a": [{"b": [1, 9]}]}, {"a": {"b": [5]}}],
        {"a.b": {"$elemMatch": {"$gt": 4, "$lt": 6}}},
        [1],
    ),
    ("$elemMatch (query)", [[1, "x"], ["x"]], {"a": {"$elemMatch": {"$type": "number"}}}, [0]),
    ("$elemMatch (query)", [["ab"], ["b"]], {"a": {"$elemMatch": {"$regex": "^a"}}}, [0]),
    ("$elemMatch (query)", [[1, 2], [2]], {"a": {"$elemMatch": {"$nin": [2]}}}, [0]),
    ("$elemMatch (query)", [[1, 2], [2]], {"a": {"$not": {"$elemMatch": {"$ne": 2}}}}, [1]),
    (
        "$elemMatch (query)",
        [[{"$ref": "c", "$id": 1}], [{"$ref": "c", "$id": 2}]],
        {"a": {"$elemMatch": {"$ref": "c", "$id": 1}}},
        [0],
    ),
    (
        "$elemMatch (query)",
        [[{"$ref": "c", "$id": 1}], [{"x": 2}]],
        {"a": {"$elemMatch": {"$id": 1}}},
        [0],
    ),
    ("$elemMatch (query)", [[6], [5]], {"a": {"$elemMatch": {"$bitsAllSet": [1, 2]}}}, [0]),
    ("$elemMatch (query)", [[6], [5]], {"a": {"$elemMatch": {"$mod": [5, 1], "$gt": 5}}}, [0]),
    # $all
    ("$all", [["a"], "a", ["b", "a"]], {"a": {"$all": ["a"]}}, [0, 1, 2]),
    ("$all", [[["a", "b"]], ["a", "b"]], {"a": {"$all": [["a", "b"]]}}, [0, 1]),
    (
        "$all",
        SITES,
        {
            "crews": {
                "$all": [
                    {"$elemMatch": {"shift": "A", "hands": {"$gt": 33}}},
                    {"$elemMatch": {"hands": 7}},
                ]
            }
        },
        [3],
    ),
    ("$all", SITES, {"crews": {"$all": [{"shift": "A", "hands": 7}]}}, [0]),
    # DBRef
    (
        "DBRef",
        [{"r": {"$ref": "c", "$id": 7}}, {"r": {"$ref": "c", "$id": 8}}],
        {"r": {"$ref": "c", "$id": 7}},
        [0],
    ),
    (
        "DBRef",
        [{"r": {"$ref": "c", "$id": 7}}, {"r": {"$ref": "d", "$id": 8}}],
        {"r.$ref": "c"},
        [0],
    ),
    (
        "DBRef",
        [{"r": {"$ref": "c", "$id": 7}}, {"r": {"$ref": "d", "$id": 8}}],
        {"r.$id": {"$gt": 7}},
        [1],
    ),
    ("DBRef", [{"r": {"$ref": "c", "$id": 7}}], {"r": {"$in": [{"$ref": "c", "$id": 7}]}}, [0]),
    # Logic
    ("$or", TRAILS, {"$or": [{"tags": {"$size": 3}}, {"legs": 11}]}, [2, 4]),
    ("$and", TRAILS, {"$and": [{"tags": "rocky"}, {"tags": "muddy"}]}, [2]),
    ("$and", TRAILS, {"$and": [{}]}, [0, 1, 2, 3, 4]),
    ("$nor", TRAILS, {"$nor": [{"tags": "rocky"}]}, [4]),
    ("$nor", TRAILS, {"$nor": [{}]}, []),
    ("$and", TRAILS, {"$and": [{"$or": [{"tags": "icy"}, {"tags": "muddy"}]}, {"legs": 16}]}, [2]),
    ("query documents", TRAILS, {}, [0, 1, 2, 3, 4]),
    ("query documents", TRAILS, {"_id": 3}, [3]),
    ("query documents", TRAILS, {"_id": {"$in": [3, 1]}}, [1, 3]),
]


@pytest.mark.sweep(step=5)
@table(CASES)
def test_paths(case: FilterCase) -> None:
    check_filter(case)


POSITIONS: list[tuple[dict[str, Any], dict[str, Any], str | None]] = [
    ({"a": [5, 6, 7]}, {"a": 6}, "1"),
    ({"a": [5, 6, 7]}, {"a": {"$gt": 5}}, "1"),
    ({"a": [5, 6, 7]}, {"a": {"$elemMatch": {"$gt": 6}}}, "2"),
    ({"a": [5, 6, 7]}, {"a": [5, 6, 7]}, None),
    ({"a": [5, 6, 7]}, {"a.1": 6}, None),
    ({"a": 6}, {"a": 6}, None),
    ({"a": [{"b": 1}, {"b": 2}]}, {"a.b": 2}, "1"),
    ({"a": [{"b": [0]}, {"b": [0, 0, 9]}]}, {"a.b": 9}, "1"),
    ({"a": [{"b": [0, 9]}]}, {"a.b": 9}, "0"),
    ({"a": [{"b": [0, 9]}]}, {"a.0.b": 9}, "1"),
    ({"a": [{"b": [0]}, {"b": [0, 9]}]}, {"a.b.1": 9}, "1"),
    ({"a": [{"0": 9}]}, {"a.0": 9}, "0"),
    ({"a": [[{"b": 1}, {"b": 2}]]}, {"a.0.b": 2}, "1"),
    (
        {"a": [{"b": [1]}, {"b": [{"c": 0}, {"c": 1}, {"c": 5}]}]},
        {"a.b": {"$elemMatch": {"c": 5}}},
        "1",
    ),
    ({"a": {"b": [{"c": 0}, {"c": 5}]}}, {"a.b": {"$elemMatch": {"c": 5}}}, "1"),
    ({"a": [{"b": [1, 2]}, {"b": [1]}]}, {"a.b": {"$size": 1}}, "1"),
    ({"a": [{"b": 1}, {"b": 2}]}, {"a": {"$elemMatch": {"b": 2}}}, "1"),
    ({"a": [{"b": 1}, {"b": 2}]}, {"a.1.b": 2}, None),
    ({"a": {"b": [3, 4]}}, {"a.b": 4}, "1"),
    ({"a": [1, 2], "x": 3}, {"a": 2, "x": 3}, "1"),
    ({"a": [1, 2], "b": [7, 8, 9]}, {"a": 2, "b": 9}, "2"),
    ({"a": [1, 2]}, {"$or": [{"a": 5}, {"a": 2}]}, "1"),
    ({"a": [1, 2]}, {"a": {"$ne": 5}}, None),
    ({"a": [1, 2]}, {"a": {"$in": [2, 9]}}, "1"),
    ({"a": ["x", "yy"]}, {"a": {"$regex": "y"}}, "1"),
    ({"a": [1, 2]}, {"a": 3}, None),
    ({"a": [[1, 2], [3]]}, {"a": {"$elemMatch": {"$elemMatch": {"$eq": 3}}}}, "1"),
    ({"a": [1, 2]}, {"a": {"$exists": True}}, "0"),
    ({"a": [1, 2]}, {"$expr": {"$eq": [1, 1]}}, None),
    ({"a": [1, 2]}, {"$nor": [{"a": 9}]}, None),
    ({"a": [{"b": 1}]}, {"a.c": None}, "0"),
    # Several conditions: the last in MongoDB's order
    ({"a": [1, 2, 3]}, {"$and": [{"a": 1}, {"a": 2}, {"a": 3}]}, "2"),
    ({"a": [1, 2, 3]}, {"a": {"$all": [3, 2, 1]}}, "0"),
    ({"a": [1, 5, 9]}, {"a": {"$gte": 4, "$lt": 9}}, "1"),
    ({"a": [1, 5, 9]}, {"a": {"$lt": 9, "$gte": 4}}, "1"),
    ({"a": [{"n": 1}, {"n": 2}]}, {"a.n": 2, "a.bad": None}, "1"),
    ({"a": [1, 2], "b": [7, 8, 9]}, {"b": 9, "a": 2}, "2"),
    ({"a": [1, 2], "b": [7, 8, 9]}, {"a": {"$gt": 1}, "b": 9}, "1"),
    ({"a": [1, 2, 3]}, {"$and": [{"a": 3}, {"$and": [{"a": {"$lt": 2}}]}]}, "0"),
    ({"a": [{"b": 1, "c": [0, 5]}]}, {"a": {"$elemMatch": {"c": 5, "b": 1}}}, "0"),
    # Alternatives: only an `$in` or a single branch
    ({"a": [1, 2, 3]}, {"$or": [{"a": 3}, {"a": 2}]}, "1"),
    ({"a": ["x", "y"]}, {"$or": [{"a": "z"}, {"$or": [{"a": {"$regex": "y"}}]}]}, "1"),
    ({"a": [1, 2, 3]}, {"$or": [{"a": {"$gt": 1}}]}, "1"),
    ({"a": [1, 2, 3]}, {"$and": [{"$or": [{"$and": [{"a": 3}]}]}]}, "2"),
    ({"a": [1, 2, 3]}, {"a": {"$gte": 3}, "$or": [{"a": 2}, {"a": 9}]}, "1"),
    ({"a": [1, 2, 3]}, {"$or": [{"a": {"$exists": True}}, {"a": 3}]}, None),
    ({"a": [1, 2, 3], "b": 5}, {"$or": [{"a": 1}, {"b": 5}]}, None),
    ({"a": [1, 2, 3], "b": 5}, {"a": 2, "$or": [{"a": 1}, {"b": 5}]}, "1"),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("case", POSITIONS, ids=lambda case: str(case[1]))
def test_position(case: tuple[dict[str, Any], dict[str, Any], str | None]) -> None:
    document, spec, expected = case
    assert compile_filter(spec, CTX).match_position(document, ENV) == expected


def test_a_path_leads_no_deeper_than_documents_nest() -> None:
    path = ".".join(["0"] * 180)
    assert not compile_filter({path: 1}, CTX).matches({"0": [[[1]]]}, ENV)
    with pytest.raises(MongoError, match="FieldPath is too long"):
        compile_filter({f"{path}.0": 1}, CTX)


def test_properties_of_a_filter() -> None:
    filter_ = compile_filter({"a.b": 1, "$or": [{"c": 1}, {"$expr": {"$eq": ["$d.e", 1]}}]}, CTX)
    assert filter_.paths == {"a.b", "c", "d.e"}
    assert not filter_.is_trivial
    assert compile_filter({}, CTX).is_trivial
    assert compile_filter({"$alwaysTrue": 1}, CTX).is_trivial
    assert compile_filter({"$jsonSchema": {}}, CTX).paths == {""}


def test_costly_filters_are_flagged() -> None:
    cheap = [{}, {"a": 1}, {"a": {"$regex": "^ab.*"}}, {"a": {"$in": [Regex("x")]}}]
    costly = [
        {"a": {"$regex": "(a+)+$"}},
        {"$or": [{"a": {"$not": Regex("a*b*")}}, {"b": 1}]},
        {"a": {"$elemMatch": {"$in": [Regex("(x+)+y")]}}},
        {"$jsonSchema": {}},
    ]
    assert [compile_filter(spec, CTX).is_costly for spec in cheap] == [False] * 4
    assert [compile_filter(spec, CTX).is_costly for spec in costly] == [True] * 4


def test_the_residual_filter_of_a_text_condition() -> None:
    filter_ = compile_filter({"$text": {"$search": "x"}, "a": {"$gt": 1}}, CTX)
    assert filter_.text is not None
    assert (filter_.text.search, filter_.text.language) == ("x", None)
    rest = filter_.answered_by_index()
    assert rest.text is None
    assert rest.batch([{"a": 1}, {"a": 2}], ENV) == [{"a": 2}]
    either = compile_filter({"$or": [{"$text": {"$search": "x"}}, {"a": 1}]}, CTX)
    assert either.answered_by_index().batch([{"a": 1}, {"a": 2}], ENV) == [{"a": 1}, {"a": 2}]
