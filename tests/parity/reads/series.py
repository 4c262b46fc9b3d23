"""Generated reads of a time series, and of an ordinary collection with the same documents.

The optimizations of series only leave rows out of a scan. On one member, a result must therefore be
identical without them, including the order of ties and of groups. Shards reply in any order, so
their reads sort by the unique field `n` last, and have their other results compared as sets.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from bson import MaxKey, Regex

from parity.generators.grammar import Repeat, Source, Weighted
from parity.reads import scripts
from parity.reads.migrations import MovingSender
from parity.reads.queries import CASELESS, RANGES
from parity.reads.scenarios import SIMPLE
from support.thresholds import THRESHOLDS

SWITCHES = ("seriesEnds", "seriesScan", "zoneMap")
ROUNDS, DOCUMENTS, QUERIES = 3, 80, 50
_NAMES = ("series", "ordinary")
_START = datetime(2024, 1, 1, tzinfo=UTC)
_WAY = (1, -1)
_META = ("m", "m.a", "m.a", "m.o.x", "m.tags")
_VALUES = (1, 2, "a", "B", None)
_NEARBY = {"p": {"$geoWithin": {"$centerSphere": [[1, 0], 0.03]}}}
_IN_ELEMENT = {"m.o": {"$elemMatch": {"x": {"$in": [1, 2, "a"]}}}}


def thresholds(rng):
    """Choose values with which a few documents use the optimizations."""
    own = [name for name in THRESHOLDS if ".series" in name or ".zone" in name]
    queries = {"psdb_query.stages.joins.full_read.QUERY_WORK": rng.choice((1, 64))}
    return {name: rng.choice(THRESHOLDS[name]) for name in own} | queries


def _time(seconds):
    return _START + timedelta(seconds=seconds)


class SeriesScenario:
    """The script of a seed, in `placed`. Each round writes, and then reads."""

    def __init__(self, seed):
        self._source = source = Source({}, f"series {seed}")
        self.sharded, self.placed = source.chance(0.3), []
        self._collation = source.expand((SIMPLE, SIMPLE, CASELESS))
        # Which shard's spelling of equal values represents a group is unspecified.
        value = _VALUES if self.sharded else (*_VALUES, 1.0, "A", "b")
        inner = ({"x": value}, [{"x": value}, {}])
        nested = {"a": value, "o?": inner, "tags?": [Repeat(value, 0, 2)]}
        arrays = not self.sharded and source.chance(0.15)
        meta = Weighted((5, nested), (2, value), (1, {}), (2 * arrays, [Repeat((1, nested), 0, 2)]))
        self._sources = (*source.expand([Repeat({"m": meta}, 2, 9)]), *[{}] * source.chance(0.5))
        self._lateness = source.expand((0, 0.03, 0.03, 1))
        self._create()
        for number in range(ROUNDS):
            self._write(number)
            for _ in range(QUERIES):
                self._add(**self._read(source.expand(("series", "series", *_NAMES))))

    def _add(self, database=scripts.DATABASE, **command):
        self.placed.append((database, command))

    def _create(self):
        source = self._source
        has_meta = self.sharded or source.chance(0.8)
        self._options = {"timeField": "t"} | ({"metaField": "m"} if has_meta else {})
        if self.sharded:
            self._add("admin", enableSharding=scripts.DATABASE, primaryShard="shard0")
        self._add(create="series", timeseries=self._options, collation=self._collation)
        self._add(create="ordinary", collation=self._collation)
        for name in _NAMES[0 if has_meta and source.chance(0.3) else 1 :]:
            key = source.expand({("m", "m.a"): _WAY, "t": -1, "v?": 1})
            keys = [key, *[{"t": -1}] * source.chance(0.2)]
            self._add(createIndexes=name, indexes=[{"key": k, "name": "".join(k)} for k in keys])
        if source.chance(0.5):
            self._add(createIndexes="series", indexes=[{"key": {"p": "2dsphere"}, "name": "p"}])
        if has_meta and source.chance(0.3):
            self._add(createIndexes="series", indexes=[{"key": {"m.o.x": -1}, "name": "x"}])

    def _shard(self, name):
        """Move a part of a collection, which leaves orphans."""
        ns = f"{scripts.DATABASE}.{name}"
        field, low = ("m.a", 2) if name == "series" else ("n", 30)
        index = {"key": {field: 1}, "name": "shard key", "collation": SIMPLE}
        self._add(createIndexes=name, indexes=[index])
        self._add("admin", shardCollection=ns, key={field: 1}, collation=SIMPLE)
        self._add("admin", moveRange=ns, min={field: low}, max={field: MaxKey()}, toShard="shard1")

    def _write(self, number):
        source, documents = self._source, []
        for n in range(number * DOCUMENTS, (number + 1) * DOCUMENTS):
            time = self._any_time(source) if source.chance(self._lateness) else _time(n // 4)
            fields = source.expand({"...": self._sources, "v": (0, 1, 2, 3)})
            documents.append({"_id": n, "n": n, "t": time, "p": [-n % 23, 0], **fields})
        self._add(insert="ordinary", documents=documents)
        self._add(insert="series", documents=[each | {"_id": each["n"] % 7} for each in documents])
        for name in _NAMES:
            if self.sharded and not number:
                self._shard(name)
            if source.chance(0.5):
                chosen = source.expand({"t": {RANGES: self._any_time(source)}, "m.a?": _VALUES})
                self._add(delete=name, deletes=[{"q": chosen, "limit": 0}])
            if "metaField" in self._options and not self.sharded:
                update = {"q": {"m.a": (1, "a")}, "u": {"$set": {"m": {"a": 2}}}, "multi": True}
                self._add(update=name, updates=source.expand([update]))

    @staticmethod
    def _any_time(source):
        return _time(source.random.randrange(-2, ROUNDS * DOCUMENTS // 4))

    def _filter(self):
        time, values = self._any_time, [Repeat((*_VALUES, Regex("^A")), 1, 3)]
        operators = (
            {("$eq", "$ne", RANGES): _VALUES}, {("$in", "$nin"): values}, {"$regex": "^a"},
            {"$exists": (True, False)}, {"$type": ("double", "null")}, {"$size": 1},
            {"$elemMatch": {"$gte": 1}}, {"$not": {"$gt": 1}},
        )  # fmt: skip
        on_meta = {_META: (_VALUES, operators, operators)}
        on_time = {"t": ({RANGES: time}, {"$gte": time, "$lt": time}, {"$in": [time, time]})}
        compared = {("$eq", "$ne", RANGES): (["$t", time], [("$m", "$m.a"), _VALUES])}
        rare = (
            {("$or", "$nor"): [Repeat((on_meta, on_time), 2, 2)]},
            {"$expr": compared},
            {"t": {("$ne", RANGES): (time, 1, None)}},
        )
        condition = (on_meta, on_meta, on_time, on_time, {("v", "_id"): {RANGES: 2}}, rare)
        # Whole values of the metadata get index scans, which a sort on the time merges.
        whole = tuple(each.get("m") for each in self._sources)
        listed = {"m": {"$in": [Repeat(whole, 1, 4)]}, "t?": {RANGES: time}}
        indexed = (listed, listed, {"$or": [listed, listed]})
        return Weighted((1, {}), (2, indexed), (4, {"...": Repeat(condition, 1, 2)}))

    def _join(self, by_time):
        """Return the grammar of a pipeline that joins the series to a few documents."""
        recent = {RANGES: ["$t", "$$t"]}
        same = {"$eq": [("$m.a", "$m.o.x"), "$$a"]}
        correlated = {"$expr": (recent, same, {"$and": [same, recent]})}
        ordered = [{"$sort": by_time}, {"$limit": (1, 3)}]
        rest = self._source.random.choice([ordered, ordered if self.sharded else []])
        bounded = {"t": {RANGES: self._any_time}}
        constant = (bounded, bounded | _NEARBY, bounded | _IN_ELEMENT, self._filter())
        matches = Repeat({"$match": (correlated, constant)}, 0, 2)
        lookup = {
            "from": "series",
            "...": ({}, {"localField": _META, "foreignField": _META}),
            "let": {"a": "$m.a", "t": "$t"},
            "pipeline": [matches, *rest, {"$project": {"n": 1}}],
            "as": "found",
        }
        return [{"$sort": {"n": _WAY}}, {"$limit": (1, 4)}, {"$lookup": lookup}]

    def _read(self, name):
        last = {"n": _WAY} if self.sharded else {"v?": _WAY}
        by_time, size = {"t": _WAY, **last}, (1, 1, 2, 7)
        if self._source.chance(0.15):  # a join cannot override the collation of a time series
            stages = self._source.expand(self._join(by_time))
            return {"aggregate": "ordinary", "pipeline": stages, "cursor": {}}
        sort = (by_time, {("m", "m.a"): _WAY, **by_time})
        key = ("$m", "$m.a", "$m.a", "$m.tags", None, {"a": ("$m", "$m.a"), "x": "$m.o.x"})
        end = ({("$first", "$last"): "$n"}, {("$firstN", "$lastN"): {"input": "$n", "n": size}})
        top = {("$topN", "$bottomN"): {"sortBy": sort, "output": "$n", "n": size}}
        extreme = {("$max", "$min"): "$t"}
        unsorted = (
            top,
            {"$sum": "$v"},
            {("$max", "$min"): ("$t", "$v")},
            *[end] * (not self.sharded),
        )
        stages = (
            [{"$sort": sort}, {"$group": {"_id": key, "x": end, "y?": end}}],
            [{"$sort": sort}, {"$group": {"_id": key, "x": {"$first": "$$ROOT"}}}],
            [{"$group": ({"_id": key}, {"_id": key, "x": unsorted})}],
            [{"$group": {"_id": key, "x": extreme, "y?": extreme}}],
            [Repeat({"$unset": "m"}, 0, 1), {"$sort": sort}, {"$skip": (0, 2)}, {"$limit": size}],
            [({"$count": "n"}, {"$sort": sort}, {"$project": {"n": 1}})],
            *[[{"$limit": size}]] * (not self.sharded),
        )
        match = self._filter()
        pipeline = [{"$match": match}, *self._source.random.choice(stages)]
        command = Weighted(
            (8, {"aggregate": name, "pipeline": pipeline, "cursor": {}}),
            (2, {"find": name, "filter": match, "sort": sort, "limit": size, "skip?": 1}),
            (2, {"find": name, "filter": match, "batchSize?": 3}),
            (1, {"count": name, "query": match, "limit?": 5}),
            (1, {"distinct": name, "key": _META, "query": match}),
        )
        collation = Weighted((9, {}), (1, {"collation": (SIMPLE, CASELESS)}))
        return self._source.expand(command) | self._source.expand(collation)


def compare(scenario, deployment, uses, released=None):
    """Return the number of reads and the differences. `released` has a release's answers."""
    send, count, differences = MovingSender(deployment, [], uses), 0, []

    def answer_of(step, disabled):
        scripts.disable(deployment, disabled)
        return next(scripts.run(send, [step]), None)

    def text(answer):
        return repr(sorted(map(repr, answer)) if scenario.sharded else answer)

    for step in scenario.placed:
        before = scripts.work_and_uses(deployment)
        if (answer := answer_of(step, [])) is None:
            continue
        assert type(answer) is list, (step, answer)
        work = scripts.work_and_uses(deployment) - before
        used = [name for name in SWITCHES if work["uses", name]]
        uses.update(used)
        others = {} if released is None else {"the release": released[count]}
        for disabled in (used, list(SWITCHES)) if used else ():
            others[f"without {disabled}"] = answer_of(step, disabled)
        differences += [
            f"read {count} of series: {step[1]}\n  {name}: {other!r:.400}\n  PSDB: {answer!r:.400}"
            for name, other in others.items()
            if text(other) != text(answer)
        ]
        # A restart empties the plan cache, which can change the order that a release returns.
        if (count := count + 1) == QUERIES + 1 and released is None:
            send.restart()
    return count, differences
