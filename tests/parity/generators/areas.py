"""The table of areas, and the generation of a batch from its seed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from parity.generators import (
    administration,
    current_time,
    expressions,
    filters,
    pipelines,
    plans,
    queries,
    self_writes,
    streams,
    transactions,
    values,
    writes,
)
from parity.generators.grammar import Source
from psdb.compat.cases import Batch, Case, Topology

RULES = values.RULES | filters.RULES | expressions.RULES | writes.RULES | pipelines.RULES
EVERYWHERE = tuple(Topology)
REPLICATED = (Topology.REPLICA_SET, Topology.SHARDED)
REPEAT_PROBABILITY = 0.05
REPEATS = 4
"""How often a shape is repeated with other constants. Caches of plans and shapes then apply."""


@dataclass(frozen=True)
class Area:
    """A kind of case.

    Attributes:
        collections: Returns the collections of a batch, given a source and whether to shard them.
        case: Returns the steps and the effect of a case, given a source and the collections.
        batch_size: The number of cases that share their collections.
        share: The number of batches in a round.
        recorded: The number of cases in the suite that ships with PSDB.
        version: The only version of MongoDB that can judge it, if there is one.
    """

    collections: Callable
    case: Callable
    batch_size: int
    share: int
    recorded: int
    topologies: tuple[Topology, ...] = EVERYWHERE
    version: str = ""

    @property
    def is_respelled(self):
        """Whether its cases are single reads or writes, which `respelling` can change safely."""
        return self.topologies == EVERYWHERE and self.collections is not administration.collections


AREAS = {
    "queries": Area(queries.collections, queries.query, 100, 6, 800),
    "text-and-geo": Area(queries.search_collections, queries.search, 50, 1, 100),
    "writes": Area(writes.collections, writes.write, 50, 5, 400),
    "constraints": Area(writes.constrained_collections, writes.write, 25, 4, 150),
    "expressions": Area(pipelines.expression_collections, pipelines.expression, 150, 3, 1200),
    "pipelines": Area(pipelines.collections, pipelines.pipeline, 100, 5, 700),
    "output-stages": Area(pipelines.collections, pipelines.output, 20, 1, 40),
    "self-writes": Area(self_writes.collections, self_writes.case, 12, 2, 0),
    "large-self-writes": Area(
        self_writes.large_collections, self_writes.case, 4, 1, 0, version="7.0"
    ),
    "large-scans": Area(pipelines.large_collections, pipelines.large_scan, 30, 1, 0),
    "transactions": Area(transactions.collections, transactions.history, 30, 1, 90, REPLICATED),
    "change-streams": Area(streams.collections, streams.change_stream, 20, 1, 40, REPLICATED),
    "oplog": Area(streams.collections, streams.oplog, 20, 1, 40, (Topology.REPLICA_SET,)),
    "current-time": Area(current_time.collections, current_time.case, 20, 1, 0),
    "explain": Area(plans.collections, plans.explain, 15, 4, 150),
    "catalog": Area(administration.collections, administration.catalog, 20, 1, 80),
    "status": Area(administration.collections, administration.status, 20, 1, 100),
}


def _label(name, seed, sharded):
    return f"{name}/{seed}{'s' if sharded else ''}"


def generate_collections(name, seed, *, sharded):
    return AREAS[name].collections(Source(RULES, _label(name, seed, sharded)), sharded)


def generate(name, seed, *, sharded, collections=None, areas=AREAS):
    """Return the batch of an area for a seed. With `sharded`, its collections span two shards."""
    area, label = areas[name], _label(name, seed, sharded)
    collections = collections or area.collections(Source(RULES, label), sharded)
    random, cases = Random(label), []
    while len(cases) < area.batch_size:
        shape = f"{label}/{len(cases)}"
        for variant in range(REPEATS if random.random() < REPEAT_PROBABILITY else 1):
            steps, effect = area.case(Source(RULES, shape, variant, depth=3), collections)
            cases.append(Case(f"{label}/{len(cases)}", tuple(steps), effect))
    return Batch(name, collections, tuple(cases[: area.batch_size]))
