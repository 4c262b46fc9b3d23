"""`make parity ARGS="--cliffs MONGOD"`: finds requests that cost PSDB far more than MongoDB.

Each generated shape runs with several sets of constants on both servers, and on PSDB also with a
tenth of the data. The report ranks the shapes by server CPU time relative to MongoDB's, and by
their growth. The inputs of features have their own data, and only a ratio.

It reads the CPU clocks of other processes, which needs Linux.
"""

from __future__ import annotations

import itertools
import math
import re
import time
from contextlib import ExitStack
from dataclasses import dataclass
from random import Random

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from parity.generators import applications, features
from parity.servers import PSDB, MongoDB
from psdb.compat.cases import Topology
from psdb.terminal.columns import columns

POSTS = 30_000
"""About 16 MB, which exceeds the thresholds for paging and for the cache of decoded documents."""
WARM_RUNS, RUNS = 2, 3
SHOWN = 50
_SCHEDULER_CLOCK = 2
_SETTLE_SECONDS = 0.0005
"""The clock of another process omits its current run, so let it finish the request and block."""


@dataclass(frozen=True)
class Measurement:
    """The server CPU time of one request of a shape, in seconds."""

    name: str
    seed: int
    mongodb: float
    psdb: float
    psdb_tenth: float = math.inf

    @property
    def ratio(self):
        return self.psdb / self.mongodb

    @property
    def growth(self):
        return self.psdb / self.psdb_tenth


class Meter:
    """Loads a deployment, and measures the CPU time of its processes."""

    def __init__(self, client, topology):
        self._client, self._is_sharded = client, topology is Topology.SHARDED
        self._pids = {client.admin.command("serverStatus")["pid"]}
        for shard in client.admin.command("listShards")["shards"] if self._is_sharded else ():
            with MongoClient(shard["host"].partition("/")[2], directConnection=True) as member:
                self._pids.add(member.admin.command("serverStatus")["pid"])

    def load(self, count):
        db = self._client[f"cliffs{count}"]
        if self._is_sharded:
            db.client.admin.command(
                "shardCollection", f"{db.name}.posts", key=applications.SHARD_KEY
            )
        db.users.insert_many(applications.users())
        db.posts.insert_many(applications.posts(count), ordered=False)
        for keys in applications.INDEXES:
            db.posts.create_index(keys)
        db.client.admin.command("fsync")
        return db

    def measure(self, db, shape):
        """Return the median CPU time of a request, and the sizes of the results."""
        seconds, sizes, before = [], [], self._seconds()
        for number in range(WARM_RUNS + RUNS):
            reply = db.command(shape.command(Random(f"{shape.name} {number}")))
            seconds.append((after := self._seconds()) - before)
            before = after
            found = reply.get("cursor", {}).get("firstBatch", reply.get("values"))
            sizes.append(reply.get("n") if found is None else len(found))
        if shape.writes:  # otherwise, their checkpoint would count for a later shape
            db.client.admin.command("fsync")
        return sorted(seconds[WARM_RUNS:])[RUNS // 2], sizes

    def measure_work(self, work):
        """Like `measure`, for a feature's request in a new collection."""
        db, admin = self._client.cliffs, self._client.admin
        collection = db.create_collection("inputs", **work.options)
        try:
            if self._is_sharded:
                admin.command("shardCollection", "cliffs.inputs", key={"_id": "hashed"})
            for keys in work.indexes:
                collection.create_index(keys)
            collection.insert_many(work.documents(Random(work.name)), ordered=False)
            admin.command("fsync")
            seconds, results = [], []
            for number in range(1 + RUNS):
                work.before(collection)
                before = self._seconds()
                results.append(work.request(collection, Random(f"{work.name} {number}")))
                seconds.append(self._seconds() - before)
            return sorted(seconds[1:])[RUNS // 2], results
        finally:
            self._client.drop_database(db)

    def _seconds(self):
        time.sleep(_SETTLE_SECONDS)
        return sum(time.clock_gettime(~pid << 3 | _SCHEDULER_CLOCK) for pid in self._pids)


def distinct_shapes(generator, first, pattern):
    """Yield seeds with their shapes, until new ones become rare."""
    names, repeats = set(), 0
    for seed in itertools.count(first):
        shape = generator.shape(seed)
        repeats = repeats + 1 if shape.name in names else 0
        if repeats > 1000:
            return
        if not repeats:
            names.add(shape.name)
            yield from [(seed, shape)] if re.search(pattern, shape.name) else ()


def _of_applications(theirs, ours):
    reference, whole, tenth = theirs.load(POSTS), ours.load(POSTS), ours.load(POSTS // 10)
    return lambda shape: (
        theirs.measure(reference, shape),
        ours.measure(whole, shape),
        ours.measure(tenth, shape),
    )


def _of_features(theirs, ours):
    return lambda work: (theirs.measure_work(work), ours.measure_work(work))


INPUTS = {"applications": (applications, _of_applications), "features": (features, _of_features)}


def run(mongod, topology, inputs, first, count, pattern):
    """Measure `count` shapes and print the report. Return how many had other results."""
    measurements, differences, (generator, prepare) = [], 0, INPUTS[inputs]
    with ExitStack() as stack:
        servers = (MongoDB(topology, mongod), PSDB(topology))
        measure = prepare(*(Meter(stack.enter_context(one).client, topology) for one in servers))
        for seed, shape in itertools.islice(distinct_shapes(generator, first, pattern), count):
            try:
                seconds, (expected, actual, *_) = zip(*measure(shape), strict=True)
            except OperationFailure as error:  # an old mongos needs the shard key for some writes
                print(f"{shape.name}: skipped, because a server fails with code {error.code}")
                continue
            if actual != expected:
                differences += 1
                print(f"{shape.name} (seed {seed}): {actual} results, not {expected}", flush=True)
            measurements.append(Measurement(shape.name, seed, *seconds))
    print(f"[{topology}, {inputs}]", *report(measurements), sep="\n", flush=True)
    return differences


def report(measurements):
    ratios = sorted(each.ratio for each in measurements)
    median, p99 = (ratios[int(share * (len(ratios) - 1))] for share in (0.5, 0.99))
    summary = (
        f"{len(ratios)} shapes. CPU time over MongoDB's: median {median:.1f}, "
        f"99th percentile {p99:.1f}, worst {ratios[-1]:.1f}."
    )
    lines = [summary]
    has_growth = any(each.growth for each in measurements)
    for key, count in (("ratio", SHOWN), ("growth", SHOWN // 2))[: 1 + has_growth]:
        worst = sorted(measurements, key=lambda each: -getattr(each, key))[:count]
        rows = [
            (
                each.name,
                each.seed,
                *(
                    f"{n:.1f}"
                    for n in (1e3 * each.mongodb, 1e3 * each.psdb, each.ratio, each.growth)
                ),
            )
            for each in worst
        ]
        lines += [
            "",
            *columns((f"by {key}", "seed", "MongoDB ms", "PSDB ms", "ratio", "growth"), rows),
        ]
    return lines
