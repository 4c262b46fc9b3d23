"""A seed's collections, their placement on a cluster, and its queries with fitting indexes."""

from __future__ import annotations

from bson import Int64, MaxKey

from parity.generators.grammar import Source, Weighted
from parity.reads.queries import (
    CASELESS,
    OTHER_DATABASE,
    SCALAR_PATHS,
    SMALL,
    STAGES,
    STRINGS,
    TYPED_VALUES,
    VALUES,
    ArgumentQuery,
    GuardedQuery,
    HeavyQuery,
    Pipeline,
    Query,
    RangeQuery,
    RegionQuery,
    SelectiveQuery,
    SkewedQuery,
    ViewQuery,
    triangle,
)
from parity.reads.scripts import DATABASE
from parity.reads.spellings import Speller
from psdb_base.mongodb_versions import LATEST, parse
from psdb_server.declarations.table import DECLARATIONS

SIMPLE = {"locale": "simple"}
ROUNDS, QUERIES = 6, 25
"""A round replaces the indexes and runs its queries."""
_OF_VIEW_SOURCES = {"locale": "en", "strength": 2}
LEADING = (Pipeline.match, Pipeline.group, Pipeline.group_ends)
"""The first stages whose plans depend most on the indexes."""
LARGE = 1100
"""Beyond a shard's first batch, and the sizes from which plans use columns."""
LARGE_EVERY = 13
"""Only a large collection shows what a read costs, so no run of seeds may lack one by chance."""
HEAVY_BYTES = 1_200_000
SKEWED = 2400
"""Beyond the size from which an index scan can count as broad."""


class Scenario:
    """The scripts of a seed; see `scripts.run`.

    Attributes:
        plain: The script for a reference, which has no shards and no secondary indexes.
        placed: The script with the same queries for the subject, each also in another spelling.
        descriptions: The placement and the indexes at each query.
        restart_at: The number of reads after which the subject's members restart, or None.
        moves: The `moveRange` commands to repeat in turn while the subject reads.
    """

    def __init__(self, seed, version=LATEST):
        self._can_move = parse(version) >= DECLARATIONS["moveCollection"].since
        self._source = source = Source({}, f"reads {seed}")
        self._variation = Source({}, f"variations {seed}")
        self.sharded, self.is_large = source.chance(0.7), source.chance(0.08)
        self.is_large |= (seed + 1) % LARGE_EVERY == 0
        self.plain, self.placed, self.queries, self.descriptions = [], [], [], []
        self._sizes = source.expand({"c": (6, 12, 24), "f": LARGE if self.is_large else (4, 8, 16)})
        self._stored, self._collations, self._placements = {}, {}, {}
        self.moves, self._on_both_shards = [], set()
        if self.sharded:
            self._admin(enableSharding=DATABASE, primaryShard="shard0")
            self._admin(enableSharding=OTHER_DATABASE, primaryShard="shard1")
        self._fill()

    def _fill(self):
        source = self._source
        has_views, collation = source.chance(0.3), source.expand((SIMPLE, SIMPLE, CASELESS))
        for name in self._sizes:
            # A view can only be joined under its own collation.
            own = collation if has_views else source.expand((collation, (SIMPLE, CASELESS)))
            self._create(name, own, is_view=has_views and source.chance(0.6))
        for _ in range(1 if self.is_large else ROUNDS):
            self._add_round()
        variation = self._variation
        for _ in range(30 if self.is_large else 3):
            self._add_query(SelectiveQuery(variation, self._sizes), {})
        # Intermediate documents meet a size limit only when they pass between servers.
        is_sent = self._stored["c"] in self._on_both_shards and self._sizes["c"] >= 12
        if variation.chance(0.7 if is_sent else 0.05):
            self._add_heavy_round()
        self.restart_at = variation.random.randrange(QUERIES) if variation.chance(0.3) else None
        self._add_view_round()
        self._add_range_round()
        for _ in range(40 * self.is_large):
            self._add_query(SelectiveQuery(variation, {"f": LARGE}), {}, is_single=True)
        for _ in range(15):
            query = GuardedQuery(variation, self._sizes, SCALAR_PATHS, Pipeline.guarded_match)
            self._add_query(query, {})
        self._add_argument_round()

    def is_caseless(self, query):
        return query.command.get("collation", self._collations[query.name]) == CASELESS

    def _both(self, **command):
        self.plain.append((DATABASE, command))
        self.placed.append((DATABASE, command))

    def _admin(self, **command):
        self.placed.append(("admin", command))

    def _create(self, name, collation, *, is_view):
        source, stored = self._source, f"{name}_data" if is_view else name
        self._stored[name], self._collations[name] = stored, collation
        documents = [
            {"_id": number}
            | source.expand({f: v for f, v in VALUES.items() if f == "k" or source.chance(0.93)})
            | self._variation.expand(TYPED_VALUES)
            for number in source.random.sample(range(self._sizes[name]), self._sizes[name])
        ]
        # A view never inherits its source's collation, so the two differ.
        self._both(
            create=stored,
            collation=_OF_VIEW_SOURCES if is_view and collation == SIMPLE else collation,
        )
        self._both(insert=stored, documents=documents)
        if is_view:
            stages = source.expand(([], [{"$match": {"k": {"$ne": 1}}}], [{"$unset": "o"}]))
            stages += self._variation.expand(([], [{"$sort": {("t", "s"): (1, -1)}}]))
            self._both(create=name, viewOn=stored, pipeline=stages, collation=collation)
        same = self._variation.expand(([], [{"$unset": "absent"}], [{"$sort": {"t": 1}}]))
        self._both(create=f"{name}_view", viewOn=name, pipeline=same, collation=collation)
        self._placements[stored] = self.sharded and self._place(stored), collation["locale"]

    def _place(self, name, *, may_move=True):
        """Move all or half of a loaded collection to the second shard, or leave it."""
        ns, source = f"{DATABASE}.{name}", self._source
        kind = source.expand(Weighted((3, "primary"), (1, "moved"), (3, 1), (3, "hashed")))
        if kind == "moved" and not self._can_move:
            kind = "primary"
        if kind == "moved":
            self._admin(moveCollection=ns, toShard="shard1")
        if kind in ("primary", "moved"):
            return kind
        self._on_both_shards.add(name)
        field, has_orphans = source.expand(("k", "_id")), source.chance(0.5)
        key = {field: kind} if field == "k" or kind == "hashed" else {"k": 1, "_id": 1}
        index = {"key": key, "name": "shard key", "collation": SIMPLE}
        if "hashed" not in key.values():  # an earlier index with the same prefix, and no entries
            empty = {"key": {**key, "absent": "2dsphere"}, "name": "empty", "collation": SIMPLE}
            self.placed.append((DATABASE, {"createIndexes": name, "indexes": [empty]}))
        self.placed.append((DATABASE, {"createIndexes": name, "indexes": [index]}))
        self._admin(shardCollection=ns, key=key, collation=SIMPLE)
        low, high = (dict.fromkeys(key, bound) for bound in (Int64(3), MaxKey()))
        self._admin(
            moveRange=ns, min=low, max=high, toShard="shard1", waitForDelete=not has_orphans
        )
        if "hashed" not in key.values():
            self.placed.append((DATABASE, {"dropIndexes": name, "index": "empty"}))
        if is_moving := may_move and source.chance(0.4):
            move = {"moveRange": ns, "min": low, "max": high}
            self.moves += [move | {"toShard": shard} for shard in ("shard0", "shard1")]
        return key, "orphans" * has_orphans, "moving" * is_moving

    def _add_round(self):
        source = self._source
        scalars = tuple(source.random.sample(SCALAR_PATHS, source.expand((2, 3, 5))))
        scalars += ("d",) * self._variation.chance(0.2)
        favorite = source.random.choice([*STAGES, *LEADING * 5])
        queries = [Query(source, self._sizes, scalars, favorite) for _ in range(QUERIES)]
        indexes = {stored: self._indexes(name, queries) for name, stored in self._stored.items()}
        indexes = {stored: specs for stored, specs in indexes.items() if specs}
        for name, specs in indexes.items():
            self.placed.append((DATABASE, {"createIndexes": name, "indexes": specs}))
        for query in queries:
            self._add_query(query, indexes)
        for name, specs in indexes.items():
            names = [spec["name"] for spec in specs]
            self.placed.append((DATABASE, {"dropIndexes": name, "index": names}))

    def _add_query(self, query, indexes, *, is_single=False):
        collation = CASELESS if self.is_caseless(query) else SIMPLE
        views = {
            name: f"{name}_view" for name in self._sizes if self._collations[name] == collation
        }
        self.plain.append((DATABASE, query.command))
        respelled = Speller(self._variation, query, views).respelled(is_single=is_single)
        for each in filter(None, (query, respelled)):
            self.placed.append((DATABASE, each.command))
            self.queries.append(each)
            self.descriptions.append(f"{self._placements} {indexes}")

    def with_spellings(self, answers):
        """Return the expected answer to each of `queries`, given the answers to `plain`."""
        found = []
        for query in self.queries:
            found.append(found[-1] if query.spellings else next(answers))
        return found

    def _add_heavy_round(self):
        documents = [{"_id": n, "k": n, "t": 1, "text": str(n) * HEAVY_BYTES} for n in range(3)]
        self._both(create="heavy", collation=self._collations["c"])
        self._both(insert="heavy", documents=documents)
        self._both(createIndexes="heavy", indexes=[{"key": {"t": 1}, "name": "t"}])
        for _ in range(3):
            self._add_query(HeavyQuery(self._variation, "c", "heavy"), {})

    def _add_view_round(self):
        """Read views that compare strings, under each collation, whichever their source has."""
        variation = self._variation
        for collation in (SIMPLE, CASELESS):
            outer = collation["locale"]  # its reads have the collation without stating it
            self._collations[outer] = collation
            self._both(create=outer, collation=collation)
            self._both(insert=outer, documents=[{"_id": n, "s": s} for n, s in enumerate("aAB")])
            for name in self._stored.values():
                view = f"{name}_{outer}"
                stages = variation.expand([{"$match": {"s": {("$eq", "$ne", "$gte"): STRINGS}}}])
                self._both(create=view, viewOn=name, pipeline=stages, collation=collation)
                self._add_query(ViewQuery(variation, outer, view, collation), {})

    def _add_argument_round(self):
        shapes = [{"_id": n, "k": VALUES["k"], "t": VALUES["t"], "at": [n, 0.5]} for n in range(8)]
        shapes = [shape | {"area": triangle(*shape["at"], 0.9)} for shape in shapes]
        self._collations["places"] = SIMPLE
        self._both(insert="places", documents=self._variation.expand(shapes))
        self._both(createIndexes="places", indexes=[{"key": {"at": "2d"}, "name": "at"}])
        self._both(createIndexes="places", indexes=[{"key": {"area": "2dsphere"}, "name": "area"}])
        self._placements["places"] = self.sharded and self._place("places", may_move=False)
        for _ in range(6):
            self._add_query(ArgumentQuery(self._variation, "places"), {})
        self._add_query(RegionQuery(self._variation, "places"), {})

    def _add_range_round(self):
        """Widen a range until its cached plan exceeds its allowance, and must compete again."""
        name = max(self._sizes, key=self._sizes.get)
        stored, specs = self._stored[name], [{"key": {"t": 1}, "name": "t"}]
        self.placed.append((DATABASE, {"createIndexes": stored, "indexes": specs}))
        for end in (1, self._sizes[name] // 2):
            self._add_query(RangeQuery(self._variation, name, end), {stored: specs})

    def _indexes(self, name, queries):
        source, found = self._source, {}
        used = [paths for query in queries for of, paths in query.paths if of == name and paths]
        for paths in source.random.sample(used, min(len(used), source.expand((1, 4, 9)))):
            first, *rest = dict.fromkeys(paths)
            rest = [path for path in rest if path in SCALAR_PATHS]  # no parallel arrays
            ordinary = dict.fromkeys([first, *rest[: source.expand((0, 1, 2, 2))]], (1, 1, -1))
            hashed = (first in SCALAR_PATHS, {first: "hashed"})
            key = source.expand(Weighted((10, ordinary), hashed, (0.5, {"$**": 1})))
            if key.keys() <= {"_id", "k"} and ("k" not in key or key["k"] != -1):
                continue  # it could repeat the index on `_id` or on the shard key
            partial = {"partialFilterExpression": {"t": {"$gte": 1}}}
            options = Weighted((10, {}), (1, partial), ("$**" not in key, {"sparse": True}))
            spec = {"key": key, "...": options, "collation": (CASELESS, SIMPLE)}
            found[repr(key)] = source.expand(spec)
        if self._variation.chance(0.4):
            found["special"] = self._special_index()
        return [spec | {"name": f"i{number}"} for number, spec in enumerate(found.values())]

    def _special_index(self):
        """Return an index that omits documents or fields, or that has a rare option."""
        path = self._variation.expand(("t", "s", "n"))
        kinds = (
            {"key": {path: 1, "loc": "2dsphere"}},
            {"key": {"loc": "2d", path: 1}},
            {"key": {path: 1, "d": "text"}},
            {"key": {path: 1, "o.$**": 1}},
            {"key": {"$**": -1}, "wildcardProjection": {path: (0, 1)}},
            {"key": {path: 1, "d": "hashed"}, "hidden?": True},
            {"key": {"loc": 1}, "expireAfterSeconds": 1},
            {"key": {path: 1, "loc": 1, "_id": 1}, "unique": not self.sharded},
        )
        return self._variation.expand(kinds) | {"collation": SIMPLE}


class SkewedScenario(Scenario):
    """Reads on which an optimization can lose: every path has an index, but few values are typical.

    The views keep anything from a few documents or groups to the whole collection.
    """

    def _fill(self):
        source, scalars = self._source, ("_id", "k", "t", "n", "n")
        self.is_large, self.restart_at, self._sizes = True, None, {}
        sizes = {"c": 40, "f": SKEWED}
        for name, size in sizes.items():
            # A join computes each result once, so only distinct local values repeat its work.
            documents = [self._document(n) | ({"n": n} if name == "c" else {}) for n in range(size)]
            self._both(insert=name, documents=documents)
            self._placements[name] = self.sharded and self._place(name, may_move=False)
        keys = {"k": {"k": -1, "o.x": 1}, "t": {"t": -1, "o.x": -1}, "n": {"n": -1}}
        specs = [{"key": key, "name": name} for name, key in keys.items()]
        self.placed.append((DATABASE, {"createIndexes": "f", "indexes": specs}))
        rare = {"$match": ({"s": {("$eq", "$ne"): "b"}}, {"o.x": SMALL})}
        totals = {"$group": {"_id": ("$k", "$t", "$n"), "t": {"$sum": 1}, "n": {"$max": "$n"}}}
        hiding = {"$unset": "o"}  # a join must still return the order of the indexes
        views = ([rare, hiding], [totals], [(rare, hiding, {"$sort": {"t": 1}})])
        for number, view in enumerate(views):
            name, stages = f"v{number}", source.expand(view)
            self._both(create=name, viewOn="f", pipeline=stages)
            sizes[name], self._placements[name] = SKEWED, stages
        self._collations = dict.fromkeys(sizes, SIMPLE)
        for _ in range(30):
            query = SkewedQuery(source, sizes, scalars)
            self._both(**query.command)
            self.queries.append(query)
            self.descriptions.append(str(self._placements))

    def _document(self, number):
        def skewed(end):
            return int(end ** self._source.random.random() ** 2) - 1

        fields = {"k": skewed(7), "t": skewed(20), "n": skewed(SKEWED), "o": {"x": skewed(200)}}
        return {"_id": number, **fields, "s": "b" if self._source.chance(0.01) else "a"}
