"""The inputs of features for the cliff tester: spellings, geometries, values and document sizes.

A seed selects a family, and one value on each of its axes. Each work has its own collection.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import accumulate
from random import Random

COUNT = 4000
_BYTES = 2_000_000
"""The size of a collection of large documents."""


@dataclass(frozen=True)
class Work:
    """`request(collection, rng)` is measured, and returns something that both servers agree on."""

    name: str
    documents: Callable[[Random], list]
    request: Callable
    indexes: tuple = ()
    options: dict = field(default_factory=dict)
    before: Callable = lambda _collection: None


def _pick(rng, table):
    return rng.choice(list(table.items()))


def _each(value, count=COUNT):
    return lambda rng: [{"_id": n, "n": n, "v": value(rng)} for n in range(count)]


def _counted(*stages):
    return lambda c, _rng: list(c.aggregate([*stages, {"$count": "n"}]))


def _largest(expression):
    return lambda c, _rng: list(c.aggregate([{"$group": {"_id": 0, "v": {"$max": expression}}}]))


def _moment(rng):
    return datetime(2020, 1, 1) + timedelta(seconds=rng.randrange(200_000_000))


_DATES = (
    "%Y-%m-%d", "%Y-%m-%dT%H:%M:%SZ", "%Y-%m-%dT%H:%M:%S.250+02:00", "%Y-%m-%d %H:%M", "%Y%m%d",
    "%Y/%m/%d %H:%M:%S", "%d.%m.%Y", "%d.%m.%Y %H:%M:%S", "%m/%d/%Y", "%m/%d/%Y %I:%M %p",
    "%d-%b-%Y", "%B %d, %Y", "%a, %d %b %Y %H:%M:%S GMT", "%d/%b/%Y:%H:%M:%S +0100",
)  # fmt: skip
_FORMATS = ("%d.%m.%Y %H:%M:%S", "%m/%d/%Y", "%Y%m%d%H%M", "%d %b %Y", "%Y-%m-%d %H:%M:%S")


def dates(rng):
    zone = rng.choice([{}, {"timezone": "Europe/Berlin"}])
    kind, spelling = rng.choice(["guessed", "guessed", "parsed", "printed"]), rng.choice(_FORMATS)
    if kind == "printed":
        expression = {"$dateToString": {"date": "$v", "format": spelling, **zone}}
        return Work(f"print {spelling} {zone}", _each(_moment), _largest(expression))
    expression = {"$dateFromString": {"dateString": "$v", "format": spelling, **zone}}
    if kind == "guessed":
        spelling, expression, zone = rng.choice(_DATES), {"$toDate": "$v"}, {}
    texts = _each(lambda rng: _moment(rng).strftime(spelling))
    return Work(f"{kind} date {spelling} {zone}", texts, _largest(expression))


def numbers(rng):
    spelling = rng.choice(["{:.0f}", "{:+08.0f}", "{:.2f}", "{:e}", "{:.0f} kg"])
    to = rng.choice(["int", "long", "double", "decimal"])
    expression = {"$convert": {"input": "$v", "to": to, "onError": None}}
    if rng.random() < 0.2:
        expression = {"$toString": expression}
    texts = _each(lambda rng: spelling.format(rng.uniform(-1e5, 1e5)))
    return Work(f"{next(iter(expression))} of {spelling} as {to}", texts, _largest(expression))


def _position(x, y):
    return [(x + 180) % 360 - 180, y]


def _ring(rng, at, corners, degrees=0.01, roughness=0.0):
    angles = (2 * math.pi * n / corners for n in range(corners))
    spokes = ((one, degrees * (1 - roughness * rng.random())) for one in angles)
    return [_position(at[0] + r * math.cos(one), at[1] + r * math.sin(one)) for one, r in spokes]


def _closed(*arguments):
    return [*(ring := _ring(*arguments)), ring[0]]


def _track(rng, at, count, degrees):
    steps = (complex(rng.uniform(-0.5, 1), rng.uniform(-1, 1)) * degrees for _ in range(count))
    return [_position(at[0] + one.real, at[1] + one.imag) for one in accumulate(steps)]


def _beside(at, count):
    return [(at[0] + 0.03 * n, at[1] + 0.01 * n) for n in range(count)]


def _shape(kind, coordinates):
    return lambda rng, at: {"type": kind, "coordinates": coordinates(rng, at)}


def _polygon(*form):
    return _shape("Polygon", lambda rng, at: [_closed(rng, at, *form)])


def _collection(rng, at):
    parts = [_GEOMETRIES[name](rng, at) for name in ("points", "lines", "small polygons")]
    return {"type": "GeometryCollection", "geometries": parts}


_GEOMETRIES = {
    "pairs": lambda _rng, at: _position(*at),
    "points": _shape("Point", lambda _rng, at: _position(*at)),
    "multipoints": _shape("MultiPoint", lambda rng, at: _ring(rng, at, 5)),
    "scattered multipoints": _shape("MultiPoint", lambda rng, at: _track(rng, at, 30, 0.3)),
    "large multipoints": _shape("MultiPoint", lambda rng, at: _track(rng, at, 200, 0.005)),
    "segments": _shape("LineString", lambda rng, at: _track(rng, at, 2, 0.002)),
    "lines": _shape("LineString", lambda rng, at: _ring(rng, at, 20)),
    "long lines": _shape("LineString", lambda rng, at: _track(rng, at, 200, 0.005)),
    "multilines": _shape(
        "MultiLineString", lambda rng, at: [_track(rng, one, 6, 0.01) for one in _beside(at, 3)]
    ),
    "small polygons": _polygon(4),
    "concave polygons": _polygon(12, 0.001, 0.6),
    "large polygons": _polygon(30, 0.5),
    "detailed polygons": _polygon(200, 0.2, 0.2),
    "polygons with holes": _shape(
        "Polygon", lambda rng, at: [_closed(rng, at, 10, 0.05), _closed(rng, at, 5)]
    ),
    "multipolygons": _shape(
        "MultiPolygon", lambda rng, at: [[_closed(rng, one, 6)] for one in _beside(at, 3)]
    ),
    "collections": _collection,
}
_PLACES = {
    "Europe": lambda rng: (rng.uniform(5, 15), rng.uniform(45, 55)),
    "a cube's corner": lambda rng: (rng.uniform(44, 46), rng.uniform(34, 36)),
    "the antimeridian": lambda rng: (rng.uniform(178, 182), rng.uniform(-20, -16)),
}


def _index(keys):
    return lambda c, _rng: c.drop_index(c.create_index(keys))


def _matching(operator, shape):
    return lambda rng, at: [{"$match": {"v": {operator: {"$geometry": shape(rng, at)}}}}]


def _nearest(rng, at):
    point = _GEOMETRIES["points"](rng, at)
    return [{"$geoNear": {"near": point, "distanceField": "d", "spherical": True}}, {"$limit": 50}]


_SEARCHES = {
    "$geoWithin": _matching("$geoWithin", _polygon(8, 2)),
    "$geoWithin a border": _matching("$geoWithin", _polygon(100, 2, 0.3)),
    "$centerSphere": lambda _rng, at: [
        {"$match": {"v": {"$geoWithin": {"$centerSphere": [_position(*at), 0.03]}}}}
    ],
    "$geoIntersects": _matching("$geoIntersects", _polygon(8, 2)),
    "$geoIntersects a point": _matching("$geoIntersects", _GEOMETRIES["points"]),
    "$geoIntersects a route": _matching(
        "$geoIntersects", _shape("LineString", lambda rng, at: _track(rng, at, 20, 0.2))
    ),
    "$geoNear": _nearest,
}


def geometries(rng):
    (name, shape), (where, place) = _pick(rng, _GEOMETRIES), _pick(rng, _PLACES)
    kind = rng.choice(["2d", "2dsphere"]) if name == "pairs" else "2dsphere"
    action = rng.choice(["insert", "insert", "index", *_SEARCHES])
    is_scan = action not in ("insert", "index", "$geoNear") and rng.random() < 0.25
    name = f"{action} of {name} at {where}, {'without ' * is_scan}{kind}"
    documents, index = _each(lambda rng: shape(rng, place(rng)), 1000), [("v", kind)]
    if action == "index":
        return Work(name, documents, _index(index))

    def insert(c, rng):
        return c.insert_many([{"v": shape(rng, place(rng))} for _ in range(500)]).acknowledged

    def search(c, rng):
        return _counted(*_SEARCHES[action](rng, place(rng)))(c, rng)

    return Work(name, documents, insert if action == "insert" else search, (index,) * (not is_scan))


_VALUES = {
    "objects": lambda rng: {"city": f"c{rng.randrange(50)}", "zip": rng.randrange(9)},
    "nested objects": lambda rng: {"a": {"b": rng.randrange(50), "c": {"d": "text"}}, "e": True},
    "arrays": lambda rng: [rng.randrange(9) for _ in range(3)],
    "long arrays": lambda rng: [rng.randrange(1000) for _ in range(100)],
    "arrays of objects": lambda rng: [{"k": f"k{n}", "q": rng.randrange(9)} for n in range(4)],
}
_SCHEMA = {
    "required": ["n", "v"],
    "properties": {"n": {"bsonType": "int", "minimum": 5}, "v": {"bsonType": ["object", "array"]}},
}
_FIELDS = {"$objectToArray": "$$ROOT"}
_OTHERS = {"$filter": {"input": _FIELDS, "cond": {"$ne": ["$$this.k", "n"]}}}
_RENAMED = {"$map": {"input": _FIELDS, "in": {"k": {"$toUpper": "$$this.k"}, "v": "$$this.v"}}}
_RENAMING = {"$replaceWith": {"$arrayToObject": _RENAMED}}


def values(rng):
    name, value = _pick(rng, _VALUES)
    action, request = _pick(rng, {
        "equality": lambda c, rng: c.count_documents({"v": value(rng)}),
        "$ne": lambda c, rng: c.count_documents({"v": {"$ne": value(rng)}}),
        "$in": lambda c, rng: c.count_documents({"v": {"$in": [value(rng) for _ in range(9)]}}),
        "$eq expression": lambda c, rng: c.count_documents({"$expr": {"$eq": ["$v", value(rng)]}}),
        "$jsonSchema": lambda c, _rng: c.count_documents({"$jsonSchema": _SCHEMA}),
        "sort": lambda c, _rng: len(list(c.find().sort("v").limit(10))),
        "distinct": lambda c, _rng: len(c.distinct("v")),
        "$group": _counted({"$group": {"_id": "$v"}}),
        "$addToSet": _counted({"$group": {"_id": 0, "v": {"$addToSet": "$v"}}}, {"$unwind": "$v"}),
        "filtered fields": _largest({"$bsonSize": {"$arrayToObject": _OTHERS}}),
        "renamed fields": lambda c, _rng: len(list(c.aggregate([_RENAMING]))),
        "index": _index("v"),
        "$out": lambda c, _rng: list(c.aggregate([{"$out": "copy"}])),
        "$merge": lambda c, _rng: list(c.aggregate([{"$merge": "copy"}])),
    })  # fmt: skip
    return Work(f"{action} of {name}", _each(value), request)


_CONTENTS = {
    "text": lambda rng, size: rng.randbytes(size // 2).hex(),
    "fields": lambda rng, size: {f"f{n}": rng.random() for n in range(size // 15)},
    "rows": lambda rng, size: [{"k": f"k{n}", "q": rng.random()} for n in range(size // 35)],
}
_ADDITION = [{"$set": {"n": {"$add": ["$n", 1]}}}]
_IMAGES = {"changeStreamPreAndPostImages": {"enabled": True}}


def sizes(rng):
    size = rng.choice([100, 2000, 77_000, 1_000_000])
    name, content = _pick(rng, _CONTENTS)
    count, body = min(50, _BYTES // size), content(Random(1), size)
    action, write = _pick(rng, {
        "replace": lambda c, n, rng: c.replace_one({"_id": n}, {"n": rng.random(), "v": body}),
        "$inc": lambda c, n, _rng: c.update_one({"_id": n}, {"$inc": {"n": 1}}),
        "$push": lambda c, n, _rng: c.update_one({"_id": n}, {"$push": {"log": n}}),
        "pipeline": lambda c, n, _rng: c.update_one({"_id": n}, _ADDITION),
        "findAndModify": lambda c, n, _rng: c.find_one_and_update({"_id": n}, {"$inc": {"n": 1}}),
        "insert": lambda c, n, _rng: c.insert_one({"n": n, "v": body}),
    })  # fmt: skip
    options = rng.choice([{}, {}, _IMAGES]) if action != "insert" else {}
    return Work(
        f"{action} of {size} bytes of {name}{', with images' * bool(options)}",
        _each(lambda _rng: body, count),
        lambda c, rng: len([write(c, n, rng) for n in range(count)]),
        options=options,
    )


def streams(rng):
    mode, options = _pick(rng, {
        "plain": {},
        "looked-up": {"full_document": "updateLookup"},
        "imaged": {"full_document": "required", "full_document_before_change": "required"},
    })  # fmt: skip
    field = "fullDocument.n" if options else "documentKey._id"
    kept, stages = _pick(rng, {"all": [], "one": [{"$match": {field: COUNT - 1}}]})
    opened = []

    def before(c):
        opened.append(c.watch(stages, max_await_time_ms=1, **options))
        c.update_many({}, {"$inc": {"changes": 1}})
        c.database.client.admin.command("appendOplogNote", data={})  # idle shards delay a stream

    def read(_c, _rng):
        with opened.pop() as stream:
            return sum(bool(next(stream)) for _ in range(1 if stages else COUNT))

    documents = _each(_VALUES["arrays of objects"])
    return Work(f"{kept} of a {mode} stream", documents, read, options=_IMAGES, before=before)


_FAMILIES = {dates: 4, numbers: 2, geometries: 3, values: 6, sizes: 6, streams: 1}


def shape(seed):
    rng = Random(f"features {seed}")
    return rng.choices(list(_FAMILIES), list(_FAMILIES.values()))[0](rng)
