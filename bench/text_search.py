"""Full-text search benchmark: a two-term `$search` against the same query with `$text`.

    .venv/bin/python bench/text_search.py [--texts 100000]

Both queries return the ten best documents with their scores, through PyMongo and `psdb up`. The
texts have 8 to 16 words from a Zipf distribution.
"""

from __future__ import annotations

import argparse
import random
import statistics
import sys
import tempfile
import time
from itertools import accumulate
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.collection import Collection

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from vector_search import cpu_seconds  # noqa: E402

from support.servers import Server  # noqa: E402

WORDS = [f"w{rank}" for rank in range(30_000)]
RANKS = {"rare": (10_000, 30_000), "medium": (100, 1000), "common": (2, 20)}
"""The ranks, by frequency, from which each kind of query draws its two words."""
QUERIES = {"rare": 60, "medium": 30, "common": 5}
LIMIT = 10


def load(server: Server, collection: Collection[Any], count: int) -> dict[str, float]:
    """Insert the texts, and build both indexes."""
    rng = random.Random(1)
    weights = list(accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))
    collection.insert_many(
        {
            "_id": number,
            "t": " ".join(rng.choices(WORDS, cum_weights=weights, k=rng.randint(8, 16))),
        }
        for number in range(count)
    )
    began = cpu_seconds(server)
    collection.create_index([("t", "text")], default_language="none")
    middle = cpu_seconds(server)
    collection.create_search_index(
        {"definition": {"mappings": {"fields": {"t": {"type": "string"}}}}}
    )
    sizes = collection.database.command("collStats", collection.name)["searchIndexSizes"]
    return {
        "text_cpu_s": middle - began,
        "search_cpu_s": cpu_seconds(server) - middle,
        "search_mb": sizes["default"] / 1e6,
    }


def pipelines(words: str) -> dict[str, list[dict[str, Any]]]:
    return {
        "search": [
            {"$search": {"text": {"query": words, "path": "t"}}},
            {"$limit": LIMIT},
            {"$set": {"score": {"$meta": "searchScore"}}},
        ],
        "text": [
            {"$match": {"$text": {"$search": words}}},
            {"$sort": {"score": {"$meta": "textScore"}}},
            {"$limit": LIMIT},
            {"$set": {"score": {"$meta": "textScore"}}},
        ],
    }


def compare(server: Server, collection: Collection[Any], kind: str) -> dict[str, float]:
    """Return the median times of both queries, and check that they match equally many texts."""
    rng = random.Random(2)
    samples: dict[str, list[float]] = {}
    for _ in range(QUERIES[kind]):
        words = " ".join(rng.sample(WORDS[slice(*RANKS[kind])], 2))
        for name, pipeline in pipelines(words).items():
            began, used = time.perf_counter(), cpu_seconds(server)
            list(collection.aggregate(pipeline))
            samples.setdefault(f"{name}_ms", []).append(1000 * (time.perf_counter() - began))
            samples.setdefault(f"{name}_cpu_ms", []).append(1000 * (cpu_seconds(server) - used))
        meta = collection.aggregate([{"$searchMeta": {"text": {"query": words, "path": "t"}}}])
        matches = meta.next()["count"]["lowerBound"]
        assert matches == collection.count_documents({"$text": {"$search": words}})
        samples.setdefault("matches", []).append(matches)
    result = {name: statistics.median(values) for name, values in samples.items()}
    result["ratio"] = result["search_ms"] / result["text_ms"]
    result["cpu_ratio"] = result["search_cpu_ms"] / result["text_cpu_ms"]
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--texts", type=int, default=100_000)
    args = parser.parse_args()
    found: dict[str, Any] = {"texts": args.texts}
    with (
        tempfile.TemporaryDirectory() as directory,
        Server.up(Path(directory, "data")) as server,
        MongoClient(server.uri) as client,
    ):
        texts = client.bench.texts
        for name in ("build", *RANKS):
            figures = (
                compare(server, texts, name) if name in RANKS else load(server, texts, args.texts)
            )
            found[name] = {figure: round(value, 2) for figure, value in figures.items()}
            print(name, found[name], flush=True)


if __name__ == "__main__":
    main()
