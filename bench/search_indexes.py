"""Search index benchmark: memory, the costs of queries and writes, restarts, and growth.

    .venv/bin/python bench/search_indexes.py [--documents 50000] [--runs 3] [--growth]

Every ratio is that of two measurements from the same run, through PyMongo and `psdb up`. Times
are the CPU time of the server's event loop, except for restarts, which are elapsed time. The texts
have 8 to 24 invented words from a Zipf distribution. `--growth` builds each index again with ten
times the documents. Other options, such as `--cacheSizeMB=64`, go to the server.
"""

from __future__ import annotations

import argparse
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.collection import Collection

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from vector_search import cpu_seconds  # noqa: E402

from psdb_base.numpy_import import np  # noqa: E402
from support.servers import Server  # noqa: E402

Document = dict[str, Any]
DIMENSIONS = 384
REPEATS = 15
RESTARTS = 3
SERVER_OPTIONS: list[str] = []
TEXT = {"t": {"type": "string"}, "k": {"type": "token"}, "n": {"type": "number"}}
VECTOR = {"type": "vector", "path": "v", "numDimensions": DIMENSIONS, "similarity": "cosine"}
INDEXES: dict[str, Document] = {
    "text": {"definition": {"mappings": {"fields": TEXT}}},
    "autocomplete": {"definition": {"mappings": {"fields": {"t": {"type": "autocomplete"}}}}},
    "vector": {"type": "vectorSearch", "definition": {"fields": [VECTOR]}},
}


def invent_words() -> list[str]:
    rng = random.Random(1)
    letters = "etaoinshrdlcumwfgypbvkjxqz"
    weights = [1 / (3 + rank) for rank in range(len(letters))]
    words = ("".join(rng.choices(letters, weights, k=rng.randint(3, 9))) for _ in range(33_000))
    return list(dict.fromkeys(words))


WORDS = invent_words()


def texts(count: int) -> Iterator[Document]:
    rng = random.Random(2)
    weights = list(accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))
    for number in range(count):
        words = rng.choices(WORDS, cum_weights=weights, k=rng.randint(8, 24))
        token = f"item-{rng.getrandbits(48):012x}"
        yield {"_id": number, "t": " ".join(words), "k": token, "n": rng.random()}


def vectors(count: int) -> Iterator[Document]:
    rng = np.random.default_rng(1)
    return ({"_id": at, "v": rng.standard_normal(DIMENSIONS).tolist()} for at in range(count))


def search(operator: str, query: str, sort: Document | None = None, **options: Any) -> Document:
    spec = {operator: {"path": "t", "query": query, **options}}
    return {"$search": spec | ({"sort": sort} if sort else {})}


NEAREST = {"index": "default", "path": "v", "queryVector": [1] * DIMENSIONS, "limit": 10}
PROBES: dict[str, Document] = {
    "text": search("text", WORDS[100]),
    "autocomplete": search("autocomplete", WORDS[100][:3]),
    "vector": {"$vectorSearch": NEAREST | {"exact": True}},
}


class Session:
    """A running server with one collection."""

    def __init__(self, server: Server, collection: Collection[Any]) -> None:
        self.server = server
        self.collection = collection

    def cpu_ms(self, work: Callable[[], object]) -> float:
        began = cpu_seconds(self.server)
        work()
        return 1000 * (cpu_seconds(self.server) - began)

    def run(self, stage: Document) -> None:
        assert self.collection.aggregate([stage, {"$limit": 10}]).to_list()

    def query_ms(self, stage: Document, repeats: int = REPEATS) -> float:
        return statistics.median(self.cpu_ms(partial(self.run, stage)) for _ in range(repeats))

    def build(self, kind: str, count: int) -> dict[str, float]:
        """Load the documents and create an index. Return its cost."""
        collection, database = self.collection, self.collection.database
        collection.insert_many((vectors if kind == "vector" else texts)(count))
        # The first index and search import code, which is no part of an index's size or speed.
        database.small.insert_many((vectors if kind == "vector" else texts)(1))
        database.small.create_search_index(INDEXES[kind])
        database.small.aggregate([PROBES[kind], {"$limit": 10}]).to_list()
        database.client.admin.command("fsync")
        resident = self.server.resident_bytes()
        build_ms = self.cpu_ms(partial(collection.create_search_index, INDEXES[kind]))
        return {
            "build_cpu_s": build_ms / 1000,
            "size_mb": database.command("collStats", "c")["searchIndexSizes"]["default"] / 1e6,
            "resident_growth_mb": (self.server.resident_bytes() - resident) / 1e6,
        }

    def unindexed_write(self, kind: str, count: int) -> dict[str, float]:
        """Measure a write to an unindexed field and the next search, with and without the index."""
        collection = self.collection
        write = partial(collection.update_many, {"_id": {"$lt": count}}, {"$inc": {"views": 1}})

        def costs(search: bool) -> tuple[float, float]:
            collection.database.client.admin.command("fsync")
            return self.cpu_ms(write), self.query_ms(PROBES[kind], 1) if search else 0

        write()
        usual = self.query_ms(PROBES[kind])
        indexed = [costs(True) for _ in range(3)]
        collection.drop_search_index("default")
        plain = statistics.median(costs(False)[0] for _ in range(3))
        return {
            "usual_search_ms": usual,
            "search_after_write_ms": statistics.median(following for _, following in indexed),
            "write_and_search_over_unindexed_write": statistics.median(map(sum, indexed)) / plain,
        }


@contextmanager
def started(directory: Path) -> Iterator[Session]:
    with Server.up(directory, *SERVER_OPTIONS) as server, MongoClient(server.uri) as client:
        yield Session(server, client.bench.c)


def restart(directory: Path, kind: str) -> dict[str, float]:
    pings, searches = [], []
    for _ in range(RESTARTS):
        began = time.perf_counter()
        with started(directory) as session:
            session.collection.database.command("ping")
            pings.append(time.perf_counter() - began)
            session.run(PROBES[kind])
            searches.append(time.perf_counter() - began)
    return {
        "restart_to_ping_s": statistics.median(pings),
        "restart_search_over_ping": statistics.median(map(float.__truediv__, searches, pings)),
    }


def first_fuzzy(session: Session, kind: str) -> dict[str, float]:
    word = next(word for word in WORDS[20:] if len(word) == 6)
    stage = search(kind, word[:3] + word[4:], fuzzy={"maxEdits": 1})
    first, later = session.query_ms(stage, 1), session.query_ms(stage)
    long_query = " ".join(WORDS[50 : 58 if kind == "text" else 53])
    return {
        "fuzzy_ms": later,
        "first_fuzzy_over_later": first / later,
        "default_fuzzy_of_several_words_ms": session.query_ms(
            search(kind, long_query, fuzzy={}), 3
        ),
    }


def text_queries(session: Session) -> dict[str, float]:
    common = " ".join(WORDS[:2])
    exact = session.query_ms(search("phrase", common))
    by_number = session.query_ms(search("text", common, {"n": 1}))
    wildcard = search("wildcard", f"{WORDS[100][:3]}*", allowAnalyzedField=True)
    return {
        "two_common_words_ms": session.query_ms(search("text", common)),
        "prefix_wildcard_ms": session.query_ms(wildcard),
        "phrase_ms": exact,
        "slop_over_exact": session.query_ms(search("phrase", common, slop=2)) / exact,
        "sort_by_number_ms": by_number,
        "token_over_number": session.query_ms(search("text", common, {"k": 1})) / by_number,
    }


def measure(kind: str, count: int, *, growth: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory, "data")
        with started(data) as session:
            found = session.build(kind, count)
            if kind != "vector":
                text_mb = sum(len(document["t"]) for document in texts(count)) / 1e6
                found["size_over_text"] = found["size_mb"] / text_mb
                found["resident_growth_over_text"] = found["resident_growth_mb"] / text_mb
                found |= first_fuzzy(session, kind)
            if kind == "text":
                found |= text_queries(session)
        found |= restart(data, kind)
        with started(data) as session:
            found |= session.unindexed_write(kind, count // 5 if kind == "vector" else count)
    if growth:
        with (
            tempfile.TemporaryDirectory() as directory,
            started(Path(directory, "data")) as session,
        ):
            larger = session.build(kind, 10 * count)
            found["tenfold_search_ms"] = session.query_ms(PROBES[kind], 5)
        found["tenfold_build_growth"] = larger["build_cpu_s"] / found["build_cpu_s"]
        found["tenfold_size_growth"] = larger["size_mb"] / found["size_mb"]
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=50_000)
    parser.add_argument("--kinds", nargs="+", choices=INDEXES, default=list(INDEXES))
    parser.add_argument("--growth", action="store_true")
    parser.add_argument("--runs", type=int, default=1)
    args, SERVER_OPTIONS[:] = parser.parse_known_args()
    found: dict[str, Any] = {"documents": args.documents}
    for kind in args.kinds:
        runs = [measure(kind, args.documents, growth=args.growth) for _ in range(args.runs)]
        medians = {name: statistics.median(run[name] for run in runs) for name in runs[0]}
        found[kind] = {name: round(value, 2) for name, value in medians.items()}
        print(kind, found[kind], flush=True)


if __name__ == "__main__":
    main()
