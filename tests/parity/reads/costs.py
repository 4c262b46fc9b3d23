"""Generated reads of collections that are large enough to show what a read costs.

The number of documents examined does not show that: a scan of columns examines many cheaply, and an
expression can be costly on a few. These reads are compared by the function calls that they cause,
which follow the CPU time but do not depend on the machine's load.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from parity.generators.grammar import Repeat, Source, Weighted
from parity.reads.queries import RANGES
from parity.reads.scripts import DATABASE

DOCUMENTS, LOCAL, QUERIES = 6000, 100, 45
FACTOR, SLACK = 2, 5000
"""A read may cause this multiple of the calls of a release, plus about a millisecond's."""
_VALUES = {"two": 2, "ten": 10, "hundred": 100, "many": 3000}
"""The numeric fields, with the number of their values."""
_FIELDS = tuple(_VALUES)
_WAY = (1, 1, -1)
_START = datetime(2024, 1, 1, tzinfo=UTC)


class CostScenario:
    """The script of a seed, in `placed`, on one member."""

    sharded = False

    def __init__(self, seed):
        self._source = source = Source({}, f"costs {seed}")
        self.placed, self.reads = [], []
        self._hosts = source.expand((3, 10, 30, 200))
        self._add(create="series", timeseries={"timeField": "t", "metaField": "m"})
        for name, count in (("c", LOCAL), ("f", DOCUMENTS), ("series", DOCUMENTS)):
            self._add(insert=name, documents=list(map(self._document, range(count))))
        for number in range(QUERIES):
            if number % 5 == 0:
                indexes = self._replace_indexes()
            name = source.expand(("f", "f", "f", "series"))
            view = source.expand(([], [Repeat(self._stage(name), 1, 2)]))
            stored, is_join = name, source.chance(0.4)
            stages = source.expand(self._selection(name, view))
            if view:
                self._add(create=(name := f"v{number}"), viewOn=stored, pipeline=view)
            if is_join and stored == "f":
                name, stages = "c", source.expand(self._join(name, stages[:1]))
            else:
                stages += source.expand(self._ending())
            self._add(aggregate=name, pipeline=stages, cursor={})
            self.reads.append(f"{stages}\n  on {stored} {view} with {indexes}")

    def _add(self, **command):
        self.placed.append((DATABASE, command))

    def _document(self, number):
        draw = self._source.random.randrange
        return {name: draw(count) for name, count in _VALUES.items()} | {
            "_id": number,
            "t": _START + timedelta(seconds=number),
            "m": {"host": number % self._hosts},
            "tags": [f"t{draw(30)}" for _ in range(5)],
            "text": f"word-{draw(1000)}-{draw(1000)}",
        }

    def _replace_indexes(self):
        key = {_FIELDS: _WAY, "...": Repeat({_FIELDS: _WAY}, 0, 1)}
        keys = [*{repr(each): each for each in self._source.expand([Repeat(key, 2, 5)])}.values()]
        self._add(dropIndexes="f", index="*")
        self._add(createIndexes="f", indexes=[{"key": k, "name": repr(k)} for k in keys])
        return keys

    @staticmethod
    def _expression():
        """Return a condition that can fail, and that no index serves."""
        words = {"$split": ["$text", "-"]}
        array = ("$tags", words, {("$setIntersection", "$setUnion"): ["$tags", ["t1", "t2"]]})
        number = ({"$size": array}, {"$strLenCP": "$text"}, {("$add", "$mod"): ["$many", 7]})
        return ({RANGES: [number, (1, 3)]}, {"$regexMatch": {"input": "$text", "regex": "1.*2"}})

    def _condition(self, name):
        constant = {_FIELDS: Weighted((4, 1), (1, {"$lt": 2}), (1, {"$in": [0, 1]}))}
        recent = {"t": {"$gte": _START + timedelta(seconds=DOCUMENTS * 0.9)}}
        of_series = ({"m.host": 1}, {"m.host": 1}, {"m.host": {"$in": [0, 1]}}, recent)
        return Weighted(
            (4, constant), (1, {"$expr": self._expression()}), (8 * (name != "f"), of_series)
        )

    def _stage(self, name):
        test = {("$eq", "$eq", "$lt"): [tuple(f"${each}" for each in _FIELDS), 1]}
        computed = (test, {"$cond": [test, True, False]}, self._expression())
        return Weighted(
            (3, {"$set": {"flag": computed}}),
            (2, {"$match": self._condition(name)}),
            (1, {"$unset": ("ten", "hundred")}),
        )

    def _selection(self, name, view):
        if "flag" in repr(view):
            more = (self._condition(name), {"$expr": self._expression()})
            return [{"$match": {"flag": True, "...": more}}]
        return [{"$match": {"...": Repeat(self._condition(name), 1, 2)}}]

    @staticmethod
    def _ending():
        summary = {"_id": (None, "$ten"), "n": {("$max", "$sum"): "$many"}}
        return (
            [{"$group": summary}, {"$sort": {"_id": 1}}],
            [{"$sort": {"many": _WAY, "_id": 1}}, {"$limit": 5}],
            [{"$count": "n"}],
        )

    def _join(self, name, filters):
        field = self._source.expand(("ten", "hundred", "many", "many"))
        compared = {"$match": {"$expr": {("$eq", RANGES): [f"${field}", "$$x"]}}}
        top = self._source.expand(([], [], [{"$sort": {"t": _WAY}}, {"$limit": 3}]))
        by = (
            {"localField": field, "foreignField": field, "pipeline": [*filters, *top]},
            {"let": {"x": f"${field}"}, "pipeline": [*filters, compared, *top]},
            {"let": {"x": f"${field}"}, "pipeline": [*filters, compared, *top]},
        )
        lookup = {"from": name, "...": by, "as": "j"}
        return [{"$lookup": lookup}, {"$project": {"n": {"$size": "$j"}}}]


def differences(scenario, actual, released):
    """Compare two results of `scripts.count_calls`."""
    return [
        f"read {at}: {read}\n  the release: {before} calls, {old!r:.200}\n"
        f"  PSDB: {calls} calls, {new!r:.200}"
        for at, (read, (new, calls), (old, before)) in enumerate(
            zip(scenario.reads, actual, released, strict=True)
        )
        if new != old or calls > FACTOR * before + SLACK
    ]
