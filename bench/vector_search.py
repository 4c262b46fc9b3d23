"""Vector search benchmark: query time against bare NumPy, index size, and latency during a build.

    .venv/bin/python bench/vector_search.py [--vectors 100000] [--dimensions 384] [--arrays]

Queries go through PyMongo to `psdb up`, and take turns with a matrix product and a partial sort in
this process.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bson.binary import Binary
from pymongo import MongoClient
from pymongo.collection import Collection

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from psdb_base.numpy_import import np  # noqa: E402
from support.servers import Server  # noqa: E402

LIMIT = 10
QUERIES = 60
GROUPS = 10


def cpu_seconds(server: Server) -> float:
    """Return the CPU time of the server's event loop."""
    assert server.process is not None
    return int(Path(f"/proc/{server.process.pid}/schedstat").read_text().split()[0]) / 1e9


def load(collection: Collection[Any], matrix: Any, *, arrays: bool) -> None:
    for start in range(0, len(matrix), 1000):
        collection.insert_many(
            {
                "_id": number,
                "group": number % GROUPS,
                "v": row.tolist() if arrays else Binary(b"\x27\x00" + row.tobytes(), 9),
            }
            for number, row in enumerate(matrix[start : start + 1000], start)
        )
    collection.database.client.admin.command("fsync")


def build(
    server: Server, collection: Collection[Any], name: str, fields: list[dict[str, Any]]
) -> dict[str, float]:
    """Create an index while another connection sends `ping`."""
    index = {"name": name, "type": "vectorSearch", "definition": {"fields": fields}}
    resident, began, pings = server.resident_bytes(), cpu_seconds(server), []
    with ThreadPoolExecutor(1) as pool:
        building = pool.submit(collection.create_search_index, index)
        while not building.done():
            sent = time.perf_counter()
            collection.database.command("ping")
            pings.append(time.perf_counter() - sent)
            time.sleep(0.01)
        building.result()
    sizes = collection.database.command("collStats", collection.name)["searchIndexSizes"]
    return {
        "server_cpu_s": cpu_seconds(server) - began,
        "ping_median_ms": 1000 * statistics.median(pings or [0]),
        "ping_max_ms": 1000 * max(pings, default=0),
        "reported_mb": sizes[name] / 1e6,
        "resident_growth_mb": (server.resident_bytes() - resident) / 1e6,
    }


def compare(
    server: Server, collection: Collection[Any], matrix: Any, options: dict[str, Any]
) -> dict[str, float]:
    """Return the median times of a query and of bare NumPy, and check the query's results."""
    rng = np.random.default_rng(2)
    times: dict[str, list[float]] = {}
    for _ in range(QUERIES):
        query = rng.standard_normal(matrix.shape[1], np.float32)
        query /= np.linalg.norm(query)
        stage = {"path": "v", "queryVector": query.tolist(), "limit": LIMIT, "numCandidates": 100}
        began, used = time.perf_counter(), time.thread_time()
        products = matrix @ query
        best = np.argpartition(products, -LIMIT)[-LIMIT:]
        taken = {"numpy": time.perf_counter() - began, "numpy_cpu": time.thread_time() - used}
        began, used = time.perf_counter(), time.thread_time() + cpu_seconds(server)
        found = list(collection.aggregate([{"$vectorSearch": stage | options}]))
        taken["psdb"] = time.perf_counter() - began
        taken["psdb_cpu"] = time.thread_time() + cpu_seconds(server) - used
        if "filter" in options:
            best = np.argpartition(products[::GROUPS], -LIMIT)[-LIMIT:] * GROUPS
        assert {document["_id"] for document in found} == set(best.tolist())
        for name, seconds in taken.items():
            times.setdefault(f"{name}_ms", []).append(1000 * seconds)
    result = {name: statistics.median(values) for name, values in times.items()}
    result["ratio"] = result["psdb_ms"] / result["numpy_ms"]
    result["cpu_ratio"] = result["psdb_cpu_ms"] / result["numpy_cpu_ms"]
    return result


def measure(server: Server, collection: Collection[Any], matrix: Any) -> dict[str, Any]:
    def field(similarity: str) -> dict[str, Any]:
        dimensions = matrix.shape[1]
        return {
            "type": "vector",
            "path": "v",
            "numDimensions": dimensions,
            "similarity": similarity,
        }

    indexes = {name: [field(name)] for name in ("cosine", "dotProduct", "euclidean")}
    indexes["filtered"] = [field("cosine"), {"type": "filter", "path": "group"}]
    # The first index makes the server import NumPy, which must not count as its size.
    collection.database.create_collection("empty")
    build(server, collection.database.empty, "empty", indexes["cosine"])
    results = {}
    for name, fields in indexes.items():
        options = {"index": name, **({"filter": {"group": 0}} if name == "filtered" else {})}
        figures = build(server, collection, name, fields)
        figures |= compare(server, collection, matrix, options)
        results[name] = {figure: round(value, 2) for figure, value in figures.items()}
        print(name, results[name], flush=True)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--vectors", type=int, default=100_000)
    parser.add_argument("--dimensions", type=int, default=384)
    parser.add_argument("--arrays", action="store_true", help="store arrays, not binary vectors")
    args = parser.parse_args()
    matrix = np.random.default_rng(1).standard_normal((args.vectors, args.dimensions), np.float32)
    matrix /= np.linalg.norm(matrix, axis=1, keepdims=True)
    print(f"The matrix has {matrix.nbytes / 1e6:.0f} MB.")
    with (
        tempfile.TemporaryDirectory() as directory,
        Server.up(Path(directory, "data")) as server,
        MongoClient(server.uri) as client,
    ):
        load(client.bench.vectors, matrix, arrays=args.arrays)
        measure(server, client.bench.vectors, matrix)


if __name__ == "__main__":
    main()
