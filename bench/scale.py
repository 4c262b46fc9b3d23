"""Sharding benchmark: the gain from more shards, routing overhead, and the number of chunks.

Servers and clients are separate processes that share one machine, so compare figures only within a
run. The report is printed as Markdown.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any, Self

from bson import Int64
from pymongo import MongoClient

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))
sys.path.insert(0, str(ROOT / "bench"))

import growth  # noqa: E402

from support.servers import Server  # noqa: E402

DOCUMENTS = 10_000
MOVES = 9
PAD = "x" * 100
GROWTH_DOCUMENTS = 200_000
TICKS = os.sysconf("SC_CLK_TCK")


class Cluster:
    """A cluster of one config server, single-member shards and routers."""

    def __init__(self, directory: Path, shards: int, routers: int = 1) -> None:
        self.config = Server(
            ["configsvr", "--dbpath", str(directory / "config")], directory / "config"
        )
        self.shards = [
            Server(["shardsvr", "--dbpath", str(directory / f"s{n}")], directory / f"s{n}")
            for n in range(shards)
        ]
        self._directory = directory
        self._router_count = routers
        self.routers: list[Server] = []
        self.client: MongoClient[Any]

    def __enter__(self) -> Self:
        for server in (self.config, *self.shards):
            server.start()
        for number in range(self._router_count):
            path = self._directory / f"router{number}"
            router = Server(["router", "--configdb", f"127.0.0.1:{self.config.port}"], path)
            router.start()
            self.routers.append(router)
        self.client = MongoClient("127.0.0.1", self.routers[0].port)
        for number, shard in enumerate(self.shards):
            self.client.admin.command("addShard", f"127.0.0.1:{shard.port}", name=f"s{number}")
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        for server in (*self.routers, *self.shards, self.config):
            server.stop()

    def cpu_seconds(self) -> dict[str, float]:
        """Return the total CPU time of the routers and of the shards."""
        return {
            "router": sum(_cpu(server) for server in self.routers),
            "shards": sum(_cpu(server) for server in self.shards),
        }

    def fill(self, name: str, key: dict[str, Any], *, chunks: int | None = None) -> Any:
        """Shard a collection and fill it with documents `{_id, k, v, pad}`."""
        options = {} if chunks is None else {"numInitialChunks": chunks}
        self.client.admin.command("shardCollection", f"scale.{name}", key=key, **options)
        collection = self.client.scale[name]
        for start in range(0, DOCUMENTS, 2000):
            rows = [
                {"_id": n, "k": n, "v": n % 100, "pad": PAD} for n in range(start, start + 2000)
            ]
            collection.insert_many(rows, ordered=False)
        return collection


def _cpu(server: Server) -> float:
    assert server.process is not None
    fields = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def mean_us(work: Callable[[int], Any], count: int, rounds: int = 5) -> float:
    """Median over rounds of the mean microseconds of a call."""
    work(-1)
    figures = []
    for round_number in range(rounds):
        begin = time.perf_counter()
        for number in range(count):
            work(round_number * count + number)
        figures.append((time.perf_counter() - begin) / count * 1e6)
    return statistics.median(figures)


@contextmanager
def cluster(shards: int, routers: int = 1) -> Iterator[Cluster]:
    """Run a cluster in a temporary directory."""
    with (
        tempfile.TemporaryDirectory(dir=ROOT) as name,
        Cluster(Path(name), shards, routers) as deployment,
    ):
        yield deployment


def routed_against_direct() -> dict[str, Any]:
    """Time point operations through the router and directly on the shard."""
    figures: dict[str, Any] = {}
    with cluster(1) as deployment:
        routed = deployment.fill("points", {"_id": "hashed"})
        direct = MongoClient("127.0.0.1", deployment.shards[0].port).scale.plain
        direct.insert_many({"_id": n, "v": n % 100, "pad": PAD} for n in range(DOCUMENTS))
        operations: dict[str, Callable[[Any], Callable[[int], Any]]] = {
            "find_one": lambda c: lambda n: c.find_one({"_id": n % DOCUMENTS}),
            "update_one": lambda c: (
                lambda n: c.update_one({"_id": n % DOCUMENTS}, {"$set": {"v": -n}})
            ),
            "insert_one": lambda c: lambda n: c.insert_one({"_id": f"{c.name}{n}", "pad": PAD}),
        }
        for name, make in operations.items():
            before = deployment.cpu_seconds()
            through = mean_us(make(routed), 300)
            after = deployment.cpu_seconds()
            calls = 5 * 300 + 1
            straight = mean_us(make(direct), 300)
            figures[name] = {
                "routed_us": through,
                "direct_us": straight,
                "ratio": through / straight,
                "router_cpu_us": (after["router"] - before["router"]) / calls * 1e6,
                "shard_cpu_us": (after["shards"] - before["shards"]) / calls * 1e6,
            }
    return figures


def by_chunks(counts: tuple[int, ...]) -> dict[str, dict[str, float]]:
    """Time reads, splits, migrations and routing refreshes by the number of chunks.

    All collections are in one cluster and are measured in alternating rounds.
    """
    figures: dict[str, dict[str, float]] = {}
    with cluster(2) as deployment:
        deployment.client.admin.command("balancerStop")
        for count in counts:
            begin = time.perf_counter()
            deployment.client.admin.command(
                "shardCollection", f"scale.c{count}", key={"k": "hashed"}, numInitialChunks=count
            )
            figures[str(count)] = {"create_ms": (time.perf_counter() - begin) * 1000}
            collection = deployment.fill(f"c{count}", {"k": "hashed"})
            uuid = deployment.client.config.collections.find_one(f"scale.c{count}")["uuid"]
            held = deployment.client.config.chunks.count_documents({"uuid": uuid})
            assert held == count, f"{held} chunks, wanted {count}"
            figures[str(count)]["find_us"] = mean_us(
                lambda n, c=collection: c.find_one({"k": n % DOCUMENTS}), 300
            )
        rows: dict[str, list[tuple[float, ...]]] = {str(count): [] for count in counts}
        for round_number in range(MOVES):
            for name, found in rows.items():
                found.append(_change(deployment, f"c{name}", round_number))
        for name, found in rows.items():
            for at, part in enumerate(("split_ms", "move_ms", "refresh_ms")):
                figures[name][part] = statistics.median(one[at] for one in found)
    return figures


def _change(deployment: Cluster, name: str, round_number: int) -> tuple[float, ...]:
    """Return the milliseconds to split a chunk, move its upper half, and run the next find."""
    ns, admin = f"scale.{name}", deployment.client.admin
    uuid = deployment.client.config.collections.find_one(ns)["uuid"]
    last = next(deployment.client.config.chunks.find({"uuid": uuid}).sort("min", -1).limit(1))
    middle = {"k": Int64(2**63 - (2**50 >> round_number))}
    to = {"s0": "s1", "s1": "s0"}[last["shard"]]
    times = [time.perf_counter()]
    admin.command("split", ns, middle=middle)
    times.append(time.perf_counter())
    admin.command("moveRange", ns, toShard=to, min=middle, max=last["max"])
    times.append(time.perf_counter())
    list(
        deployment.client.scale[name].find({}).limit(1)
    )  # the router must refresh its routing table
    times.append(time.perf_counter())
    return tuple((end - begin) * 1000 for begin, end in pairwise(times))


def _table(heads: list[str], rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(heads) + " |", "|" + "---|" * len(heads)]
    lines += ["| " + " | ".join(row) + " |" for row in rows]
    return "\n".join(lines)


def _growth_sections(settled: dict[str, Any], moved: dict[str, Any], documents: int) -> str:
    ours, theirs = settled["PSDB"], settled["MongoDB"]
    most = list(ours["requests"])[-1]
    gains = _table(
        [
            "request",
            "one shard",
            "gain",
            "MongoDB's gain",
            "gain with orphans",
            "MongoDB's gain with orphans",
            "router",
            "mongos",
        ],
        [
            [
                name,
                f"{row['shard']:.1f} ms",
                *(
                    f"{growth.gain(each, most, [name]):.1f}"
                    for each in (ours, theirs, *moved.values())
                ),
                *(f"{each['requests'][most][name]['router']:.1f} ms" for each in (ours, theirs)),
            ]
            for name, row in ours["requests"]["1"].items()
        ],
    )
    costs = _table(
        ["system", "load", "moves", "moves and deletion", "p99 at rest", "p99 in a migration"],
        [
            [
                system,
                *(f"{cpu:.1f} s" for cpu in (each["load"], moved[system]["moves"], each["moves"])),
                *(f"{ms:.1f} ms" for ms in each["p99_ms"]),
            ]
            for system, each in settled.items()
        ],
    )
    find, update = (
        row["router"] / row["shard"] for row in list(ours["requests"]["1"].values())[:2]
    )
    return f"""## More shards

{documents:,} documents with a hashed key start on one shard, and each step moves half of the
data to new shards. If every server has its own core, the busiest one limits the cluster. A *gain*
is that shard's CPU time for a request with one shard, over its time with {most}. It is also
measured with the orphans that donors keep for an hour.
The last two columns are the CPU time for a request on the *router*, the server that forwards it
to the shards and merges their results. MongoDB's router is `mongos`.

{gains}

**Routers.** A router also uses one core. To keep the shards busy with requests by shard key, run
{find:.1f} routers for each shard if they are reads, and {update:.1f} if they are updates.
Aggregations need far fewer.

## Loading and moving

The first columns are the CPU time of all servers. The others are the 99th percentile of one client
that finds and updates by shard key.

{costs}
"""


def report(results: dict[str, Any], documents: int) -> str:
    routed = _table(
        ["operation", "routed", "direct", "ratio", "router's CPU", "shard's CPU"],
        [
            [
                f"`{name}`",
                f"{row['routed_us']:.0f} µs",
                f"{row['direct_us']:.0f} µs",
                f"{row['ratio']:.2f}",
                f"{row['router_cpu_us']:.0f} µs",
                f"{row['shard_cpu_us']:.0f} µs",
            ]
            for name, row in results["routed"].items()
        ],
    )
    chunks = _table(
        ["chunks", "create", "`find_one`", "split", "move", "find after a move"],
        [
            [
                f"{int(n):,}",
                f"{row['create_ms']:.0f} ms",
                f"{row['find_us']:.0f} µs",
                *(f"{row[key]:.1f} ms" for key in ("split_ms", "move_ms", "refresh_ms")),
            ]
            for n, row in results["chunks"].items()
        ],
    )
    return f"""# Scaling

These are CPU measurements on one machine with {results["cores"]} cores, not the throughput of a
real cluster.

{_growth_sections(results["settled"], results["moved"], documents)}
## Routing overhead

One client sends sequential requests to one shard, through the router and directly.

{routed}

## Number of chunks

The cluster has two shards. The last column is the first `find` after a migration, which makes the
router refresh its routing table.

{chunks}
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use small sizes, as a smoke test")
    chunks, documents, shards = (
        (1000, 10_000, 2) if parser.parse_args().quick else (10_000, GROWTH_DOCUMENTS, 8)
    )
    print(report(measure((1, 100, chunks), documents, shards), documents))


def measure(chunks: tuple[int, ...], documents: int, shards: int) -> dict[str, Any]:
    """Run all measurements, printing progress to stderr."""
    parts: dict[str, Callable[[], Any]] = {
        "routed": routed_against_direct,
        "chunks": lambda: by_chunks(chunks),
        "moved": lambda: growth.measure(documents, shards, settled=False),
        "settled": lambda: growth.measure(documents, shards, settled=True),
    }
    results: dict[str, Any] = {"cores": os.cpu_count()}
    for name, part in parts.items():
        begin = time.perf_counter()
        results[name] = part()
        print(f"{name}: {time.perf_counter() - begin:.0f} s", file=sys.stderr, flush=True)
    return results


if __name__ == "__main__":
    main()
