"""The server CPU time for ordinary kinds of document, before and after a restart, beside MongoDB.

    python bench/documents.py [--mongod PATH] [--kinds ledger article]

Both servers are one-member replica sets with equal caches. Cold work is the first after a restart,
with the files in the operating system's cache; data beyond a server's cache is in the same state.
Every document is read back and compared.
"""

from __future__ import annotations

import argparse
import datetime
import random
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import bson
import deployments
from bson import Binary, DBRef, Decimal128, Int64, ObjectId
from bson.raw_bson import RawBSONDocument
from large import START, WORDS, Server
from pymongo import UpdateOne
from pymongo.collection import Collection

KINDS = ("plain", "mongoose", "ledger", "article", "embedding", "file")
SHELVES = 200
FLOOR_SECONDS = 0.01
"""Added to each time, so that tiny ones do not decide a mean."""


class Generator(random.Random):
    """Has a method for the fields of each of the `KINDS`."""

    def text(self, words: int) -> str:
        return " ".join(self.choices(WORDS, k=words))

    def date(self) -> datetime.datetime:
        return START + datetime.timedelta(milliseconds=self.randrange(3 * 10**10))

    def id(self) -> ObjectId:
        return ObjectId(self.randbytes(12))

    def uuid(self) -> Binary:
        return Binary(self.randbytes(16), 4)

    def money(self) -> Decimal128:
        return Decimal128(f"{self.randrange(10**6)}E-2")

    def plain(self) -> dict[str, Any]:
        address = {"street": self.text(2), "zip": self.randrange(10**5)}
        return {
            "name": self.text(3),
            "score": self.random(),
            "tags": self.text(4).split(),
            "address": address,
            "note": self.text(50),
        }

    def mongoose(self) -> dict[str, Any]:
        comments = [
            {"_id": self.id(), "by": self.id(), "at": self.date(), "text": self.text(8)}
            for _ in range(self.randrange(8))
        ]
        return {
            "owner": self.id(),
            "title": self.text(6),
            "members": [self.id() for _ in range(5)],
            "createdAt": self.date(),
            "updatedAt": self.date(),
            "__v": 0,
            "comments": comments,
        }

    def ledger(self) -> dict[str, Any]:
        lines = [
            {"item": self.uuid(), "quantity": Int64(self.randrange(9)), "price": self.money()}
            for _ in range(self.randrange(1, 8))
        ]
        return {
            "account": self.uuid(),
            "version": Int64(self.randrange(9)),
            "booked": self.date(),
            "total": self.money(),
            "customer": DBRef("customers", self.id()),
            "_class": "com.example.Entry",
            "lines": lines,
        }

    def article(self) -> dict[str, Any]:
        body = "".join(f'<p class="x">Grüße, 世界: {self.text(40)}</p>\n' for _ in range(12))
        return {"title": self.text(8), "published": self.date(), "body": body}

    def embedding(self) -> dict[str, Any]:
        return {"text": self.text(60), "vector": [self.gauss(0, 0.05) for _ in range(384)]}

    def file(self) -> dict[str, Any]:
        return {"files_id": self.id(), "data": self.randbytes(255 * 1024)}

    def documents(self, kind: str, size: int) -> list[bytes]:
        raws: list[bytes] = []
        while size > 0:
            head = {"_id": id_of(len(raws)), "shelf": self.randrange(SHELVES)}
            tail = {"state": self.choice("abcd"), "views": len(raws) % 7}
            raws.append(bson.encode(head | getattr(self, kind)() | tail))
            size -= len(raws[-1])
        return raws


def id_of(number: int) -> ObjectId:
    return ObjectId(number.to_bytes(12, "big"))


def load(c: Collection[Any], raws: list[bytes]) -> None:
    for first in range(0, len(raws), 1000):
        c.insert_many(map(RawBSONDocument, raws[first : first + 1000]), ordered=False)
    c.database.client.admin.command("fsync")


def read_all(c: Collection[Any], raws: list[bytes]) -> None:
    if b"".join(c.find_raw_batches()) != b"".join(raws):
        raise SystemExit("a server returns other bytes than it has received")


def update(c: Collection[Any], raws: list[bytes]) -> None:
    rng, change = random.Random(1), {"$inc": {"views": 1}}
    for _ in range(len(raws) // 200 + 1):
        c.bulk_write(
            [UpdateOne({"_id": id_of(rng.randrange(len(raws)))}, change) for _ in range(20)]
        )
    c.database.client.admin.command("fsync")


STEPS: dict[str, Callable[[Collection[Any], list[bytes]], object]] = {
    "Load": load,
    "Cold read of all": read_all,
    "Read again": read_all,
    "Cold index build": lambda c, _: c.create_index("shelf"),
    "Cold pages of 50": lambda c, _: [list(c.find({"shelf": n}, limit=50)) for n in range(SHELVES)],
    "Cold `$group`": lambda c, _: list(
        c.aggregate([{"$group": {"_id": "$state", "n": {"$sum": "$views"}}}])
    ),
    "Cold updates": update,
}


def restart(server: Server) -> None:
    """Empty the caches. Other work then loads the server's code, which is no cost of the data."""
    server.stop(signal.SIGTERM)
    server.start()
    other = server.client.warm.up
    other.insert_many({"k": number % 9} for number in range(2000))
    list(other.aggregate([{"$group": {"_id": "$k", "n": {"$sum": 1}}}]))
    other.create_index("k")
    other.update_one({"k": 1}, {"$inc": {"n": 1}})
    other.drop()


def costs(server: Server, raws: list[bytes]) -> dict[str, float]:
    server.cpu = dict.fromkeys(STEPS, FLOOR_SECONDS)
    for step, work in STEPS.items():
        if step.startswith("Cold"):
            restart(server)
        c = server.client.bench.get_collection("c", bson.CodecOptions(RawBSONDocument))
        server.measure(step, partial(work, c, raws))
    server.client.drop_database("bench")
    return server.cpu


@contextmanager
def server_pair(mongod: Path, cache_mb: int = 2048) -> Iterator[list[Server]]:
    """Run PSDB and MongoDB, in that order."""
    psdb = [sys.executable, "-m", "psdb", "up", "--replset=rs0", "--replicas=1"]
    mongodb = [str(mongod), "--replSet=rs0", "--nounixsocket"]
    with ExitStack() as stack:
        servers: list[Server] = []
        for command in (
            [*psdb, f"--cacheSizeMB={cache_mb}"],
            [*mongodb, f"--wiredTigerCacheSizeGB={cache_mb / 1024}"],
        ):
            server = Server(command, stack.enter_context(tempfile.TemporaryDirectory()))
            server.start(initiate=bool(servers))
            stack.callback(server.stop, signal.SIGKILL)
            servers.append(server)
        yield servers


def compare(
    mongod: Path, kinds: tuple[str, ...] = KINDS, megabytes: int = 30, cache_mb: int = 2048
) -> dict[str, dict[str, float]]:
    """Print and return PSDB's CPU time over MongoDB's, by step and kind."""
    ratios: dict[str, dict[str, float]] = {step: {} for step in STEPS}
    with server_pair(mongod, cache_mb) as servers:
        print(f"{'CPU seconds':11}", *(f"{step:>17}" for step in STEPS))
        for kind in kinds:
            raws = Generator(kind).documents(kind, megabytes * 2**20)
            ours, theirs = (costs(server, raws) for server in servers)
            print(
                f"{kind:11}",
                *(f"{ours[step]:9.2f} / {theirs[step]:5.2f}" for step in STEPS),
                flush=True,
            )
            for step in STEPS:
                ratios[step][kind] = round(ours[step] / theirs[step], 2)
    rows = [list(row.values()) for row in ratios.values()]
    print(
        "mean; worst", *(f"{statistics.geometric_mean(row):10.2f}; {max(row):5.2f}" for row in rows)
    )
    print(f"PSDB's peak memory: {servers[0].peak_mb:.0f} MB")
    return ratios


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--megabytes", type=int, default=30, help="of each kind")
    parser.add_argument("--cache", type=int, default=2048, help="MB, for each server")
    options = parser.parse_args()
    mongod = options.mongod or deployments.find_mongod()
    compare(mongod, options.kinds, options.megabytes, options.cache)


if __name__ == "__main__":
    main()
