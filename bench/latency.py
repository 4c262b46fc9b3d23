"""Measures the waits of an application's small requests beside another client's heavy work.

    python bench/latency.py [default|sharded] [--against CHECKOUT] [--only NAME,…] [--stretches N]

The application sends 100 requests a second on a fixed schedule. A latency counts from the scheduled
time, so a stall shows in every request that it delays. Four fifths of the requests are reads, by
`_id` or by an index, and the rest are updates and inserts. The result is the ratio of the 99th
percentiles, with 5 ms added to each, so that tiny times do not decide it.

`--stretches` measures PSDB alone, and lists its longest stretches without a pause.
`--requests` selects what runs beside the heavy work: the application, `none`, or a `flood` from 32
connections that send lookups as fast as they can.
"""

from __future__ import annotations

import argparse
import datetime
import multiprocessing
import random
import selectors
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import bson
import deployments
import stretches
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

RATE, SECONDS = 100, 12
CHECKPOINT_SECONDS = 70
"""Without heavy work, the run is long enough to include a checkpoint."""
BATCH = 20_000
FLOOD_CONNECTIONS = 32
WORDS = [
    f"{a}{b}{c}" for a in "bdfgklmn" for b in ("ari", "elo", "ima", "one", "usa") for c in "klmnr"
]
START = datetime.datetime(2024, 1, 1)  # noqa: DTZ001 -- as drivers return it


def order(rng: random.Random, total: int) -> dict[str, Any]:
    return {
        "customer": bson.ObjectId(rng.randrange(total // 20).to_bytes(12)),
        "state": rng.choice(("new", "paid", "sent", "lost")),
        "createdAt": START + datetime.timedelta(seconds=rng.randrange(3 * 10**7)),
        "note": " ".join(rng.choices(WORDS, k=12)),
        "items": [
            {"_id": bson.ObjectId(rng.randbytes(12)), "sku": sku, "cents": rng.randrange(9000)}
            for sku in rng.choices(WORDS, k=rng.randint(1, 3))
        ],
    }


def orders(first: int, total: int) -> list[RawBSONDocument]:
    rng, numbers = random.Random(first), range(first, min(first + BATCH, total))
    return [RawBSONDocument(bson.encode({"_id": n, **order(rng, total)})) for n in numbers]


class Neighbor:
    """A client that repeats one kind of heavy work. Each public method is one round of a kind."""

    def __init__(self, uri: str, total: int, programs: Path) -> None:
        self._uri, self._total, self._programs = uri, total, programs
        self._db = MongoClient(uri).bench
        self._orders, self._batch = self._db.orders, orders(0, total)

    def load(self, _turn: int) -> None:
        self._db.drop_collection("imported")
        self._db.imported.insert_many(self._batch)

    def report(self, _turn: int) -> None:
        group = {"_id": "$items.sku", "cents": {"$sum": "$items.cents"}}
        match = {"state": {"$ne": "lost"}}
        list(self._orders.aggregate([{"$match": match}, {"$unwind": "$items"}, {"$group": group}]))

    def searches(self, turn: int) -> None:
        pattern = {"$regex": f"{WORDS[turn % len(WORDS)]} {WORDS[7]}", "$options": "i"}
        list(self._orders.find({"note": pattern}).sort("createdAt", -1).limit(20))

    def loops(self, turn: int) -> None:
        costly = {"$filter": {"input": "$items", "cond": {"$gt": ["$$this.cents", 8990]}}}
        list(self._orders.find(self._part(turn % 10, 10) | {"$expr": {"$size": costly}}))

    def join(self, _turn: int) -> None:
        fields = {"from": "orders", "localField": "customer", "foreignField": "customer"}
        stages = [
            {"$match": {"_id": {"$lt": self._total // 25}}},
            {"$lookup": {**fields, "as": "all"}},
            {"$group": {"_id": "$state", "n": {"$avg": {"$size": "$all"}}}},
        ]
        list(self._orders.aggregate(stages))

    def export(self, _turn: int) -> None:
        fields, sort = {"note": 1, "items.sku": 1}, [("note", 1)]
        for _ in self._orders.find_raw_batches(
            {"state": "paid"}, fields, sort=sort, allow_disk_use=True
        ):
            pass

    def index(self, _turn: int) -> None:
        self._orders.drop_index(self._orders.create_index([("items.sku", 1), ("createdAt", -1)]))

    def dump(self, _turn: int) -> None:
        for _ in self._orders.find_raw_batches():
            pass

    def update(self, turn: int) -> None:
        self._orders.update_many(self._part(turn % 5, 5), {"$set": {"schema": turn}})

    def move(self, turn: int) -> None:
        command = {"moveChunk": "bench.orders", "find": {"_id": 0}, "to": f"shard{1 - turn % 2}"}
        self._db.client.admin.command(command, _waitForDelete=True)

    def backup(self, _turn: int) -> None:
        with tempfile.TemporaryDirectory() as directory:
            target = f"{directory}/backup"
            command = [self._programs / "psdb", "backup", target, "--uri", self._uri]
            if not command[0].exists():
                command = [self._programs / "mongodump", "--out", target, "--uri", self._uri]
            subprocess.run(command, check=True, capture_output=True)

    def purge(self, turn: int) -> None:
        self._orders.delete_many(self._part(19 - turn, 20))
        time.sleep(1)

    def _part(self, number: int, parts: int) -> dict[str, Any]:
        low, high = (at * self._total // parts for at in (number, number + 1))
        return {"_id": {"$gte": low, "$lt": high}}


CLIENTS = {"nothing": 0} | {
    name: 4 if name in ("searches", "loops") else 1
    for name in vars(Neighbor)
    if not name.startswith("_")
}
SHARDED_ONLY = ("move", "backup")


class Side(NamedTuple):
    """A deployment, and the directory of its programs."""

    name: str
    server: deployments.Deployment
    programs: Path


def repeat(name: str, arguments: tuple, ready: Any, stop: Any, times: Any) -> None:
    work, turn = getattr(Neighbor(*arguments), name), 0
    ready.wait()
    while not stop.is_set():
        began = time.monotonic()
        work(turn)
        times.put(time.monotonic() - began)
        turn += 1


@contextmanager
def beside(name: str, side: Side, total: int) -> Iterator[list[float]]:
    """Run heavy work during a block. The list receives the seconds of its rounds afterward."""
    context = multiprocessing.get_context("spawn")
    ready, stop, times = context.Barrier(CLIENTS[name] + 1), context.Event(), context.SimpleQueue()
    arguments = name, (side.server.uri, total, side.programs), ready, stop, times
    processes = [context.Process(target=repeat, args=arguments) for _ in range(CLIENTS[name])]
    for process in processes:
        process.start()
    ready.wait()
    rounds: list[float] = []
    try:
        yield rounds
    finally:
        stop.set()
        for process in processes:
            process.join()
    if any(process.exitcode for process in processes):
        raise SystemExit(f"{name} failed on {side.name}")
    while not times.empty():
        rounds.append(times.get())


def application(collection: Collection, total: int, seconds: int) -> list[list[float]]:
    """Return the sorted milliseconds of the reads and of the writes."""
    rng, reads, writes = random.Random(1), [], []

    def send(due: float, kind: float, number: int, document: dict[str, Any]) -> None:
        if kind < 0.5:
            collection.find_one({"_id": number})
        elif kind < 0.8:
            list(collection.find({"customer": document["customer"]}).sort("createdAt", -1).limit(5))
        elif kind < 0.9:
            collection.update_one({"_id": number}, {"$inc": {"views": 1}})
        else:
            collection.insert_one(document)
        (reads if kind < 0.8 else writes).append((time.monotonic() - due) * 1000)

    with ThreadPoolExecutor(50) as pool:
        start, sent = time.monotonic(), []
        for due in (start + number / RATE for number in range(seconds * RATE)):
            time.sleep(max(0, due - time.monotonic()))
            request = rng.random(), rng.randrange(total // 2), order(rng, total)
            sent.append(pool.submit(send, due, *request))
    for future in sent:
        future.result()
    return [sorted(reads), sorted(writes)]


def flood(collection: Collection, total: int, seconds: int) -> list[list[float]]:
    """Like `application`, but keep the server busy. A driver would be the bottleneck."""
    body = bson.encode({"find": "orders", "filter": {"_id": total // 3}, "$db": "bench"})
    message = struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0) + body
    address, end, reads = collection.database.client.address, time.monotonic() + seconds, []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(FLOOD_CONNECTIONS):
            connection = stack.enter_context(socket.create_connection(address))
            selector.register(connection, selectors.EVENT_READ, [time.monotonic()])
            connection.sendall(message)
        while (now := time.monotonic()) < end:
            for key, _ in selector.select():
                key.fileobj.recv(65536)
                key.fileobj.sendall(message)
                reads.append((now - key.data[0]) * 1000)
                key.data[0] = now
    return [sorted(reads)] * 2


def none(_collection: Collection, _total: int, seconds: int) -> list[list[float]]:
    time.sleep(seconds / 2)
    return [[0.0]] * 2


REQUESTS = {send.__name__: send for send in (application, none, flood)}


def measure(side: Side, name: str, total: int, send: Callable[..., Any]) -> list[float]:
    """Print a row, and return the 99th percentiles of the reads and of the writes."""
    with MongoClient(side.server.uri) as client:
        send(client.bench.orders, total, 1)
        with beside(name, side, total) as rounds:
            both = send(
                client.bench.orders, total, SECONDS if CLIENTS[name] else CHECKPOINT_SECONDS
            )
        client.admin.command("fsync")
    rows = [(one[len(one) // 2], one[len(one) * 99 // 100], one[-1]) for one in both]
    cells = [" / ".join(f"{millis:.1f}" for millis in row) for row in rows]
    own = f"{statistics.median(rounds):.2f}" if rounds else ""
    print("", f"{name}, {send.__name__}", side.name, *cells, own, "", sep=" | ", flush=True)
    return [row[1] for row in rows]


def prepare(side: Side, total: int, *, is_sharded: bool) -> None:
    with MongoClient(side.server.uri) as client:
        admin, collection = client.admin, client.bench.orders
        if is_sharded:
            admin.command("balancerStop")
            admin.command("enableSharding", "bench", primaryShard="shard0")
            admin.command("shardCollection", "bench.orders", key={"_id": 1})
            bounds = [total * eighth // 8 for eighth in range(1, 8)]
            for bound in bounds:
                admin.command("split", "bench.orders", middle={"_id": bound})
            for bound in bounds[::2]:
                admin.command("moveChunk", "bench.orders", find={"_id": bound}, to="shard1")
        for first in range(0, total, BATCH):
            collection.insert_many(orders(first, total), ordered=False)
        collection.create_index([("customer", 1), ("createdAt", -1)])
        with suppress(OperationFailure):
            admin.command("fsync")
        application(collection, total, 3)


def start(stack: ExitStack, directory: Path, options: argparse.Namespace) -> Iterator[Side]:
    topology, flags = options.topology, ("--cacheSizeMB", "1024")
    own = flags + stretches.FLAGS if options.stretches else flags
    server = stack.enter_context(deployments.psdb(topology, directory / "psdb", flags=own))
    yield Side("PSDB", server, Path(sys.executable).parent)
    if options.against:
        other = deployments.psdb(topology, directory / "other", options.against, flags=flags)
        yield Side("other", stack.enter_context(other), options.against / ".venv/bin")
    elif not options.stretches:
        mongod = options.mongod or deployments.find_mongod()
        other = deployments.mongodb(topology, directory / "mongodb", mongod)
        yield Side("MongoDB", stack.enter_context(other), mongod.parent)


def compare(options: argparse.Namespace) -> dict[str, list[list[float]]]:
    """Return, for each kind of heavy work and each side, the result of `measure`."""
    is_sharded, total = options.topology == "sharded", options.documents
    names = [name for name in CLIENTS if is_sharded or name not in SHARDED_ONLY]
    senders, results = [REQUESTS[one] for one in options.requests or ["application"]], {}
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        sides = list(start(stack, Path(directory), options))
        log = stretches.StallLog(Path(directory, "psdb"))
        for side in sides:
            prepare(side, total, is_sharded=is_sharded)
        print(*log.stretches()[: options.stretches], sep="\n")
        print("| Beside | Server | Reads: median / 99 % / longest, ms | Writes | One round, s |")
        print("|---|---|--:|--:|--:|")
        for name in options.only.split(",") if options.only else names:
            results[name] = []
            for send, side in product(senders, sides):
                with ExitStack() as others:
                    for other in (one for one in sides if one is not side):
                        others.enter_context(other.server.suspended())
                    results[name].append(measure(side, name, total, send))
            for stretch in log.stretches()[: options.stretches]:
                print(f"    {stretch}", flush=True)
    for at, kind in enumerate(("Reads", "Writes") if len(sides) > 1 else ()):
        ratios = [(ours[at] + 5) / (theirs[at] + 5) for ours, theirs, *_ in results.values()]
        print(f"{kind}: mean {statistics.geometric_mean(ratios):.2f}, worst {max(ratios):.1f}")
    return results


def parse_options(arguments: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("topology", nargs="?", choices=("default", "sharded"), default="default")
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    parser.add_argument("--against", type=Path, help="compare with this checkout instead")
    parser.add_argument("--documents", type=int, default=500_000)
    parser.add_argument("--only", help=f"some of {','.join(CLIENTS)}")
    parser.add_argument("--stretches", type=int, default=0, metavar="N")
    parser.add_argument("--requests", action="append", choices=REQUESTS)
    return parser.parse_args(arguments)


if __name__ == "__main__":
    compare(parse_options())
