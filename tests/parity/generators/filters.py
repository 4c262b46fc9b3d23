"""Query filters, projections, sorts and index specifications."""

from __future__ import annotations

from parity.generators.grammar import Constant, Recursive, Repeat, Weighted

TYPE_NAMES = (
    *("double", "string", "object", "array", "binData", "objectId", "bool", "date", "null"),
    *("int", "timestamp", "long", "decimal", "minKey", "maxKey", "number"),
)
PATHS_BY_TYPE = {
    "int": ("_id", "k", "k", "i", "i", "a", "a", "o.x", "r.x", "a.0", "a.1", "r.0.x"),
    "number": ("n", "n", "i", "v"),
    "string": ("s", "s", "o.y", "r.y", "v"),
    "date": ("d",),
    "bool": ("b",),
}
MALFORMED_CONDITIONS = (
    {"$in": "~scalar"},
    {"$size": "~scalar"},
    {"$mod": [Repeat("~scalar", 0, 3)]},
    {"$type": "~scalar"},
    {"$not": "~scalar"},
    {"$all": "~value"},
    {"$elemMatch": "~scalar"},
    {"$regex": "~scalar", "$options?": "~string"},
    {"$bitsAllSet": "~value"},
    {"$exists": "~value"},
    {"$gt": 1, "x": 1},
    {"$unknown": 1},
    {"$ne": "~regex"},
    {"$lt": "~regex"},
)


def comparison(operand):
    """Return the template of a condition that compares a field with operands of one type."""
    return Weighted(
        (2, {"$eq": operand}),
        (2, {"$ne": operand}),
        (8, ({"$gt": operand}, {"$gte": operand}, {"$lt": operand}, {"$lte": operand})),
        (2, ({"$gte": operand, "$lt": operand}, {"$gt": operand, "$ne": operand})),
        (3, {"$in": [Repeat(Weighted((9, operand), (1, None)), 0, 5)]}),
        (2, {"$nin": [Repeat(Weighted((9, operand), (1, None)), 0, 3)]}),
    )


def typed_predicate(kind):
    condition = comparison(f"~{kind}")
    choice = Weighted((2, f"~{kind}"), (8, condition), (1, {"$not": condition}))
    return tuple({path: choice} for path in PATHS_BY_TYPE[kind])


def total_sort(source):
    """Return a sort specification without ties."""
    keys = source.expand({"...": Repeat({"~sortPath": "~direction"}, 0, 2)})
    return keys | {"_id": source.expand("~direction")}


def index(source):
    """Return an index that accepts every generated document: at most one key can be an array."""
    first, others = source.expand(["~path", [Repeat("~scalarPath", 0, 2)]])
    paths = [first, *others]
    source.random.shuffle(paths)
    specification = Weighted(
        (12, {"key": dict.fromkeys(paths, "~direction"), "...": "~indexOptions"}),
        (1, {"key": {"~scalarPath": "hashed"}}),
        (1, {"key": ({"$**": 1}, {"o.$**": 1}, {"r.$**": 1}, {"v.$**": 1}, {"i": 1, "v.$**": 1})}),
    )
    result = source.expand(specification)
    return result | {"name": "by_" + "_".join(f"{k}_{v}" for k, v in result["key"].items())}


PARTIAL_FILTERS = (
    {"i": {"$gt": 2}},
    {"s": {"$exists": True}},
    {"b": True},
    {"n": {"$type": "number"}},
    {"k": {"$in": [1, 2, 3]}},
    {"$or": [{"i": {"$lt": 3}}, {"k": {"$gte": 5}}]},
)
SCHEMA_KEYWORDS = (
    {"bsonType": (TYPE_NAMES, ["int", "string", "null"])},
    {"type": ("object", "array", "number", "string", "boolean", "null")},
    {"minimum": "~number", "exclusiveMinimum?": "~bool"},
    {"maximum": "~number", "exclusiveMaximum?": "~bool"},
    {"multipleOf": (2, 0.5, 3)},
    {"minLength": "~count"},
    {"maxLength": "~count"},
    {"pattern": "~pattern"},
    {"enum": ["~int", "~string", None]},
    {"minItems": "~count"},
    {"maxItems": "~count"},
    {"uniqueItems": True},
    {"items": "~schema"},
    {"items": ["~schema"], "additionalItems?": (False, "~schema")},
    {"required": (["x"], ["x", "z"])},
    {"properties": {"x": "~schema", "y?": "~schema"}, "additionalProperties?": (False, "~schema")},
    {"patternProperties": {"^[xy]": "~schema"}, "additionalProperties?": False},
    {"minProperties": "~count"},
    {"maxProperties": "~count"},
    {"dependencies": {"x": (["z"], {"required": ["y"]})}},
    {"not": "~schema"},
    *({keyword: [Repeat("~schema", 1, 2)]} for keyword in ("allOf", "anyOf", "oneOf")),
)
BIT_TESTS = ("$bitsAllSet", "$bitsAllClear", "$bitsAnySet", "$bitsAnyClear")
EXPR_COMPARISON = tuple(
    {operator: ["~fieldReference", ("~int", "~scalar", "~fieldReference")]}
    for operator in ("$eq", "$ne", "$gt", "$gte", "$lt", "$lte")
)

RULES = {
    "filter": Weighted((1, {}), (12, "~clause"), (4, {"...": Repeat("~clause", 2, 2)})),
    "clause": Recursive(
        "~predicate",
        Weighted(
            (14, "~predicate"),
            (3, {"$or": [Repeat("~clause", 1, 3)]}),
            (1, {"$and": [Repeat("~clause", 1, 2)]}),
            (1, {"$nor": [Repeat("~clause", 1, 2)]}),
        ),
    ),
    "predicate": Weighted(
        (30, typed_predicate("int")),
        (8, typed_predicate("number")),
        (8, typed_predicate("string")),
        (4, (typed_predicate("date"), typed_predicate("bool"))),
        (12, {"~untypedPath": ("~scalar", comparison("~scalar"), comparison("~value"))}),
        (16, {"~path": "~condition"}),
        (10, "~arrayPredicate"),
        (5, tuple({path: "~textCondition"} for path in PATHS_BY_TYPE["string"])),
        (4, {"$expr": EXPR_COMPARISON}),
        (2, {"$jsonSchema": "~documentSchema"}),
        (1, {"~path": MALFORMED_CONDITIONS}),
        (0.5, ({"$alwaysTrue": 1}, {"$alwaysFalse": 1}, {"$comment": "note"})),
        (0.2, {"r": {"$elemMatch": {"$ref": "c", "$id": "~int", "$db?": "d"}}}),
    ),
    "condition": Weighted(
        (3, {"$exists": "~bool"}),
        (3, (None, {"$ne": None}, {"$gte": None}, {"$in": [None, []]}, [], {"$ne": []})),
        (3, {"$type": (TYPE_NAMES, "number", [Repeat(TYPE_NAMES, 1, 4)], (1, 2, 4, 10, 16))}),
        (1, {"$mod": [(2, 3, -2, 2.5), (0, 1, -1)]}),
        (1, tuple({test: ("~count", [0, 2], b"\x03", [63])} for test in BIT_TESTS)),
        (2, {"$not": ({"$exists": "~bool"}, {"$type": TYPE_NAMES}, comparison("~scalar"))}),
    ),
    "textCondition": (
        "~regex",
        {"$regex": "~pattern", "$options?": ("i", "m", "s", "x")},
        {"$not": "~regex"},
        ({"$in": ["~regex", "~string"]}, {"$nin": ["~regex"]}, {"$all": ["~regex"]}),
    ),
    "elementFilter": (
        {"x": ("~int", comparison("~int")), "y?": comparison("~string")},
        {"z": ("~condition", comparison("~int"))},
        {"$or": [{"x": "~int"}, {"y": "~condition"}]},
    ),
    "arrayPredicate": (
        {"~arrayPath": ({"$size": Constant(0, 1, 2, 3)}, {"$not": {"$size": "~count"}})},
        {"~arrayPath": {"$all": [Repeat(Weighted((6, "~int"), (1, "~nested")), 0, 2)]}},
        {
            "~arrayPath": {
                "$elemMatch": (comparison("~int"), "~elementCondition", {"$elemMatch": {}})
            }
        },
        {"a": ({"$elemMatch": comparison("~int")}, comparison("~ints"))},
        {"r": {"$elemMatch": "~elementFilter"}},
        {"r": {"$not": {"$elemMatch": "~elementFilter"}}},
        {"r": {"$all": [Repeat({"$elemMatch": "~elementFilter"}, 1, 2)]}},
        {"v": {"$elemMatch": "~elementFilter"}},
    ),
    "elementCondition": ({"$type": TYPE_NAMES}, {"$ne": None}, {"$not": comparison("~int")}),
    "schema": Recursive({"bsonType": TYPE_NAMES}, {"...": Repeat(SCHEMA_KEYWORDS, 1, 2)}),
    "documentSchema": {
        "required?": ["~field"],
        "properties": {"...": Repeat({"~field": "~schema"}, 1, 2)},
        "title?": "rule",
    },
    "projection": Weighted(
        (5, {"...": Repeat({"~path": (1, True)}, 1, 3), "_id?": 0}),
        (3, {"...": Repeat({"~path": 0}, 1, 3), "_id?": (0, 1)}),
        (2, {"~arrayPath": {"$slice": ("~int", -2, ["~int", "~count"], [-2, 1])}, "i?": (0, 1)}),
        (1, {"r": {"$elemMatch": "~elementFilter"}, "s?": 1}),
        (1, {"a": {"$elemMatch": comparison("~int")}, "_id?": 0}),
        (1, {"o": {"x": (0, 1)}, "r?": {"y": (0, 1)}}),
        (2, {"~field?": 1, "e": "~anyExpression"}),
    ),
    "sortPath": Weighted((4, "~scalarPath"), (1, "~path")),
    "sort": total_sort,
    "index": index,
    "indexOptions": Weighted(
        (6, {}),
        (1, {"sparse": True}),
        (1, {"partialFilterExpression": PARTIAL_FILTERS}),
        (1, {"collation": "~collation"}),
    ),
}
