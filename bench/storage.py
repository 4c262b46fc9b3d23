"""Storage benchmark with more data than fits in the cache: load, restart, scan and lookup.

Loads 100,000 and then 1,000,000 documents of 200 bytes into `psdb shardsvr --cacheSizeMB 64`. Load,
startup and scan times should grow linearly, and lookup time at most logarithmically, so the ratios
between the two sizes matter more than the absolute times. Writes `bench/storage.json`.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import bson
from pymongo import MongoClient

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from psdb_base.version import PSDB_VERSION  # noqa: E402
from support.servers import Server  # noqa: E402

DOCUMENT_BYTES = 200
BATCH = 10_000
LOOK_UPS = 5000
SIZES = (100_000, 1_000_000)


def document(number: int) -> dict[str, Any]:
    """Return a document of 200 bytes."""
    doc = {"_id": number, "group": number % 1000, "name": f"customer {number}", "pad": ""}
    doc["pad"] = "x" * (DOCUMENT_BYTES - len(bson.encode(doc)))
    return doc


def files_bytes(directory: Path, kind: str) -> int:
    """Return the total size of the files in a subdirectory of the dbpath."""
    return sum(path.stat().st_size for path in (directory / kind).rglob("*.jsonl"))


def memory_statistics(server: Server, client: MongoClient[Any]) -> dict[str, Any]:
    """Return the server's memory statistics."""
    cache = client.admin.command("serverStatus")["storageEngine"]["cache"]
    return {
        "resident_mb": server.resident_bytes() / 2**20,
        "record_mb": cache["recordBytes"] / 2**20,
        "cold_records": cache["coldRecords"],
    }


def load(server: Server, count: int) -> dict[str, Any]:
    """Insert the documents in batches."""
    client: MongoClient[Any] = MongoClient(server.uri, directConnection=True)
    things = client.bench.things
    seconds = 0.0
    for start in range(0, count, BATCH):
        batch = [document(n) for n in range(start, min(start + BATCH, count))]
        begin = time.perf_counter()
        things.insert_many(batch, ordered=False)
        seconds += time.perf_counter() - begin
    result = {"seconds": seconds, "documents_per_second": count / seconds}
    return result | memory_statistics(server, client)


def read(server: Server, count: int) -> dict[str, dict[str, Any]]:
    """Scan everything twice, and look up single documents."""
    client: MongoClient[Any] = MongoClient(server.uri, directConnection=True)
    things = client.bench.things
    results: dict[str, dict[str, Any]] = {}
    for name in ("scan", "scan_again"):
        begin = time.perf_counter()
        assert things.count_documents({"pad": {"$gt": ""}}) == count
        seconds = time.perf_counter() - begin
        results[name] = {"seconds": seconds, "documents_per_second": count / seconds}
    results["scan_again"] |= memory_statistics(server, client)
    rng = random.Random(1)
    begin = time.perf_counter()
    for _ in range(LOOK_UPS):
        number = rng.randrange(count)
        assert things.find_one({"_id": number})["group"] == number % 1000
    results["look_up"] = {"microseconds": (time.perf_counter() - begin) / LOOK_UPS * 1e6}
    hot = list(range(1000))
    for number in hot:
        things.find_one({"_id": number})
    begin = time.perf_counter()
    for number in hot:
        things.find_one({"_id": number})
    results["look_up_resident"] = {"microseconds": (time.perf_counter() - begin) / 1000 * 1e6}
    return results


def restart(server: Server) -> dict[str, Any]:
    """Start the server. Return the time to load its files and the time to its first reply."""
    begin = time.perf_counter()
    server.start()
    client: MongoClient[Any] = MongoClient(server.uri, directConnection=True)
    client.admin.command("ping")
    client.close()
    answered = time.perf_counter() - begin
    lines = [json.loads(line) for line in server.log_path.read_text().splitlines() if "{" in line]
    loaded = next(line["attr"] for line in reversed(lines) if line.get("id") == 7100002)
    seconds = max(loaded["seconds"], 0.001)
    return {
        "seconds": seconds,
        "until_answer_seconds": answered,
        "documents_per_second": loaded["documents"] / seconds,
    }


def measure(directory: Path, count: int, cache_mb: int, *, indexed: bool) -> dict[str, Any]:
    """Run all steps for one collection size."""
    server = Server(
        ["shardsvr", "--dbpath", str(directory), "--cacheSizeMB", str(cache_mb)], directory
    )
    restart(server)
    try:
        client: MongoClient[Any] = MongoClient(server.uri, directConnection=True)
        if indexed:
            client.bench.things.create_index("group")
        results: dict[str, Any] = {"load": load(server, count)}
        client.admin.command("fsync")
        results["files"] = {
            "data_mb": files_bytes(directory, "data") / 2**20,
            "journal_mb": files_bytes(directory, "journal") / 2**20,
        }
        server.stop()
        results["start"] = restart(server)
        client = MongoClient(server.uri, directConnection=True)
        results["start"] |= memory_statistics(server, client)
        return results | read(server, count)
    finally:
        server.stop()


def reference() -> float:
    """Time a fixed Python loop, as a measure of the machine's current speed."""
    begin = time.perf_counter()
    total = 0
    for number in range(3_000_000):
        total += number & 7
    return time.perf_counter() - begin


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cacheSizeMB", type=int, default=64)
    parser.add_argument("--sizes", type=int, nargs="+", default=list(SIZES))
    options = parser.parse_args()
    results: dict[str, Any] = {"cache_mb": options.cacheSizeMB}
    for count in options.sizes:
        for indexed in (False, True):
            with tempfile.TemporaryDirectory(dir=ROOT) as name:
                found = measure(Path(name) / "d", count, options.cacheSizeMB, indexed=indexed)
            found["reference_seconds"] = reference()
            results[f"{count} documents, {'one index' if indexed else 'no index'}"] = found
    commit = subprocess.run(
        ["git", "rev-parse", "--short", "HEAD"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    ).stdout.strip()
    results["commit"] = commit
    if tuple(options.sizes) == SIZES:  # only a full run replaces the published results
        (ROOT / "bench/storage.json").write_text(
            json.dumps(results | {"psdbVersion": PSDB_VERSION}, indent=1) + "\n"
        )
    for title, parts in results.items():
        if not isinstance(parts, dict):
            continue
        print(title)
        for part, figures in parts.items():
            if isinstance(figures, dict):
                row = "  ".join(f"{key} {value:,.2f}" for key, value in figures.items())
                print(f"  {part:18} {row}")


if __name__ == "__main__":
    main()
