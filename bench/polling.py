"""Server CPU time beside MongoDB 7.0 for the requests that monitoring repeats, as the data grows.

They are those that the dashboard, the health checks and Percona's `mongodb_exporter` send to a
replica set member, and the oplog's size. A write precedes each sample, and the figures are medians.
"""

from __future__ import annotations

import resource
import statistics
from collections.abc import Iterator
from typing import Any

import pairs

SAMPLES = 7
SIZES = ((300, 10_000), (300, 100_000), (3000, 100_000))
"""The number of small collections and of documents in a large one. The log grows with both."""
Command = tuple[str, dict[str, Any]]


def _stage(stage: dict[str, Any]) -> Command:
    return "bench", {"aggregate": "large", "pipeline": [stage], "cursor": {}}


def _oplog_end(direction: int) -> Command:
    return "local", {"find": "oplog.rs", "sort": {"$natural": direction}, "limit": 1}


_WITHOUT_ARGUMENTS = (
    "ping", "hello", "psdbHealth", "serverStatus", "getDiagnosticData", "replSetGetStatus",
    "replSetGetConfig", "currentOp", "buildInfo", "getCmdLineOpts", "top", "listDatabases",
)  # fmt: skip
REQUESTS: dict[str, Command] = {
    **{f"`{name}`": ("admin", {name: 1}) for name in _WITHOUT_ARGUMENTS},
    "`listDatabases`, names only": ("admin", {"listDatabases": 1, "nameOnly": True}),
    "`getLog`": ("admin", {"getLog": "global"}),
    "`getParameter`": ("admin", {"getParameter": 1, "featureCompatibilityVersion": 1}),
    "`listCollections`, names only": ("bench", {"listCollections": 1, "nameOnly": True}),
    "`dbStats`": ("bench", {"dbStats": 1}),
    "`$collStats`": _stage({"$collStats": {"storageStats": {}, "latencyStats": {}}}),
    "`$indexStats`": _stage({"$indexStats": {}}),
    "`collStats` of the oplog": ("local", {"collStats": "oplog.rs"}),
    "`count` of the oplog": ("local", {"count": "oplog.rs"}),
    "First entry of the oplog": _oplog_end(1),
    "Last entry of the oplog": _oplog_end(-1),
}


def growth(step: int) -> Iterator[Command]:
    """Yield the commands that lead to `SIZES[step]`.

    Half of the collections are in the database that the requests name, and a tenth have a TTL.
    """
    before, after = ((0, 0), *SIZES)[step : step + 2]
    for n in range(before[0], after[0]):
        db, name = "bench" if n % 2 else f"customer{n // 20}", f"table{n}"
        index = {"key": {"k": 1}, "name": "k"} | ({} if n % 10 else {"expireAfterSeconds": 3600})
        yield db, {"createIndexes": name, "indexes": [index]}
        yield db, {"insert": name, "documents": [{"k": k} for k in range(20)]}
    for _ in range(before[1], after[1], 1000):
        yield "bench", {"insert": "large", "documents": [{"text": "x" * 200}] * 1000}
    yield "admin", {"fsync": 1}


def samples(side: pairs.Side, db: str, command: dict[str, Any]) -> Iterator[float]:
    for _ in range(SAMPLES):
        side.run(lambda own: own.large.insert_one({}))
        ms, reply = side.run(lambda own: own.client[db].command(command, check=False))
        assert reply["ok"] or reply["codeName"] == "CommandNotFound", reply
        yield ms * reply["ok"]


def measure(sides: list[pairs.Side]) -> dict[str, list[float]]:
    """Return the times of PSDB and MongoDB at each size, with 0 for a command that is absent."""
    rows: dict[str, list[float]] = {}
    for step in range(len(SIZES)):
        for side in sides:
            for db, command in growth(step):
                side.db.client[db].command(command)
        for title, (db, command) in REQUESTS.items():
            for side in sides:
                times = list(samples(side, db, command))
                rows.setdefault(title, []).append(statistics.median(times))
                if "count" in command:
                    rows.setdefault(f"{title}, first after the load", []).append(times[0])
    return rows


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # MongoDB opens each table
    pairs.print_rows(__doc__, measure)
