"""`analyzeShardKey` and `configureQueryAnalyzer`: how sampled queries would be routed by a key."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from contextlib import suppress
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_router.catalog import targeting
from psdb_router.commands.admin.sharding import on_config
from psdb_router.query_sampler import READS, WRITES
from psdb_router.server import Router
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.messages import STATEMENT_FIELDS


async def configure(request: Request[Router]) -> Reply:
    """Configure query sampling; other routers apply the change at their next heartbeat."""
    reply = await on_config(request)
    await request.node.heartbeat.send()
    return reply


async def analyze(request: Request[Router]) -> Reply:
    """Add the read and write distributions to the config server's analysis of a key."""
    router, reply = request.node, await on_config(request)
    ranges = reply.pop("ranges", None)
    if ranges is None:
        return reply
    pattern = KeyPattern(request.body["key"])
    reads, writes = (Distribution(request, pattern, ranges["cuts"]) for _ in range(2))
    for row in await router.sampler.saved({"collectionUuid": ranges["uuid"]}):
        with suppress(MongoError):  # the sampled query was invalid
            (reads if row["cmdName"] in READS else writes).add(row["cmdName"], row["cmd"])
        await request.op.yield_point(1)
    extra_kinds = ("ShardKeyUpdates", "SingleWritesWithoutShardKey", "MultiWritesWithoutShardKey")
    return {
        **reply,
        "readDistribution": reads.report("Reads", READS, ()),
        "writeDistribution": writes.report("Writes", WRITES, extra_kinds),
    }


class Distribution:
    """Counts sampled queries by the number of key ranges that they target, and by range."""

    def __init__(self, request: Request[Router], pattern: KeyPattern, cuts: list[Document]) -> None:
        self._contexts, self._op = request.node.contexts, request.op
        self._pattern = pattern
        self._cuts = [pattern.bound_key(cut) for cut in cuts]
        self._by_range = [0] * (len(cuts) + 1)
        self._counts: Counter[str] = Counter()

    def add(self, name: str, command: Document) -> None:
        statement = (
            _first(command.get(STATEMENT_FIELDS[name])) if name in STATEMENT_FIELDS else command
        )
        if name == "aggregate":
            spec = _first(command.get("pipeline")).get("$match")
        else:
            spec = statement.get("filter") or statement.get("query") or statement.get("q")
        spec = spec if type(spec) is dict else {}
        sampled = self._contexts.of_command(self._op, command, api_strict=False)
        context = sampled.compiling(statement.get("collation"))
        ranges = targeting.key_ranges(self._pattern, spec, context)
        hit = {
            at
            for low, high in ranges
            for at in range(bisect_right(self._cuts, low), bisect_left(self._cuts, high) + 1)
        }
        for at in sorted(hit):
            self._by_range[at] += 1
        kind = "MultiShard" if len(hit) > 1 else "SingleShard"
        self._counts.update((name, "ScatterGather" if ranges == targeting.EVERYTHING else kind))
        if targeting.exact_key(self._pattern, spec, statement.get("collation")) is None:
            many = statement.get("multi") or statement.get("limit") == 0
            self._counts[f"{'Multi' if many else 'Single'}WritesWithoutShardKey"] += 1
        written = _written(statement.get("u", statement.get("update")))
        self._counts["ShardKeyUpdates"] += any(
            f"{name}.".startswith(f"{path}.") or path.startswith(f"{name}.")
            for path in written
            for name in self._pattern.names
        )

    def report(
        self, suffix: str, commands: tuple[str, ...], extra_kinds: tuple[str, ...]
    ) -> Document:
        """Return the `readDistribution` or `writeDistribution` document."""
        sizes = {name: Int64(self._counts[name]) for name in commands}
        total = sum(sizes.values())
        report: Document = {"sampleSize": {"total": Int64(total), **sizes}}
        if total:
            for kind in ("SingleShard", "MultiShard", "ScatterGather"):
                report[f"percentageOf{kind}{suffix}"] = 100 * self._counts[kind] / total
            report[f"num{suffix}ByRange"] = [Int64(count) for count in self._by_range]
            report |= {
                f"percentageOf{kind}": 100 * self._counts[kind] / total for kind in extra_kinds
            }
        return report


def _first(rows: Any) -> Document:
    return rows[0] if type(rows) is list and rows and type(rows[0]) is dict else {}


def _written(update: Any) -> list[str]:
    """Return the paths that an update's operators or pipeline stages modify."""
    steps = update if type(update) is list else [update]
    return [
        path
        for step in steps
        if type(step) is dict
        for name, paths in step.items()
        if name.startswith("$") and type(paths) is dict
        for path in paths
    ]


COMMANDS = (bind("analyzeShardKey", analyze), bind("configureQueryAnalyzer", configure))
