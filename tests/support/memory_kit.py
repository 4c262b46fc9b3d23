"""Workloads and servers for memory leak tests."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from support.servers import Server
from support.waiting import wait_until

CLIENTS = 4
PROBE = Path(__file__).parent / "garbage_probe.py"


def _failing(things: Any, large: str) -> tuple[Callable[[], Any], ...]:
    """Return commands that fail, each of which carries a large string."""
    run = things.database.command
    return (
        lambda: things.insert_one({"_id": 1, "text": large}),
        lambda: things.insert_one({"_id": 300, "n": 2, "text": large}),
        lambda: things.insert_many([{"_id": 1, "text": large}, {"_id": 1}], ordered=False),
        lambda: things.update_one({"_id": 2}, {"$set": {"text": large}, "$inc": {"text": 1}}),
        lambda: things.update_one({"_id": 2}, {"$set": {"text": large}, "$push": {"n": 1}}),
        lambda: things.update_many({"n": {"$gt": 2}}, {"$set": {"text": large, "n": 1}}),
        lambda: things.delete_one({"text": large, "$nothing": 1}),
        lambda: things.find_one({"text": large, "$nothing": 1}),
        lambda: things.find_one_and_update({"_id": 2}, {"$set": {"text": large, "_id": 3}}),
        lambda: list(things.aggregate([{"$match": {"text": large}}, {"$nothing": {}}])),
        lambda: list(things.aggregate([{"$set": {"a": {"$divide": ["$n", 0]}, "b": large}}])),
        lambda: list(things.find({"$where": "while (true) {}"}, comment=large, max_time_ms=50)),
        lambda: things.count_documents({"$expr": {"$toInt": {"$concat": ["x", large]}}}),
        lambda: things.create_index([("text", 0)], name="x", comment=large),
        lambda: run("getMore", 12345, collection="things", comment=large),
        lambda: run("create", "things", capped=True, size=4096, comment=large),
        lambda: run("find", "things", filter={"text": large}, nothing=1),
        lambda: run("nothing", large),
    )


def visit(client: MongoClient[Any], size: int, name: str) -> None:
    """Send commands of `size` bytes, most of which fail, abandon cursors, and drop the database."""
    things = client[name].things
    large = "x" * size
    things.insert_one({"_id": 1, "text": large})
    things.insert_many([{"_id": one, "n": one} for one in range(2, 200)])
    things.create_index("n", unique=True)
    for number, command in enumerate(_failing(things, large)):
        try:
            command()
        except PyMongoError:
            continue
        raise AssertionError(f"command {number} succeeded, which has to fail")
    things.update_one({"_id": 2}, {"$set": {"text": large}})
    assert things.find_one({"text": large, "_id": 2}) is not None
    # The driver does not know about these cursors, so the server has to release them.
    for _ in range(3):
        things.database.command("find", "things", filter={"text": {"$ne": "y"}}, batchSize=1)
    client.drop_database(name)


class Visitors:
    """Several clients that run `visit` concurrently, in rounds."""

    def __init__(self, uri: str) -> None:
        self._clients: list[MongoClient[Any]] = [
            MongoClient(uri, serverSelectionTimeoutMS=10_000) for _ in range(CLIENTS)
        ]
        self._pool = ThreadPoolExecutor(CLIENTS)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        for client in self._clients:
            client.close()
        self._pool.shutdown(cancel_futures=True)

    def round(self, size: int) -> None:
        """Run `visit` once per client, then force a checkpoint."""

        def one(number: int) -> None:
            visit(self._clients[number], size, f"memory{number}")

        list(self._pool.map(one, range(CLIENTS)))
        self._clients[0].admin.command("fsync", 1)


class ProbedServer(Server):
    """A server that runs under `garbage_probe.py`."""

    def __init__(self, arguments: list[str], dbpath: Path) -> None:
        super().__init__(arguments, dbpath)
        self._reports = dbpath.parent / f"{dbpath.name}.garbage"
        self.program = (str(PROBE), str(self._reports))

    def garbage(self) -> dict[str, Any]:
        """Return the report on the cyclic garbage created since the previous call."""
        assert self.process is not None
        before = self._lines()
        self.process.send_signal(signal.SIGUSR2)
        wait_until(lambda: len(self._lines()) > len(before), "the probe reports")
        report: dict[str, Any] = json.loads(self._lines()[-1])
        return report

    def _lines(self) -> list[str]:
        if not self._reports.exists():
            return []
        return self._reports.read_text(encoding="utf-8").split("\n")[:-1]
