"""Generated joins whose field has several indexes, and whose matches show which one was used.

The reference has the same indexes, but answers each join by queries alone. A full read must return
the matches in the same order. That order is defined only if the queries agree on an index, which
`$indexStats` shows, and if each of them reads one shard.
"""

from __future__ import annotations

from collections import Counter

from parity.generators.grammar import Repeat, Source, Weighted
from parity.reads.queries import CASELESS, RANGES
from parity.reads.scripts import DATABASE

WITHOUT = ["fullRead"]
ROUNDS, QUERIES = 5, 12
FOREIGN, LOCAL, KEYS = 600, 80, 20
_WAY = (1, -1)
_LATER = ("at", "at", "s", "kind", "tags")
_STATISTICS = {"aggregate": "f", "pipeline": [{"$indexStats": {}}], "cursor": {}}


class JoinOrderScenario:
    """The script of a seed, in `placed`. The statistics of the indexes surround each join."""

    def __init__(self, seed):
        self._source = source = Source({}, f"join orders {seed}")
        self.sharded, self.placed, self.joins = source.chance(0.4), [], []
        if self.sharded:  # the router joins, and one shard has all the matches
            self._add("admin", enableSharding=DATABASE, primaryShard="shard0")
            self._add("admin", shardCollection=f"{DATABASE}.c", key={"_id": "hashed"})
            if source.chance(0.5):
                self._add("admin", shardCollection=f"{DATABASE}.f", key={"_id": 1})
        fields = {"k": tuple(range(KEYS)), "at": tuple(range(40)), "s": tuple("aAbBc")}
        fields |= {"kind": (0, 1, 1), "rank": (0, 1, 2), "tags": [Repeat(tuple(range(6)), 1, 2)]}
        foreign = [{"_id": n} | source.expand(fields) for n in range(FOREIGN)]
        self._add(insert="f", documents=source.random.sample(foreign, FOREIGN))
        self._add(insert="c", documents=[{"_id": n, "k": n % KEYS} for n in range(LOCAL)])
        for number in range(ROUNDS):
            self._add_round(number)

    def _add(self, database=DATABASE, **command):
        self.placed.append((database, command))

    def _add_round(self, number):
        keys = {repr(key): key for key in self._source.expand([Repeat(self._key(), 2, 4)])}
        options = Weighted(
            (4, {}),
            (2, {"partialFilterExpression": {"kind": (0, 1)}}),
            (1, {"sparse": True}),
            (1, {"collation": CASELESS}),
            (0.3, {"hidden": True}),
        )
        specs = [
            {"key": key, "name": f"i{at}", **({} if "$**" in key else self._source.expand(options))}
            for at, key in enumerate(keys.values())
        ]
        self._add(createIndexes="f", indexes=specs)
        for at in range(QUERIES):
            name, view = "f", self._source.expand([Repeat(self._view_stage(), 0, 2)])
            if view:
                self._add(create=(name := f"v{number}_{at}"), viewOn="f", pipeline=view)
            command = {"aggregate": "c", "pipeline": self._join(name), "cursor": {}}
            self._add(planCacheClear="f")  # earlier joins have made other queries in the reference
            self.placed += [(DATABASE, each) for each in (_STATISTICS, command, _STATISTICS)]
            self.joins.append(f"{command['pipeline'][0]}\n  on {view} with {specs}")
        self._add(dropIndexes="f", index=[spec["name"] for spec in specs])

    @staticmethod
    def _key():
        later = Repeat({_LATER: _WAY}, 1, 2)
        return Weighted(
            (3, {"k": _WAY}),
            (6, {"k": _WAY, "...": later}),
            (2, {"kind": 1, ("k", "rank"): _WAY, "at?": _WAY}),
            (0.5, ({"k": "hashed", "at?": _WAY}, {"$**": 1})),
        )

    @staticmethod
    def _filter():
        return {"$match": ({"kind": 1}, {"kind": 1, "rank": {"$lt": 2}}, {"s": {"$ne": "c"}})}

    def _view_stage(self):
        return Weighted(
            (3, self._filter()),
            (3, {"$unset": _LATER}),
            (1, {"$set": {("at", "s", "other"): ("$rank", {"$toString": "$at"})}}),
            (1, {"$project": {"k": 1, "kind": 1, "rank": 1, "time": "$at"}}),
            (1, {"$unwind": "$tags"}),
        )

    def _join(self, name):
        same, other = {"$eq": ["$k", "$$k"]}, {"$ne": ["$_id", "$$id"]}
        leading = Repeat(self._filter(), 0, 1)
        by_fields = {"localField": "k", "foreignField": "k"}
        correlated = (same, {"$and": [same, other]}, {RANGES: ["$k", "$$k"]})
        rest = Repeat({"$limit": (1, 5)}, 0, 1)
        by = (
            by_fields,
            by_fields | {"pipeline": [leading, {"$match": {"$expr": other}}, rest]},
            {"pipeline": [leading, {"$match": {"$expr": correlated}}, rest]},
            {"pipeline": [leading, {"$match": {"$expr": correlated}}, rest]},
        )
        lookup = self._source.expand({"from": name, "...": by, "as": "j"})
        if "pipeline" in lookup:
            lookup["let"] = {"k": "$k", "id": "$_id"}
        return [{"$lookup": lookup}, {"$project": {"j": "$j._id"}}]


def differences(scenario, actual, reference):
    """Compare two results of `scripts.measure`, of which the reference ran `WITHOUT` switches."""
    found = []
    for at, join in enumerate(scenario.joins):
        before, expected, after = (answer for answer, _ in reference[3 * at : 3 * at + 3])
        answer, _ = actual[3 * at + 1]
        assert type(expected) is list, (join, expected)
        if type(answer) is not list:
            found.append(f"join {at}: {join}\n  PSDB: {answer}")
            continue
        theirs, ours = ({each["_id"]: each["j"] for each in rows} for rows in (expected, answer))
        if len(_accesses(after) - _accesses(before)) > 1:
            shown = len if "$limit" in join else sorted
            theirs, ours = ({n: shown(ids) for n, ids in rows.items()} for rows in (theirs, ours))
        if wrong := [n for n in theirs if theirs[n] != ours.get(n)]:
            found.append(
                f"join {at}, for {len(wrong)} documents: {join}\n"
                f"  its queries: {theirs[wrong[0]]!r:.200}\n  PSDB: {ours.get(wrong[0])!r:.200}"
            )
    return found


def _accesses(statistics):
    return sum((Counter({each["name"]: each["accesses"]["ops"]}) for each in statistics), Counter())
