"""`make parity ARGS="--cliffs MONGOD"`: finds requests that cost PSDB far more than MongoDB.

Each generated shape runs with several sets of constants on both servers, and on PSDB also with a
tenth of the data. The report ranks the shapes by server CPU time relative to MongoDB's, and by
their growth. It reads the CPU clocks of other processes, which needs Linux.
"""

from __future__ import annotations

import itertools
import time
from contextlib import ExitStack
from dataclasses import dataclass
from random import Random

from pymongo import MongoClient
from pymongo.errors import OperationFailure

from parity.generators import applications
from parity.servers import PSDB, MongoDB
from psdb.compat.cases import Topology
from psdb.terminal.columns import columns

POSTS = 30_000
"""About 16 MB, which exceeds the thresholds for paging and for the cache of decoded documents."""
WARM_RUNS, RUNS = 2, 3
SHOWN = 20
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
    psdb_tenth: float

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

    def _seconds(self):
        time.sleep(_SETTLE_SECONDS)
        return sum(time.clock_gettime(~pid << 3 | _SCHEDULER_CLOCK) for pid in self._pids)


def distinct_shapes(first):
    """Yield seeds with their shapes, until new ones become rare."""
    names, repeats = set(), 0
    for seed in itertools.count(first):
        shape = applications.shape(seed)
        repeats = repeats + 1 if shape.name in names else 0
        if repeats > 1000:
            return
        if not repeats:
            names.add(shape.name)
            yield seed, shape


def run(mongod, topology, first, count):
    """Measure `count` shapes and print the report. Return how many had other results."""
    measurements, differences = [], 0
    with ExitStack() as stack:
        theirs, ours = (
            Meter(stack.enter_context(server).client, topology)
            for server in (MongoDB(topology, mongod), PSDB(topology))
        )
        reference, whole, tenth = theirs.load(POSTS), ours.load(POSTS), ours.load(POSTS // 10)
        for seed, shape in itertools.islice(distinct_shapes(first), count):
            try:
                mongodb, expected = theirs.measure(reference, shape)
            except OperationFailure as error:  # an old mongos needs the shard key for some writes
                print(f"{shape.name}: skipped, because MongoDB fails with code {error.code}")
                continue
            psdb, actual = ours.measure(whole, shape)
            if actual != expected:
                differences += 1
                print(f"{shape.name} (seed {seed}): {actual} results, not {expected}", flush=True)
            small = ours.measure(tenth, shape)[0]
            measurements.append(Measurement(shape.name, seed, mongodb, psdb, small))
    print(f"[{topology}]", *report(measurements), sep="\n", flush=True)
    return differences


def report(measurements):
    ratios = sorted(each.ratio for each in measurements)
    median, p99 = (ratios[int(share * (len(ratios) - 1))] for share in (0.5, 0.99))
    summary = (
        f"{len(ratios)} shapes. CPU time over MongoDB's: median {median:.1f}, "
        f"99th percentile {p99:.1f}, worst {ratios[-1]:.1f}."
    )
    lines = [summary]
    for key, count in (("ratio", SHOWN), ("growth", SHOWN // 2)):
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
