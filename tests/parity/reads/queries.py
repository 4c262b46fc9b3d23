"""Recursively generated reads, whose answers depend on neither the plan nor the placement.

A stage that depends on the order of its input follows a sort without ties. An array whose order is
unspecified is stored in the field `UNORDERED`, which the comparison sorts.
"""

from __future__ import annotations

from datetime import UTC, datetime

from bson import Binary, DBRef, Decimal128, Int64, ObjectId, Regex

from parity.generators.grammar import Repeat, Weighted

UNORDERED = "u"
CASELESS = {"locale": "en", "strength": 2}
OTHER_DATABASE = "elsewhere"
SMALL = (0, 1, 2, 3)
STRINGS = Weighted((5, "a"), (2, "A"), (1, "b"), (2, "B"), (1, "$t"))
VALUES = {
    "k": tuple(range(6)),
    "t": (0, 1, 1, 1, 2),
    "s": STRINGS,
    "n": (*SMALL, 1.5, None),
    "o": {"x": SMALL},
    "a": [Repeat((SMALL, [Repeat(SMALL, 1, 2)]), 0, 3)],
    "r": [Repeat({"x": SMALL}, 1, 2)],
    "v": (SMALL, STRINGS, None, [1, "a"], {"$gt": 0}, {"$ne": None}, Regex("^a"), "$$x"),
}
"""The values of each field. There are few, so that indexes have runs of equal keys."""
_TYPED = (
    ObjectId(bytes(12)), datetime(2024, 1, 1, tzinfo=UTC), Binary(bytes(16), 4), b"\0\xff",
    Decimal128("2.50"), Int64(2**40), "Grüße, 世界\n",
)  # fmt: skip
TYPED_VALUES = {
    "d": _TYPED,
    "z?": (DBRef("c", 1), [Repeat({"x": _TYPED}, 1, 3)], [0.25, -1e-9, float("nan")]),
    "loc?": [SMALL, SMALL],
}
"""Further fields, with the types that applications store."""
SCALAR_PATHS = ("k", "t", "t", "s", "s", "n", "o.x", "_id")
OTHER_PATHS = ("a", "a.0", "a.0", "r.x", "r.0.x", "v")
RANGES = ("$gt", "$gte", "$lt", "$lte")
DEPTH_MAX = 3


class Pipeline:
    """A pipeline under construction.

    Attributes:
        query: The `Query` that it belongs to.
        variables: The names in scope.
        keys: Fields that together identify a document at this point, or None.
        ordered: Whether the order of the documents is specified at this point.
        rows, repeats: Estimates of its documents, and of how often the reference runs it.
        paths: The paths that it has used, from which indexes are drawn.
    """

    def __init__(self, query, collection, variables, repeats=1, depth=0):
        self.query, self.variables, self.repeats, self.depth = query, variables, repeats, depth
        self.expand, self.chance = query.source.expand, query.source.chance
        self.stages, self.paths = [], []
        self.keys, self.ordered, self.in_facet = ["_id"], False, False
        self.rows = query.sizes.get(collection, 3)
        query.paths.append((collection, self.paths))

    def grow(self):
        if not self.depth and self.chance(0.5):
            self.query.favorite(self)
            if self.chance(0.5):
                return self
        elif self.chance(0.45):
            self.match()
        for _ in range(self.expand((0, 1, 1, 2) if self.depth else (1, 1, 2, 3, 4))):
            weights = self.query.weights
            self.query.source.random.choices(list(weights), weights.values())[0](self)
        return self

    def add(self, *templates):
        self.stages += self.expand(list(templates))

    def path(self, *, scalar=True):
        is_scalar = scalar or self.chance(0.65)
        self.paths.append(self.expand(self.query.scalars if is_scalar else OTHER_PATHS))
        return self.paths[-1]

    def operand(self):
        return self.expand(
            (*(f"${path}" for path in self.query.scalars), *(f"$${v}" for v in self.variables))
        )

    def comparison(self):
        """Return an expression that compares fields with constants, as ORMs spell that."""
        field, value = f"${self.path()}", (SMALL, {"$literal": SMALL}, {"$add": [SMALL, 1]})
        single = {("$eq", RANGES): [field, value]}
        return (
            single,
            {"$or": [Repeat({"$eq": [field, value]}, 8, 9)]},
            {"$or": [single, {"$and": [single, {"$ne": [field, "$$REMOVE"]}]}]},
            {("$and", "$or"): [single, {RANGES: [value, self.operand()]}]},
            {"$in": [field, [Repeat((SMALL, SMALL, None), 0, 3)]]},
        )

    def condition(self):
        if self.variables and self.chance(0.6):
            field, variable = f"${self.path()}", "$$" + self.expand(self.variables)
            compared = {self.query.relations: [field, variable]}
            return {"$expr": Weighted((5, compared), (1, {"$in": [field, [variable, 1]]}))}
        if self.chance(0.15):
            return {"$expr": self.comparison()}
        path = self.path(scalar=False)
        value = STRINGS if path == "s" else SMALL
        return {
            path: Weighted(
                (3, value),
                (4, {RANGES: value}),
                (2, {"$in": [Repeat(value, 1, 3)]}),
                (1, ({"$ne": value}, {"$exists": (True, False)})),
                (0.5 * (".0" not in path), None),
                (5 * (path in OTHER_PATHS), {"$elemMatch": {("$eq", RANGES): value}}),
                (3 * (path in ("a", "v")), {"$eq": VALUES.get(path)}),
            )
        }

    def filter(self):
        if self.chance(0.7):
            return self.expand(self.condition())
        return self.expand({("$and", "$and", "$or"): [self.condition(), self.condition()]})

    def order(self):
        paths = [self.path() for _ in range(self.expand((0, 1, 1, 2)))] + self.keys
        self.paths += self.keys[:1]
        direction = self.expand((1, -1))
        return {path: -direction if self.chance(0.15) else direction for path in paths}

    def establish_order(self):
        if not self.ordered:
            self.sort()
        return self.ordered

    def match(self):
        self.stages.append({"$match": self.filter()})

    def guarded_match(self):
        """Add a condition that fails on zero, after one that excludes zero by any of its names."""
        path = self.expand(("k", "t", "o.x"))
        field, guarded = f"${path}", self.expand((path, "g", "g", "g"))
        kept = [*VALUES, "_id", *(self.keys or ())]
        copy = {"g": (field, {"$ifNull": [field, 0]})}
        if guarded == "g":
            if self.chance(0.3):  # a guard on a computed field stays behind the join
                self.lookup()
            whole = {name: f"${name}" for name in kept} | copy
            self.add(({"$set": copy}, {("$project", "$replaceWith"): whole}))
        nonzero, risky = {"$ne": [f"${guarded}", 0]}, {RANGES: [{"$mod": [7, field]}, (0, 1)]}
        guard = ({guarded: {("$ne", "$gt"): 0}}, {"$expr": nonzero})
        hazard = {"$expr": (risky, {"$and": [risky, nonzero]})}
        forms = (
            [{"$match": guard}, Repeat({"$set": {"e": 1}}, 0, 1), {"$match": hazard}],
            [{"$match": {"$and": [guard, (hazard, {"$or": [{"s": "b"}, hazard]})]}}],
            [{"$match": {"$expr": {"$and": [nonzero, risky]}}}],
        )
        self.stages += self.expand(forms)

    def sort(self):
        if self.keys:
            self.add({"$sort": self.order()})
            self.ordered = True

    def slice(self):
        if self.establish_order():
            self.add(Repeat(({"$limit": (1, 3, 6)}, {"$skip": (1, 2)}), 1, 2))
            self.rows = min(self.rows, self.stages[-1].get("$limit", self.rows))

    def take_all(self):
        if not self.stages and self.chance(0.5):
            self.add({"$match": {"$expr": {RANGES: [self.operand(), self.operand()]}}})
        self.add(({"$limit": 10**6}, {"$limit": 10**6}, {"$sample": {"size": 10**6}}))
        self.ordered &= "$limit" in self.stages[-1]

    def densify(self):
        self._group({"_id": {"$ifNull": ["$k", 0]}, "t": {"$sum": 1}})
        self.add({"$densify": {"field": "_id", "range": {"step": 1, "bounds": "full"}}})

    def page(self):
        self.sort()
        self.slice()

    def compute(self):
        sized = {"$size": {"$ifNull": [("$a", "$r"), []]}}
        day = {"$dayOfYear": {"$toDate": ("2.1.2024 10:30", "Jan 3, 2024")}}
        value = (self.operand(), (1, day), {"$ifNull": [self.operand(), 2]}, sized)
        self.add(Repeat({("$set", "$addFields"): {("n", "s", "e", "w"): value}}, 1, 2))

    def project(self):
        kept = dict.fromkeys([*(self.keys or ()), self.path(), self.path()], 1)
        self.add(({"$project": kept}, {"$project": kept | {"n": "$t"}}, {"$unset": tuple(VALUES)}))

    def unwind(self):
        index = f"i{self.depth}{len(self.stages)}"
        options = {"includeArrayIndex": index, "preserveNullAndEmptyArrays?": True}
        self.add({"$set": {"w": ("$a", "$r")}}, {"$unwind": {"path": "$w", **options}})
        self.keys = self.keys and [*self.keys, index]

    def group(self):
        key, operand = (f"${self.path()}" if self.chance(0.9) else None), self.operand()
        ranked = {("$top", "$bottom"): {"sortBy": self.keys and self.order(), "output": operand}}
        fields = Weighted(
            (4, {"t": {"$sum": (1, "$k")}, "n?": {("$min", "$max"): operand}}),
            (1, {UNORDERED: {("$push", "$addToSet"): operand}}),
            (2, {}),
            (2 * bool(self.keys), {"n": ranked}),
            (8 * self.ordered, ({"n": {("$first", "$last"): operand}}, {"e": {"$push": operand}})),
        )
        self._group({"_id": key, "...": fields})

    def group_ends(self):
        """Group after a sort with ties, and keep only what the tied documents have in common."""
        by = self.paths[-1] if self.paths and self.paths[-1] in SCALAR_PATHS else self.path()
        key, end = self.path(), {("$first", "$first", "$last"): f"${by}"}
        self.add(Repeat({"$match": {by: {RANGES: STRINGS if by == "s" else 1}}}, 0, 1))
        self.add({"$sort": ({by: (1, -1)}, {key: 1, by: (1, -1)})})
        self._group({"_id": f"${key}", "n": end, "e?": end})

    def _group(self, spec):
        self.add({"$group": spec})
        self.keys, self.ordered, self.rows = ["_id"], False, min(self.rows, 6)

    def count(self):
        self.add(Repeat(({"$skip": 2}, {"$limit": 5}, {"$sample": {"size": 4}}), 0, 1))
        self.add({"$count": "t"})
        self.keys, self.ordered, self.rows = None, True, 1

    def window(self):
        if self.keys:
            output = {"n": {"$sum": "$k", "window": {"documents": [-1, 0]}}}
            spec = {"partitionBy?": f"${self.path()}", "sortBy": self.order(), "output": output}
            self.add({"$setWindowFields": spec})
            self.ordered = False

    def reshape(self):
        merged = {"$mergeObjects": [{"n": self.operand()}, "$$ROOT"]}
        pruned = {"$cond": [{"$eq": ["$t", SMALL]}, "$$PRUNE", "$$KEEP"]}
        filled = {"output": {"n": {"value": 2}}}
        self.add(({"$replaceWith": merged}, {"$redact": pruned}, {"$fill": filled}))

    def bucket(self):
        by = f"${self.path()}"
        fixed = {"groupBy": by, "boundaries": [0, 1, 3], "default": -1}
        automatic = [{"$bucketAuto": {"groupBy": by, "buckets": 2}}, {"$set": {"_id": "$_id.min"}}]
        self.stages += self.expand(([{"$bucket": fixed}], [{"$sortByCount": by}], automatic))
        self.keys, self.ordered = ["_id"], False

    def _nested(self, collection, repeats, variables=()):
        """Return an empty sub-pipeline, or None if it would cost the reference too much."""
        repeats *= self.repeats
        if self.depth == DEPTH_MAX or not self.query.affords(collection, repeats):
            return None
        inner = Pipeline(
            self.query, collection, (*self.variables, *variables), repeats, self.depth + 1
        )
        inner.in_facet = self.in_facet
        return inner

    def lookup(self, filters=0):
        foreign, is_equality = self.query.collection(), self.chance(0.5)
        let = {self.expand(("x", "y")): self.operand() for _ in range(self.expand(self.query.lets))}
        if (inner := self._nested(foreign, self.rows, let)) is None:
            return
        spec = {"from": foreign}
        if not self.in_facet and self.chance(0.05):
            value = (SMALL, *(f"$${name}" for name in inner.variables))
            inner.add({"$documents": [{"_id": n, "t": SMALL, "n": value} for n in range(3)]})
            spec = {}
        if is_equality:
            path = self.expand((self.query.scalars, self.query.scalars, ("v", "r.x")))
            inner.paths.append(path)
            spec |= {"localField": (path, self.query.scalars), "foreignField": path}
        for _ in range(filters):
            inner.match()
        if inner.stages or not is_equality or self.chance(0.5):
            spec |= {"let": let, "pipeline": inner.grow().stages}
        name = "j" if inner.ordered else UNORDERED
        self.add({"$lookup": spec | {"as": name}})
        if self.chance(0.25) and inner.rows < 100:
            self.add({"$unwind": {"path": f"${name}", "preserveNullAndEmptyArrays?": True}})
            self.add(Repeat(({"$set": {"n": f"${name}.t"}}, {"$match": {f"{name}.t": 1}}), 0, 1))
            self.keys, self.ordered = None, self.ordered and inner.ordered
            self.rows *= inner.rows
        elif self.chance(0.3) or self.rows * inner.rows > 500:
            self.add({"$set": {"n": {"$size": f"${name}"}, name: f"${name}._id"}})

    def join_and_group(self):
        foreign = self.query.collection()
        if (inner := self._nested(foreign, self.rows)) is None:
            return
        spec = {
            "localField": ("k", "t", "n", "o.x", "r.x", "v"),
            "foreignField": ("_id", "_id", "k"),
        }
        if self.chance(0.2):
            spec["pipeline"] = inner.grow().stages
        self.add({"$lookup": {"from": foreign, **spec, "as": "j"}})
        self.add({"$set": {"t": ({"$max": "$j.t"}, {"$size": "$j"})}})
        if self.chance(0.5):
            self.group()
        else:
            self._group({"_id": "$t", "t": {"$sum": "$k"}})

    def group_by_shard_key(self):
        self._group({"_id": {"k": "$k", "id?": "$_id"}, "t": {"$sum": "$t"}})
        self.add({"$set": {"k": "$_id.k"}})

    def graph_lookup(self):
        foreign = self.query.collection()
        if (inner := self._nested(foreign, 2 * self.rows)) is not None:
            spec = {"from": foreign, "startWith": self.operand(), "connectToField": inner.path()}
            spec |= {"connectFromField": ("t", "s", "r.x"), "as": UNORDERED, "maxDepth?": 0}
            self.add({"$graphLookup": spec}, {"$set": {UNORDERED: f"${UNORDERED}._id"}})

    def union(self):
        foreign = self.query.collection()
        if (inner := self._nested(foreign, 1)) is not None:
            self.stages.append({"$unionWith": {"coll": foreign, "pipeline": inner.grow().stages}})
            self.keys, self.ordered, self.rows = None, False, self.rows + inner.rows

    def facet(self):
        branches = {}
        for name in () if self.in_facet or self.depth == DEPTH_MAX else ("j", "e"):
            inner = Pipeline(self.query, None, self.variables, self.repeats, self.depth + 1)
            inner.keys, inner.ordered, inner.rows = self.keys, self.ordered, self.rows
            inner.in_facet = True
            if self.chance(0.6):
                self.query.source.random.choice((inner.slice, inner.count))()
            if not inner.grow().stages:
                inner.count()
            branches[name if inner.ordered else UNORDERED] = inner.stages
        if branches:
            self.stages.append({"$facet": branches})
            self.keys, self.ordered, self.rows = None, True, 1


STAGES = {
    Pipeline.match: 5,
    Pipeline.sort: 3,
    Pipeline.slice: 2,
    Pipeline.page: 3,
    Pipeline.take_all: 1.5,
    Pipeline.densify: 0.3,
    Pipeline.compute: 3,
    Pipeline.project: 2,
    Pipeline.unwind: 1,
    Pipeline.group: 3,
    Pipeline.group_by_shard_key: 2,
    Pipeline.group_ends: 3,
    Pipeline.count: 1,
    Pipeline.window: 0.5,
    Pipeline.reshape: 0.5,
    Pipeline.bucket: 0.5,
    Pipeline.lookup: 7,
    Pipeline.join_and_group: 4,
    Pipeline.graph_lookup: 0.5,
    Pipeline.union: 2,
    Pipeline.facet: 1.5,
}


class Query:
    """One generated read.

    Args:
        sizes: The number of documents in each collection.
        scalars: The paths to prefer. Queries that share them can use each other's indexes.
        favorite: The stage to prefer first. A rare plan then meets many variants of its query.

    Attributes:
        paths: The collection and the paths of each of its pipelines.
        ordered: Whether the order of its results is specified.
    """

    weights = STAGES
    relations = ("$eq", "$eq", RANGES)
    lets = (0, 1, 1, 2)
    """The numbers of variables that a join defines."""
    spellings = ()
    """The ways in which it respells the previous query, if it does."""

    def __init__(self, source, sizes, scalars, favorite):
        self.favorite = favorite
        self.source, self.sizes, self.scalars, self.paths = source, sizes, scalars, []
        self.name = source.expand(tuple(sizes))
        kind = source.expand(
            Weighted((20, "aggregate"), (3, "find"), (1, "count"), (1, "distinct"))
        )
        has_let = kind in ("aggregate", "find") and source.chance(0.15)
        built = Pipeline(self, self.name, ("x",) * has_let)
        self.command = {kind: self.name, **source.expand(getattr(self, f"_{kind}")(built))}
        self.ordered = built.ordered
        if has_let:
            self.command["let"] = source.expand({"x": {"$literal": (SMALL, STRINGS)}})
        if source.chance(0.05) and "$$undefined" not in str(built.stages):  # one mistake at most
            self.command["collation"] = source.expand((CASELESS, {"locale": "simple"}))

    def collection(self):
        return self.source.expand(Weighted((30, tuple(self.sizes)), (1, "absent")))

    def affords(self, collection, scans):
        """Return whether the reference can scan a collection so often in a few milliseconds."""
        return scans * (30 + self.sizes.get(collection, 0)) < 4000 + 50 * max(self.sizes.values())

    def _aggregate(self, built):
        built.grow()
        # Only the last stage may fail on a document, since plans read different ones before it.
        if self.source.chance(0.03):
            built.add({"$set": {"e": ({"$divide": [1, "$k"]}, "$$undefined")}})
        elif (
            self.source.chance(0.02) and built.keys == ["_id"] and "$group" not in str(built.stages)
        ):
            built.add({"$out": {"db": OTHER_DATABASE, "coll": "out"}})
            built.ordered = False
        return {"pipeline": built.stages, "cursor": Weighted((9, {}), (1, {"batchSize": 5}))}

    def _find(self, built):
        fields, built.ordered = {"filter": built.filter()}, self.source.chance(0.6)
        if built.ordered:
            fields |= {"sort": built.order(), "skip?": 2, "limit?": (1, 4)}
        return fields | {"projection?": {built.path(): 1, "_id": (0, 1)}}

    def _count(self, built):
        return {"query": (built.filter(), {}), "skip?": 1, "limit?": 4}

    def _distinct(self, built):
        return {"query": (built.filter(), {}), "key": built.path()}


class GuardedQuery(Query):
    """A read in which many conditions can fail, but never on a document that reaches them."""

    weights = STAGES | {Pipeline.guarded_match: 25}


class ArgumentQuery(Query):
    """A join whose stage takes each of its arguments from a constant or from another variable."""

    def __init__(self, source, name):
        self.name, self.paths, self.ordered = name, [], False
        let = {"x": {"$add": ["$k", 1]}, "y": {"$add": ["$t", 1]}, "p": ["$t", 0]}
        number = (2, "$$x", "$$y")
        value, below = ("$k", {"$multiply": ["$k", number]}), {"$lt": ["$k", number]}
        near = {"near": ([0, 0], "$$p"), "distanceField": "n", "query?": {"$expr": below}}
        ranked = {"n": number, "sortBy": {"_id": 1}, "output": value}
        extreme = {("$minN", "$maxN"): {"n": number, "input": value}}
        edges = {"startWith": value, "connectFromField": "t", "connectToField": "_id"}
        edges |= {"restrictSearchWithMatch?": {"$expr": below}}
        # MongoDB reuses the first document's result if only the `n` of a group has a variable.
        group = {"_id": value, "x": {"$max": "$$x"}}
        stage = (
            {"$geoNear": near | {"maxDistance": number}},
            {"$geoNear": near | {"minDistance": number}},
            {"$group": group | {"n": ({("$topN", "$bottomN"): ranked}, extreme)}},
            {"$bucket": {"groupBy": value, "boundaries": [0, 2, 6], "default": -1}},
            {"$setWindowFields": {"partitionBy": below, "output": {"n": {"$sum": value}}}},
            {"$graphLookup": {"from": name, **edges, "as": UNORDERED}},
            {"$redact": {"$cond": [below, "$$KEEP", "$$PRUNE"]}},
            {"$fill": {"output": {"n": {"value": value}}}},
            {"$unionWith": {"coll": name, "pipeline": [{"$match": {"$expr": below}}]}},
            {"$facet": {UNORDERED: [{"$sortByCount": value}]}},
        )
        join = {"$lookup": {"from": name, "let": let, "pipeline": [stage], "as": UNORDERED}}
        self.command = {"aggregate": name, "pipeline": source.expand([join]), "cursor": {}}


class RegionQuery(Query):
    """A search for the triangles that lie in a region or intersect it."""

    def __init__(self, source, name):
        self.name, self.paths, self.ordered = name, [], False
        region = {"$geometry": tuple(triangle(x, -1.25, size) for x in (-2, 3) for size in (2, 9))}
        match = {"$match": {"area": {("$geoWithin", "$geoIntersects"): region}}}
        self.command = {"aggregate": name, "pipeline": source.expand([match]), "cursor": {}}


def triangle(x, y, size):
    return {"type": "Polygon", "coordinates": [[[x, y], [x + size, y], [x, y + size], [x, y]]]}


class SkewedQuery(Query):
    """A read of a large collection or one of its views, usually by a join from a small one."""

    weights = STAGES | {Pipeline.count: 20, Pipeline.project: 20, Pipeline.page: 8}
    relations = ("$eq", RANGES, RANGES)
    lets = (2, 4)

    def __init__(self, source, sizes, scalars):
        self.source, self.sizes, self.scalars, self.paths = source, sizes, scalars, []
        small, *self._large = sizes
        self.name, self.ordered = small if source.chance(0.85) else self.collection(), False
        built = Pipeline(self, self.name, ())
        if self.name == small:
            built.lookup(filters=source.expand((0, 1, 1, 1)))
            ids = [f"${name}{tail}" for name in ("j", UNORDERED) for tail in ("", "._id")]
            built.add({"$project": {"n": 1, "e": [{"$sum": each} for each in ids]}})
        else:
            built.match()
            built.group()
        self.command = {"aggregate": self.name, "pipeline": built.stages, "cursor": {}}

    def collection(self):
        return self.source.random.choice(self._large)


class SelectiveQuery(Query):
    """A read of a few documents by `_id`, which no spelling should turn into a scan."""

    def __init__(self, source, sizes):
        self.name, self.paths, self.ordered = source.expand(tuple(sizes)), [], False
        few = {"_id": (SMALL, {"$in": [Repeat(SMALL, 1, 9)]}, {("$lt", "$lte"): SMALL})}
        filtered = [{"$match": (few, few, {"$or": [few, few]})}]
        page = [{"$sort": {"_id": (1, -1)}}, {"$limit": (1, 5)}]
        same = {"$match": {"$expr": {"$eq": ["$_id", "$$x"]}}}
        by = (
            {"localField": ("k", "r.x"), "foreignField": "_id"},
            {"let": {"x": "$k"}, "pipeline": [same]},
        )
        join = {"$lookup": {"from": tuple(sizes), "...": by, "as": UNORDERED}}
        stages = source.expand((filtered, filtered, page)) + source.expand(([], [join]))
        self.command = {"aggregate": self.name, "pipeline": stages, "cursor": {}}


class HeavyQuery(Query):
    """A read with a small result, whose intermediate documents may exceed 16 MiB."""

    def __init__(self, source, name, heavy):
        self.name, self.paths, self.ordered = name, [], False
        join = {"from": heavy, "localField": "t", "foreignField": ("_id", "t", "t"), "as": "j"}
        stages = [
            {"$match": {"_id": {"$lt": 12}}},  # well below the memory limit of a group
            {"$lookup": join},
            {"$group": {"_id": (None, None, "$t"), "e": {("$push", "$addToSet"): "$$ROOT"}}},
            Repeat({"$sort": {"_id": 1}}, 0, 1),
            {"$project": {UNORDERED: "$e._id"}},
        ]
        self.command = {"aggregate": name, "pipeline": source.expand(stages), "cursor": {}}


class ViewQuery(Query):
    """A read that includes a view with its own collation, in any of the ways to include one."""

    def __init__(self, source, name, view, collation):
        self.name, self.paths, self.ordered = name, [], False
        inner = [Repeat({"$match": {"s": {("$eq", RANGES): STRINGS}}}, 0, 1)]
        by = ({"pipeline": inner}, {"localField": "s", "foreignField": "s", "pipeline?": inner})
        edges = {"startWith": "$s", "connectFromField": "s", "connectToField": "s"}
        stages = [
            Weighted(
                (2, {"$lookup": {"from": view, "...": by, "as": UNORDERED}}),
                (2, {"$unionWith": {"coll": view, "pipeline?": inner}}),
                (1, {"$graphLookup": {"from": view, **edges, "as": UNORDERED}}),
            ),
            {"$project": {UNORDERED: f"${UNORDERED}._id"}},
        ]
        self.command = {"aggregate": name, "pipeline": source.expand(stages), "cursor": {}}
        if source.chance(0.2):
            self.command["collation"] = collation


class RangeQuery(Query):
    """A read of one shape, whose plan is cached, with a range and a pattern that vary."""

    def __init__(self, source, name, end):
        self.name, self.paths, self.ordered = name, [], False
        pattern = {"$regex": (".*a.*", "^(a|B)+$", "[ab]t?", r"\w*t"), "$options": "i"}
        conditions = {"_id": {"$lt": end}, "t": {"$ne": 9}, "s": pattern}
        self.command = {"distinct": name, "key": "_id", "query": source.expand(conditions)}
