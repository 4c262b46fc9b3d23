"""Startup benchmark for the deployments of `psdb.testing`.

    .venv/bin/python bench/startup.py [RUNS]

Each run is a new Python process and measures the time to the first `ping` reply; the best run is
reported. mongomock is included if it is installed, and mongo-java-server if its jars are on
`CLASSPATH`.
"""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any, Final

RUNS: Final = 5
_SERVERS: Final = {
    "`Standalone()`": "Standalone()",
    "`ReplicaSet()`, three members": "ReplicaSet()",
    "`ShardedCluster()`, two shards": "ShardedCluster()",
    "Two three-member shards, three config servers": (
        "ShardedCluster(replicas=3, config_servers=3)"
    ),
}
_START: Final = """
import json, re, time
from pathlib import Path
from pymongo import MongoClient
from psdb.testing import ReplicaSet, ShardedCluster, Standalone

def start():
    began = time.perf_counter()
    deployment = {what}.start()
    with MongoClient(deployment.uri) as client:
        client.admin.command("ping")
    return deployment, time.perf_counter() - began

def memory(directory):
    total = 0
    for entry in Path("/proc").iterdir():
        try:
            if directory.encode() in (entry / "cmdline").read_bytes():
                text = (entry / "smaps_rollup").read_text()
                total += int(re.search(r"^Pss:\\s+(\\d+)", text, re.M)[1])
        except (OSError, TypeError):
            continue
    return total / 1024

one, first = start()
megabytes = memory(one._running["folder"] + "/")
one.stop()
_, second = start()
print(json.dumps([first, second, megabytes]))
"""
_EMULATOR: Final = """
import json, time
began = time.perf_counter()
import mongomock
mongomock.MongoClient().test.c.find_one()
first = time.perf_counter() - began
began = time.perf_counter()
mongomock.MongoClient().test.c.find_one()
print(json.dumps([first, time.perf_counter() - began, 0]))
"""
_JAVA: Final = """
import bson, json, os, re, socket, struct, subprocess, tempfile, time
from pathlib import Path
SOURCE = '''
import de.bwaldvogel.mongo.MongoServer;
import de.bwaldvogel.mongo.backend.memory.MemoryBackend;
class Peer { public static void main(String[] arguments) throws Exception {
  do System.out.println("port " + new MongoServer(new MemoryBackend()).bind().getPort());
  while (System.in.read() > 0);
} }'''

def answered(java, began):
    port = int(next(line for line in java.stdout if line.startswith(b"port "))[5:])
    body = bson.encode({"ping": 1, "$db": "admin"})
    with socket.create_connection(("localhost", port)) as link:
        link.sendall(struct.pack("<5ib", 21 + len(body), 1, 0, 2013, 0, 0) + body)
        assert link.recv(100)
    return time.perf_counter() - began

with tempfile.TemporaryDirectory() as directory:
    path = directory + ":" + os.environ["CLASSPATH"]
    Path(directory, "Peer.java").write_text(SOURCE)
    subprocess.run(["javac", directory + "/Peer.java"], check=True)
    began, pipe = time.perf_counter(), subprocess.PIPE
    java = subprocess.Popen(["java", "-cp", path, "Peer"], stdin=pipe, stdout=pipe, bufsize=0)
    first = answered(java, began)
    memory = re.search(r"Pss: +([0-9]+)", Path(f"/proc/{java.pid}/smaps_rollup").read_text())
    java.stdin.write(b"1")
    print(json.dumps([first, answered(java, time.perf_counter()), int(memory[1]) / 1024]))
    java.kill()
"""


def best_run(code: str, runs: int) -> list[float] | None:
    """Run code in new processes. Return the minimum of each measurement, or None on failure."""
    found: list[Any] = []
    for _ in range(runs):
        done = subprocess.run(
            [sys.executable, "-c", code], capture_output=True, text=True, check=False
        )
        if done.returncode:
            return None
        found.append(json.loads(done.stdout))
    return [min(column) for column in zip(*found, strict=True)]


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else RUNS
    print("| Deployment | First start | Later starts | Memory |\n|---|---:|---:|---:|")
    for name, what in _SERVERS.items():
        figures = best_run(_START.replace("{what}", what), runs)
        assert figures is not None, f"{what} does not start"
        first, second, megabytes = figures
        print(f"| {name} | {first:.2f} s | {second:.2f} s | {megabytes:.0f} MB |", flush=True)
    figures = best_run(_EMULATOR, runs)
    if figures is not None:
        print(f"| mongomock, import and first `find` | {figures[0]:.2f} s | {figures[1]:.2f} s | |")
    figures = best_run(_JAVA, runs)
    if figures is not None:
        row = (
            "| mongo-java-server and its JVM (no replica sets) | {:.2f} s | {:.2f} s | {:.0f} MB |"
        )
        print(row.format(*figures))


if __name__ == "__main__":
    main()
