"""Memory benchmark: all caches compete for one `--cacheSizeMB`.

    .venv/bin/python bench/cache_budget.py [--cache 256] [--documents 400000] [--rounds 3]

`psdb up` gets a collection with paged indexes that is larger than its cache, a collection with a
vector and a full-text index, and 200 small collections. Each round reads and updates through the
indexes, scans, searches, and sends many statement shapes to every small collection. It prints the
size of each cache after each step.

Exits with 1 if the peak resident memory exceeds the cache size by more than 150 MiB.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient, UpdateOne
from pymongo.database import Database

ROOT: Final = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from support.servers import Server  # noqa: E402

MIB: Final = 2**20
EXCESS_MIB_MAX: Final = 150
TENANTS: Final = 200
SHAPES: Final = 40
"""The new update shapes, and as many query shapes, that each tenant sends in one round."""
BATCH: Final = 2000
DIMENSIONS: Final = 256
WORDS: Final = [f"word{number}" for number in range(20_000)]
CACHES: Final = ("record", "index", "column", "search", "decoded", "statement", "used")


class Workload:
    """The steps of the benchmark, on one database."""

    def __init__(self, db: Database[Any], documents: int) -> None:
        self.db, self.documents, self.rng = db, documents, random.Random(1)
        self.day = 0

    def order(self, number: int) -> dict[str, Any]:
        rng = self.rng
        return {
            "_id": number,
            "customer": rng.randbytes(20).hex(),
            "amounts": {f"a{n}": rng.random() for n in range(8)},
            "tags": [rng.randbytes(10).hex() for _ in range(3)],
            "note": rng.randbytes(300).hex(),
        }

    def article(self) -> dict[str, Any]:
        vector = [round(self.rng.random(), 2) for _ in range(DIMENSIONS)]
        return {"text": " ".join(self.rng.choices(WORDS, k=100)), "vector": vector}

    def load(self) -> None:
        db = self.db
        db.orders.create_index("customer")
        db.orders.create_index("tags")
        for start in range(0, self.documents, BATCH):
            db.orders.insert_many([self.order(number) for number in range(start, start + BATCH)])
        for _ in range(self.documents // 20 // BATCH):
            db.articles.insert_many([self.article() for _ in range(BATCH)])
        for tenant in range(TENANTS):
            db[f"tenant{tenant}"].insert_one({"_id": 1})

    def index_for_search(self) -> None:
        articles = self.db.articles
        field = {"type": "vector", "path": "vector", "numDimensions": DIMENSIONS}
        vectors = {"fields": [field | {"similarity": "cosine"}]}
        articles.create_search_index({"name": "v", "type": "vectorSearch", "definition": vectors})
        text = {"mappings": {"fields": {"text": {"type": "string"}}}}
        articles.create_search_index({"name": "default", "definition": text})
        while not all(index["queryable"] for index in articles.list_search_indexes()):
            time.sleep(0.5)

    def use_indexes(self) -> None:
        for _ in range(100):
            start = self.rng.randbytes(2).hex()
            for path in ("customer", "tags"):
                found = {path: {"$gte": start}, "amounts.a0": {"$gt": 0.5}}
                list(self.db.orders.find(found).hint(f"{path}_1").limit(100))
            ids = self.rng.sample(range(self.documents), 50)
            change = {"$set": {"customer": self.rng.randbytes(20).hex()}}
            self.db.orders.bulk_write([UpdateOne({"_id": each}, change) for each in ids])

    def scan(self) -> None:
        sums = {f"a{n}": {"$sum": f"$amounts.a{n}"} for n in range(8)}
        list(self.db.orders.aggregate([{"$group": {"_id": None, **sums}}]))
        self.db.orders.count_documents({"note": {"$gt": "f"}})

    def search(self) -> None:
        for _ in range(20):
            query = self.article()
            nearest = {"index": "v", "path": "vector", "queryVector": query["vector"], "limit": 10}
            list(self.db.articles.aggregate([{"$vectorSearch": nearest | {"exact": True}}]))
            text = {"text": {"path": "text", "query": query["text"][:200]}}
            list(self.db.articles.aggregate([{"$search": text}, {"$limit": 10}]))

    def send_shapes(self) -> None:
        days, self.day = range(self.day, self.day + SHAPES), self.day + SHAPES
        updates = [
            UpdateOne(
                {f"owner{day}": 1}, {"$inc": {f"counts.day{day}.h{hour}": 1 for hour in range(24)}}
            )
            for day in days
        ]
        for tenant in range(TENANTS):
            own = self.db[f"tenant{tenant}"]
            own.bulk_write(updates)
            for day in days:
                own.find_one({f"reader{day}": 1}, {f"counts.day{day}": 1}, sort=[(f"at{day}", 1)])


def peak_mib(server: Server, documents: int, rounds: int) -> float:
    """Run the workload, and return the most resident memory of the server."""
    peak, done = [0], threading.Event()

    def sample() -> None:
        while not done.wait(0.05):
            peak[0] = max(peak[0], server.resident_bytes())

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        with MongoClient[Any](server.uri) as client:
            work = Workload(client.bench, documents)
            mixed: list[Callable[[], None]] = [work.use_indexes, work.scan, work.search]
            for step in [work.load, work.index_for_search, *[*mixed, work.send_shapes] * rounds]:
                step()
                cache = client.admin.command("serverStatus")["storageEngine"]["cache"]
                sizes = ", ".join(f"{name} {cache[f'{name}Bytes'] / MIB:.0f}" for name in CACHES)
                now, most = server.resident_bytes() / MIB, peak[0] / MIB
                sys.stdout.write(f"{step.__name__}: {now:.0f} MiB, peak {most:.0f}; {sizes}\n")
                sys.stdout.flush()
    finally:
        done.set()
        sampler.join()
    return peak[0] / MIB


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--cache", type=int, default=256, help="the cache size in MB")
    parser.add_argument("--documents", type=int, default=400_000, help="of about 900 bytes each")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        Server.up(Path(directory) / "data", "--cacheSizeMB", str(options.cache)) as server,
    ):
        peak = peak_mib(server, options.documents, options.rounds)
    sys.stdout.write(f"peak: {peak:.0f} MiB, {peak - options.cache:+.0f} beside the cache size\n")
    return int(peak > options.cache + EXCESS_MIB_MAX)


if __name__ == "__main__":
    sys.exit(main())
