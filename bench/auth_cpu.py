"""Server CPU time per request under `--auth`, relative to another checkout.

    .venv/bin/python bench/auth_cpu.py PATH_TO_OTHER_CHECKOUT

The two servers receive the same requests in alternating rounds. A ratio below 1 means that this
checkout is cheaper.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.collection import Collection

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from support.servers import ROOT, Server  # noqa: E402

ROUNDS = 30
REQUESTS = 200
DOCUMENTS = 1000
WORK: dict[str, Callable[[Collection[Any], int], object]] = {
    "find_one by _id": lambda things, n: things.find_one({"_id": n % DOCUMENTS}),
    "find_one by an index": lambda things, n: things.find_one({"key": n % DOCUMENTS}),
    "find_one, the same": lambda things, _n: things.find_one({"key": 7}),
    "insert_one": lambda things, n: things.insert_one({"key": -n}),
}


def cpu_ns(server: Server) -> int:
    assert server.process is not None
    threads = Path(f"/proc/{server.process.pid}/task").glob("*/schedstat")
    return sum(int(path.read_text().split()[0]) for path in threads)


def start(stack: ExitStack, role: str, tree: Path) -> tuple[Server, Collection[Any]]:
    dbpath = Path(stack.enter_context(tempfile.TemporaryDirectory()), "data")
    server = Server([role, "--auth", "--dbpath", str(dbpath)], dbpath, tree=tree)
    server.program = ("-P", "-m", "psdb")  # A new interpreter on both sides, not a fork on one.
    stack.enter_context(server)
    with MongoClient(server.uri) as first:
        first.admin.command("createUser", "ada", pwd="p", roles=["readWriteAnyDatabase"])
    things = stack.enter_context(MongoClient(server.uri, username="ada", password="p")).shop.things
    things.insert_many({"_id": n, "key": n} for n in range(DOCUMENTS))
    things.create_index("key")
    return server, things


def main(other: Path) -> None:
    for role in ("up", "shardsvr"):
        with ExitStack() as stack:
            sides = [start(stack, role, tree) for tree in (ROOT, other)]
            for name, request in WORK.items():
                ratios = []
                for turn in range(ROUNDS):
                    used = []
                    for server, things in sides:
                        before = cpu_ns(server)
                        for n in range(turn * REQUESTS, (turn + 1) * REQUESTS):
                            request(things, n)
                        used.append(cpu_ns(server) - before)
                    ratios.append(used[0] / used[1])
                print(f"psdb {role:9} {name:22} {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
