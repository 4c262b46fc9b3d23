"""Footprint benchmark: memory, load time and startup time with one million documents.

    .venv/bin/python bench/footprint.py [NAME=CHECKOUT]

An optional second checkout, with its own `.venv`, is measured in alternating steps.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests")]

from sides import Side, timed  # noqa: E402

from support.servers import RawClient, Server  # noqa: E402

DOCUMENTS = 1_000_000
BATCH = 5000
CONNECTIONS = 800
STARTS = 5
RETURN_SECONDS = 25


class Checkout:
    """The server of one checkout, and its measurements."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.side = Side(server.port)
        self.samples: dict[str, list[float]] = {}
        self.empty = server.resident_bytes()

    def record(self, name: str, value: float) -> None:
        self.samples.setdefault(name, []).append(value)

    def connect(self) -> None:
        clients = [RawClient(("127.0.0.1", self.server.port)) for _ in range(CONNECTIONS)]
        for client in clients:
            client.command({"hello": 1, "$db": "admin"})
        self.record(
            "bytes per connection", (self.server.resident_bytes() - self.empty) / CONNECTIONS
        )
        for client in clients:
            client.close()

    def load(self, first: int) -> None:
        rows = [
            {"_id": n, "k": n * 7919 % 100_003, "name": f"customer {n:07}"}
            for n in range(first, first + BATCH)
        ]
        self.record(
            "µs per loaded document", timed(lambda: self.side.db.c.insert_many(rows), 1) / BATCH
        )

    def restart(self, name: str) -> None:
        self.side.client.admin.command("fsync")
        self.side.client.close()
        self.server.stop()
        self.record(name, timed(self.server.start, 1) / 1e6)
        self.side = Side(self.server.port)

    def index(self) -> None:
        """Load all documents into the cache, then build an index."""
        for _ in self.side.db.c.find_raw_batches(batch_size=1000):
            pass
        full = self.server.resident_bytes()
        self.record("bytes per document", (full - self.empty) / DOCUMENTS)
        self.record(
            "seconds to build an index", timed(lambda: self.side.db.c.create_index("k"), 1) / 1e6
        )
        self.record("bytes per index entry", (self.server.resident_bytes() - full) / DOCUMENTS)

    def drop(self) -> None:
        """Load all documents into the cache, drop them, and measure the memory that remains."""
        for _ in self.side.db.c.find_raw_batches(batch_size=1000):
            pass
        full = self.server.resident_bytes()
        self.side.db.c.drop()
        time.sleep(RETURN_SECONDS)
        left = self.server.resident_bytes() - self.empty
        self.record("% of memory retained after a drop", 100 * left / (full - self.empty))


def measure(trees: list[Checkout]) -> None:
    """Run each step on all checkouts before the next step."""
    for tree in trees:
        tree.connect()
    for first in range(0, DOCUMENTS, BATCH):
        for tree in trees:
            tree.load(first)
    for tree in trees * STARTS:
        tree.restart("seconds to start")
    for tree in trees:
        tree.index()
    for tree in trees * STARTS:
        tree.restart("seconds to start with the index")
    for tree in trees:
        tree.drop()


def main() -> None:
    paths = {"PSDB": str(ROOT)} | dict(word.split("=") for word in sys.argv[1:])
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        trees = {
            name: Checkout(stack.enter_context(Server.up(directory / name, tree=Path(path))))
            for name, path in paths.items()
        }
        measure(list(trees.values()))
    found = {
        name: {row: round(statistics.median(values), 1) for row, values in tree.samples.items()}
        for name, tree in trees.items()
    }
    print(found)


if __name__ == "__main__":
    main()
