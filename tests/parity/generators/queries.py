"""Reads: `find`, `count` and `distinct`, also with text, geospatial and JavaScript operators."""

from __future__ import annotations

from parity.generators import datasets
from parity.generators.filters import comparison
from parity.generators.grammar import Constant, Repeat, Weighted
from psdb.compat.cases import Collection, Effect, Leeway, Step

WINDOW = {"skip?": "~count", "limit?": "~count"}
SOMETIMES_COLLATION = Weighted((9, {}), (1, {"collation": "~collation"}))
FIND = Weighted(
    (8, {"filter": "~filter", "projection": {"_id": 1}}),
    (4, {"filter": "~filter", "projection": "~projection", "batchSize?": "~count"}),
    (6, {"filter": "~filter", "sort": "~sort", "projection?": "~projection", **WINDOW}),
    (1, {"filter": {"a": comparison("~int")}, "projection": {"a.$": 1}}),
    (1, {"filter": {"r": {"$elemMatch": "~elementFilter"}}, "projection": {"r.$": 1, "i?": 1}}),
    (1, {"filter": {"$expr": "~boolExpression"}, "projection": {"_id": 1}}),
    (1, {"filter": {"$expr": {"$lte": ["$i", "$$x"]}}, "let": {"x": "~int"}}),
    # The forms that drivers send for lookups by key, which have fast paths.
    (2, {"filter": {"_id": ("~id", "~number")}, "limit": 1, "singleBatch": True}),
    (2, {"filter": ({"k": "~int"}, {"i": "~int"}, {"s": "~string"}, {"n": "~number"})}),
    (0.1, {"filter": {"$where": ("this.i > 2", "function() { return this.s == 'a' }")}}),
)


def collections(source, sharded):
    main = datasets.collection(source, "c", 20, sharded=sharded)
    return main, datasets.view(source, main)


def query(source, shared):
    collection, _ = shared
    command = source.expand(
        Weighted(
            (16, {"find": "c", "...": FIND}),
            (2, {"count": "c", "query": "~filter", **WINDOW}),
            (2, {"distinct": "c", "key": "~path", "query?": "~filter"}),
        )
    )
    collated = "collation" in collection.options
    if "distinct" not in command:
        command |= source.expand(SOMETIMES_COLLATION)
    elif collated:  # any one of several equal strings could be returned
        command["collation"] = {"locale": "simple"}
    if collection.indexes and source.chance(0.15):
        command |= hint(source, source.random.choice(collection.indexes), command)
    elif source.chance(0.05):
        command["hint"] = source.expand(({"$natural": "~direction"}, {"_id": 1}))
    elif source.chance(0.1) and not (collated and "distinct" in command):
        command[next(iter(command))] = "view"
    return [read_step(command, collection)], Effect.NONE


def hint(source, index, command):
    """Return the options that force an index, sometimes with explicit bounds on its keys."""
    options = {"hint": (index["name"], index["key"])}
    if "find" in command and set(index["key"].values()) <= {1, -1} and source.chance(0.3):
        options["min", "max"] = dict.fromkeys(index["key"], ("~int", "~scalar"))
        options["returnKey?"] = "collation" not in index  # MongoDB returns collation keys
    return source.expand(options)


def read_step(command, collection):
    leeway = [] if "sort" in command else [Leeway.ORDER]
    if not datasets.has_scan_order(collection):
        leeway.append(Leeway.SCAN_ORDER)
        if "distinct" in command:
            leeway.append(Leeway.NUMBER_TYPE)
    return Step(command, leeway=tuple(leeway))


def search_collections(source, sharded):
    extra = {"t": "~sentence", "u?": ["~sentence", "~word"], "g": "~point", "p": "~position"}
    text = {"key": ({"t": "text"}, {"t": "text", "u": "text"}), "weights?": ({"t": 3}, "$**")}
    indexes = [
        text | {"default_language?": ("none", "french"), "name": "text"},
        {"key": ({"g": "2dsphere"}, {"g": "2dsphere", "i": 1}), "name": "sphere"},
        {"key": {"p": "2d"}, "name": "plane"},
    ]
    documents = datasets.documents(source, 14, extra)
    placement = datasets.sharding(source, sharded)
    return (Collection("c", documents, {}, source.expand(indexes), **placement),)


def search_terms(source):
    terms = source.expand([Repeat("~word", 1, 3)])
    forms = source.expand([("{}", "{}", "{}", "-{}", '"{}"')] * len(terms))
    return " ".join(form.format(term) for form, term in zip(forms, terms, strict=True))


def ring(source):
    """Return a closed ring whose edges avoid the generated points."""
    west, south = source.expand([Constant(-3.3, -1.1, 0.1), Constant(-2.9, 0.2, 1.1)])
    east, north = source.expand([Constant(0.7, 2.6, 4.4), Constant(2.2, 3.7, 6.1)])
    return [[west, south], [east, south], [east, north], [west, north], [west, south]]


TEXT = {"$search": search_terms, "$caseSensitive?": "~bool", "$diacriticSensitive?": "~bool"}
POLYGON = {"$geometry": {"type": "Polygon", "coordinates": [ring]}}
METERS = Constant(150_000, 333_000, 700_000)
RADIUS = Constant(1, 1.3, 2.9, 5.1)
SPATIAL_FILTERS = (
    {"g": ({"$geoWithin": POLYGON}, {"$geoIntersects": (POLYGON, {"$geometry": "~point"})})},
    {"g": {"$geoWithin": {"$centerSphere": ["~position", Constant(0.021, 0.063)]}}},
    {"p": {"$geoWithin": ({"$center": ["~position", RADIUS]}, {"$polygon": ring})}},
    {"p": ({"$geoWithin": {"$box": [[-2, -1], "~position"]}}, {"$within": {"$polygon": ring}})},
    {"g": {"$near": {"$geometry": "~point", "$maxDistance?": METERS, "$minDistance?": 90_000}}},
    {"g": ({"$nearSphere": {"$geometry": "~point"}}, {"$geoNear": {"$geometry": "~point"}})},
    {"p": {"$near": "~position", "$maxDistance?": RADIUS}},
)
GEO_NEAR = (
    {"near": "~point", "key": "g", "maxDistance?": METERS},
    {"near": "~position", "key": "p", "spherical?": True, "distanceMultiplier?": 2},
)
SCORE = {"score": {"$meta": "textScore"}}


def search(source, _shared):
    also = Weighted((3, {}), (1, "~predicate"))
    near = {"...": GEO_NEAR, "distanceField": "far", "includeLocs?": "at", "query?": "~predicate"}
    correlated = {"$match": {"$text": TEXT, "$expr": {"$eq": ["$_id", "$$id"]}}}
    join = {"from": "c", "let": {"id": "$_id"}, "pipeline": [correlated], "as": "found"}
    pipelines = (
        [{"$lookup": join}, {"$project": {"found._id": 1}}],
        [{"$geoNear": near}, {"$project": {"far": 1, "at": 1}}],
        [{"$match": {"$text": TEXT}}, {"$sort": SCORE | {"_id": 1}}, {"$project": SCORE}],
    )
    command = source.expand(
        Weighted(
            (3, {"find": "c", "filter": {"$text": TEXT, "...": also}, "projection": SCORE}),
            (
                1,
                {
                    "find": "c",
                    "filter": {"$or": [{"$text": TEXT}, {"_id": "~id"}]},
                    "projection": SCORE,
                },
            ),
            (5, {"find": "c", "filter": {"...": SPATIAL_FILTERS}, "projection": {"_id": 1}}),
            (2, {"aggregate": "c", "pipeline": pipelines, "cursor": {}}),
        )
    )
    return [Step(command, leeway=(Leeway.ORDER, Leeway.ROUNDING))], Effect.NONE
