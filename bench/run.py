"""Latency benchmark (`make bench`): PSDB's overhead on top of the driver and the socket.

The baseline is `bench/null_server.py`, which sends canned replies from the same event loop library.
The two servers are measured in short alternating rounds, so machine noise affects them equally.
Each figure is the median of the round means. Writes `bench/results.json`.

`--against PATH` compares this checkout with another one instead (see `bench/against.py`):

    git worktree add --detach /tmp/old COMMIT && make -C /tmp/old install
    .venv/bin/python bench/run.py --against /tmp/old
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from sides import Side, timed  # noqa: E402

from support.servers import Server  # noqa: E402

ROUNDS = 150
SCAN_DOCUMENTS = 100_000
MEMORY = Path("/dev/shm")
GATES = {
    "ping": "1.15",
    "find_one": "1.3",
    "insert_5000": "4",
    "insert_in_memory": "1.6",
    "insert_one": "1.6 without the sync",
}


def start_null(*flags: str) -> tuple[subprocess.Popen[bytes], int]:
    """Start the null server on a free port."""
    import socket

    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    program = str(ROOT / "bench/null_server.py")
    process = subprocess.Popen([sys.executable, program, str(port), *flags])
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline:
        try:
            socket.create_connection(("127.0.0.1", port), 0.2).close()
        except OSError:
            time.sleep(0.02)
        else:
            return process, port
    raise RuntimeError("the null server did not start")


def measure(null: Side, psdb: Side, name: str, count: int, rounds: int) -> dict[str, float]:
    """Time an operation on both servers, in alternating rounds."""
    figures: dict[str, list[float]] = {"null": [], "psdb": []}
    for side in (null, psdb):
        timed(getattr(side, name), count)
    for _ in range(rounds):
        figures["null"].append(timed(getattr(null, name), count))
        figures["psdb"].append(timed(getattr(psdb, name), count))
    null_us, psdb_us = (statistics.median(figures[side]) for side in ("null", "psdb"))
    return {"null_us": null_us, "psdb_us": psdb_us, "ratio": psdb_us / null_us}


def measure_on_disk(null: Side, psdb: Side, directory: Path, rounds: int) -> dict[str, float]:
    """Time single inserts. A null server that flushes isolates the disk's share."""
    process, port = start_null("--sync", str(directory / "null"))
    try:
        sides = null, Side(port), psdb
        seen = [[timed(side.insert_one, 100) for side in sides] for _ in range(rounds)]
    finally:
        process.terminate()
        process.wait()
    null_us, syncing_us, psdb_us = map(statistics.median, zip(*seen, strict=True))
    sync_us = syncing_us - null_us
    return {
        "null_us": null_us,
        "psdb_us": psdb_us,
        "ratio": psdb_us / null_us,
        "sync_us": sync_us,
        "ratio_without_sync": (psdb_us - sync_us) / null_us,
    }


def measure_in_memory(null: Side, rounds: int) -> dict[str, float]:
    """Time single inserts into a server whose files are on a memory file system."""
    with tempfile.TemporaryDirectory(dir=MEMORY) as name, Server.up(Path(name, "data")) as server:
        return measure(null, Side(server.port), "insert_one", 100, rounds)


def measure_scan(psdb: Side) -> dict[str, float]:
    """Time a filtered scan over 100,000 documents that returns one in a hundred."""
    psdb.db.scan.drop()
    for start in range(0, SCAN_DOCUMENTS, 10_000):
        psdb.db.scan.insert_many(
            [
                {"_id": i, "v": i % 1000, "name": f"name {i}", "pad": "x" * 80}
                for i in range(start, start + 10_000)
            ]
        )
    seconds = []
    for _ in range(5):
        begin = time.perf_counter()
        found = len(list(psdb.db.scan.find({"v": {"$lt": 10}})))
        seconds.append(time.perf_counter() - begin)
        assert found == SCAN_DOCUMENTS // 100
    best = statistics.median(seconds)
    return {"psdb_ms": best * 1000, "documents_per_second": SCAN_DOCUMENTS / best}


def measure_disk(directory: Path) -> dict[str, float]:
    """Time a 400-byte append followed by fdatasync."""
    microseconds = []
    with (directory / "disk").open("ab", buffering=0) as file:
        for _ in range(500):
            begin = time.perf_counter()
            file.write(b"x" * 400)
            os.fdatasync(file.fileno())
            microseconds.append((time.perf_counter() - begin) * 1e6)
    return {"fdatasync_us": statistics.median(microseconds)}


def measure_start(directory: Path) -> dict[str, float]:
    """Measure the time from process start to the first ping reply, and the resident memory."""
    import socket

    seconds, resident = [], 0
    for number in range(5):
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
        server = Server.up(directory / f"start{number}", port=port)
        log = (directory / "start.log").open("ab")
        begin = time.perf_counter()
        server.process = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "psdb",
                "up",
                "--dbpath",
                str(server.dbpath),
                "--port",
                str(port),
            ],
            stdout=log,
            stderr=log,
            cwd=ROOT,
        )
        while not answers(port):
            time.sleep(0.002)
        seconds.append(time.perf_counter() - begin)
        resident = max(resident, server.resident_bytes())
        server.stop()
        log.close()
    return {"seconds": statistics.median(seconds), "resident_mb": resident / 2**20}


def answers(port: int) -> bool:
    """Return whether the server answers a ping sent without a driver."""
    import socket

    from psdb_base import bson_codec
    from psdb_wire.frames import build_op_msg

    try:
        with socket.create_connection(("127.0.0.1", port), 1) as connection:
            connection.sendall(build_op_msg(1, 0, bson_codec.encode({"ping": 1, "$db": "admin"})))
            return len(connection.recv(4096)) > 16
    except OSError:
        return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int)
    parser.add_argument("--against", type=Path, metavar="PATH", help="another installed checkout")
    options = parser.parse_args()
    if options.against is not None:
        import against

        against.compare(options.against.resolve(), ROOT, options.rounds or against.ROUNDS)
        return
    rounds = options.rounds or ROUNDS
    results: dict[str, dict[str, float]] = {}
    version = ".".join(platform.python_version_tuple()[:2])
    machine = f"{os.cpu_count()} cores, {platform.system()}, CPython {version}"
    with tempfile.TemporaryDirectory(dir=ROOT) as name:
        directory = Path(name)
        results["start"] = measure_start(directory)
        results["disk"] = measure_disk(directory)
        process, null_port = start_null()
        try:
            with Server.up(directory / "data") as server:
                null, psdb = Side(null_port), Side(server.port)
                psdb.fill()
                for operation, count in (
                    ("ping", 100),
                    ("find_one", 100),
                    ("insert_many", 1),
                    ("insert_5000", 1),
                ):
                    results[operation] = measure(null, psdb, operation, count, rounds)
                results["insert_one"] = measure_on_disk(null, psdb, directory, rounds)
                results["filtered_scan"] = measure_scan(psdb)
            if MEMORY.is_dir():
                results["insert_in_memory"] = measure_in_memory(null, rounds)
        finally:
            process.terminate()
            process.wait()
    text = json.dumps({"machine": machine, **results}, indent=1)
    (ROOT / "bench/results.json").write_text(text + "\n")
    for operation, figures in results.items():
        row = "  ".join(f"{key} {value:,.2f}" for key, value in figures.items())
        gate = f"  (gate {GATES[operation]})" if operation in GATES else ""
        print(f"{operation:14} {row}{gate}")


if __name__ == "__main__":
    main()
