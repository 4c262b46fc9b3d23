"""Checks that pipelines over irregular data still succeed where MongoDB and a release do.

    PYTHONPATH=tests python -m parity.reads.failures --release CHECKOUT [--release CHECKOUT ...]

The stages and conditions fail on some documents: a divisor is zero, an array is missing, or a
numeric field holds text. Whether such a pipeline succeeds depends on the order of evaluation, so
an unoptimized run is no reference. Without MongoDB, a pipeline must succeed if all releases agree
on its answer. With `--subject`, another checkout is tested instead of this one.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import Counter
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from parity.reads import scripts
from parity.reads.tester import canonical, mongodb_sender, on_checkout
from parity.seeds import run_seeds
from parity.servers import MongoDB
from psdb.compat.cases import Topology
from support.mongodb import find_mongod

CASES = 500


class Hazard(NamedTuple):
    """A field's values, the numbers that fail on the irregular ones, and guards against those."""

    regular: list[Any]
    irregular: list[Any]
    numbers: list[Any]
    filters: list[Any]
    expressions: list[Any]


HAZARDS = {
    "n": Hazard(
        [1, 2, 5],
        [0],
        [{"$divide": [6, "$n"]}, {"$mod": [7, "$n"]}],
        [{"$ne": 0}, {"$gt": 0}],
        ["$n", {"$ne": ["$n", 0]}, {"$gt": [{"$abs": "$n"}, 0]}, {"$in": ["$n", "$$some"]}],
    ),
    "items": Hazard(
        [[1], [1, 2], [3, 4, 5]],
        [[]],
        [{"$divide": [4, {"$size": "$items"}]}],
        [{"$ne": []}],
        [{"$gt": [{"$size": "$items"}, 0]}, {"$anyElementTrue": ["$items"]}],
    ),
    "tags": Hazard(
        [["a"], ["a", "b", "c"]],
        [None],
        [{"$size": "$tags"}, {"$cond": [{"$in": ["b", "$tags"]}, 3, 1]}],
        [{"$exists": True}, {"$type": "array"}],
        [{"$isArray": "$tags"}, {"$size": {"$ifNull": ["$tags", []]}}],
    ),
    "code": Hazard(
        ["1", "12"],
        ["n/a", ""],
        [{"$toInt": "$code"}],
        [{"$regex": r"^\d+$"}, {"$nin": ["n/a", ""]}],
        [{"$regexMatch": {"input": "$code", "regex": r"^\d+$"}}],
    ),
    "price": Hazard(
        [1, 2.5, 40],
        ["free"],
        [{"$multiply": ["$price", 2]}, {"$ceil": "$price"}],
        [{"$type": "number"}, {"$gte": 0}],
        [{"$isNumber": "$price"}, {"$lt": ["$price", {"$add": ["$$one", 99]}]}],
    ),
    "at": Hazard(
        [datetime(2024, 1, 5), datetime(2024, 3, 5)],
        ["unknown"],
        [{"$month": "$at"}],
        [{"$type": "date"}],
        [{"$eq": [{"$type": "$at"}, "date"]}, {"$gt": ["$at", {"$toDate": {"$toLong": "$$one"}}]}],
    ),
}
VARIABLES = {"one": 1, "some": [1, 2]}


def _document(rng, number, regular_share=0.75):
    """The field `valid` has a flag for each regular field, so that a stage can compute a guard."""
    document = {"_id": number, "k": number % 4, "valid": {}}
    for name, hazard in HAZARDS.items():
        document["valid"][name] = is_valid = rng.random() < regular_share
        if (value := rng.choice(hazard.regular if is_valid else hazard.irregular)) is not None:
            document[name] = value
    return document


def _measurement(rng, number):
    """Only the series that the joins ask for has no irregular value."""
    regular_share = 1 if number % 4 == 1 else 0.75
    series = {"t": datetime(2024, 1, 1 + number), "m": {"k": number % 4}}
    return _document(rng, number, regular_share) | series


def _series_join(rng):
    """Return a join with one series, whose condition would fail on the others."""
    number = rng.choice(rng.choice(list(HAZARDS.values())).numbers)
    since = {"$gte": ["$t", {"$add": [datetime(2024, 1, 9), "$$one"]}]}
    conditions = [{"$gt": [number, 1]}, {"$eq": ["$m.k", "$$one"]}, *[since] * rng.randrange(2)]
    rng.shuffle(conditions)
    conditions = rng.choice([conditions, [{"$and": conditions}]])
    latest = [{"$sort": {"t": -1}}, {"$limit": 2}] * rng.randrange(2)
    stages = [*({"$match": {"$expr": each}} for each in conditions), *latest]
    join = {"from": "series", "let": {"one": "$_id"}, "pipeline": stages, "as": "j"}
    # MongoDB returns the fields of a measurement in another order.
    return [{"$match": {"_id": 1}}, {"$lookup": join}, {"$unwind": "$j"}, {"$project": {"j.t": 1}}]


class _Pipeline:
    """Draws stages and conditions on one or two fields, so that they often protect each other."""

    def __init__(self, rng):
        self._rng, self._names = rng, rng.sample(sorted(HAZARDS), rng.choice([1, 1, 2]))
        self._on_outputs = []
        self.stages = []
        for _ in range(rng.choice([1, 1, 2])):
            for _ in range(rng.choice([1, 1, 2, 3])):
                self.stages += self._stage()
            self.stages += self._matches()

    def _stage(self):
        rng, out = self._rng, f"x{len(self.stages)}"
        name = rng.choice(self._names)
        number, kept = rng.choice(HAZARDS[name].numbers), ["_id", "k", "valid", *HAZARDS]
        flag = {"$toInt": f"$valid.{name}"}
        value = rng.choice([number, number, flag])
        join = {"from": "c", "localField": "_id", "foreignField": "_id", "as": out}
        inner = {"let": {"v": value}, "pipeline": [{"$project": {"v": "$$v"}}]}
        choices = [
            *[([{"$set": {out: value}}], out)] * 4,
            ([{"$project": dict.fromkeys(kept, 1) | {out: value}}], out),
            ([{"$replaceWith": {each: f"${each}" for each in kept} | {out: value}}], out),
            ([{"$lookup": join | inner}, {"$unwind": f"${out}"}], f"{out}.v"),
            ([{"$set": {out: {"$range": [0, flag]}}}, {"$unwind": f"${out}"}], None),
            ([{"$set": {out: [value, 1]}}, {"$unwind": f"${out}"}], out),
            ([{"$unionWith": {"coll": "c", "pipeline": [{"$set": {out: value}}]}}], out),
            ([{"$sort": {"k": 1}}], None),
            ([{"$unset": "unused"}], None),
        ]
        stages, path = rng.choice(choices)
        if path:
            self._on_outputs += [
                {path: {"$gt": 0}},
                {"$expr": {"$gt": [f"${path}", 0]}},
                {"$expr": {"$gt": [{"$abs": f"${path}"}, 0]}},
            ]
        return stages

    def _condition(self):
        rng = self._rng
        hazard = HAZARDS[name := rng.choice(self._names)]
        risky = {"$expr": {"$gt": [rng.choice(hazard.numbers), 1]}}
        guard = {"$expr": rng.choice(hazard.expressions)}
        choices = [guard, guard, risky, {name: rng.choice(hazard.filters)}]
        choices.append({"$or": [{"k": 9}, rng.choice([guard, risky])]})
        return rng.choice(self._on_outputs if self._on_outputs and rng.random() < 0.4 else choices)

    def _matches(self):
        conditions = [self._condition() for _ in range(self._rng.randint(1, 4))]
        match self._rng.randrange(3):
            case 0:
                return [{"$match": each} for each in conditions]
            case 1:
                return [{"$match": {"$and": conditions}}]
        merged = {name: value for each in conditions for name, value in each.items()}
        if len(operands := [each["$expr"] for each in conditions if "$expr" in each]) > 1:
            merged["$expr"] = {"$and": operands}
        return [{"$match": merged}]


class FailingScenario:
    """The scripts of one seed: `plain` for one server, and `placed` for its own topology."""

    def __init__(self, seed, chosen=range(CASES)):
        rng = random.Random(f"failures {seed}")
        commands = [{"insert": "c", "documents": [_document(rng, n) for n in range(24)]}]
        for name in rng.sample(["k", *HAZARDS], rng.choice([0, 2])):
            index = {"key": {name: 1}, "name": name}
            commands.append({"createIndexes": "c", "indexes": [index]})
        commands += [
            {"create": "series", "timeseries": {"timeField": "t", "metaField": "m"}},
            {"insert": "series", "documents": [_measurement(rng, n) for n in range(24)]},
        ]
        cases = [self._case(rng, f"v{number}") for number in range(CASES)]
        self.cases = [cases[at] for at in chosen]
        commands += [command for case in self.cases for command in case]
        self.sharded = seed % 4 == 3
        self.plain = [(scripts.DATABASE, command) for command in commands]
        sharding = {"shardCollection": f"{scripts.DATABASE}.c", "key": {"_id": "hashed"}}
        self.placed = [("admin", sharding)] * self.sharded + self.plain

    @staticmethod
    def _case(rng, view):
        stages, form = _Pipeline(rng).stages, rng.randrange(7)
        if form == 0 and not any(f"$${name}" in repr(stages[:-1]) for name in VARIABLES):
            return [
                {"create": view, "viewOn": "c", "pipeline": stages[:-1]},
                {"find": view, "filter": stages[-1]["$match"], "let": VARIABLES},
            ]
        if form == 1:
            join = {"from": "c", "let": {"one": "$_id"}, "pipeline": stages, "as": "j"}
            stages = [{"$match": {"_id": 1}}, {"$lookup": join}, {"$unwind": "$j"}]
        elif form == 2:
            stages.append({"$group": {"_id": "$k", "documents": {"$push": "$$ROOT"}}})
            stages.append({"$unwind": "$documents"})
        elif form == 3:
            stages = _series_join(rng)
        return [{"aggregate": "c", "pipeline": stages, "cursor": {}, "let": VARIABLES}]


def _result(answer):
    """Return the documents of an answer as text, or None for an error."""
    return None if isinstance(answer, dict) else canonical(answer, repr, False)


def _on_releases(scenario, releases):
    results = [[_result(row[0]) for row in on_checkout(scenario, each)] for each in releases]
    return list(zip(*results, strict=True))


def compare(seed, releases, subject, mongodb, totals):
    scenario, differences = FailingScenario(seed), []
    if subject is None:
        actual = scripts.measure(scenario.placed, scenario.sharded)
    else:
        actual = on_checkout(scenario, subject)
    if mongodb is None:
        rows = _on_releases(scenario, releases)
        expected = [each[0] if len(set(each)) == 1 else None for each in rows]
    else:
        with mongodb_sender(mongodb.client) as send:
            expected = list(map(_result, scripts.run(send, scenario.plain)))
    results = [_result(answer) for answer, _ in actual]
    unequal = [at for at in range(CASES) if results[at] != expected[at]]
    totals["equal"] += CASES - len(unequal)
    for at, old in zip(
        unequal, _on_releases(FailingScenario(seed, unequal), releases), strict=True
    ):
        if expected[at] is None:
            totals[f"succeed only on PSDB, {'as before' if any(old) else 'newly'}"] += 1
        elif results[at] is None and expected[at] not in old:
            totals["fail only on PSDB, as before"] += 1
        else:
            differences.append(f"{scenario.cases[at]}\n  PSDB: {str(actual[at][0])[:200]}")
    return CASES, differences


def main(arguments):
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("--release", type=Path, action="append", required=True)
    parser.add_argument("--subject", type=Path)
    (options, arguments), totals = parser.parse_known_args(arguments), Counter()
    if (program := find_mongod()) is None:
        print("MongoDB is not installed, so the reference is the answer that all releases share")
    with MongoDB(Topology.STANDALONE, program) if program else nullcontext() as mongodb:
        failed = run_seeds(
            __doc__,
            arguments,
            lambda seed: compare(seed, options.release, options.subject, mongodb, totals),
        )
    print("Totals:", dict(totals))
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
