"""The peak memory of each server while clients leave state behind.

    python bench/retention.py [LOAD ...] [--scale 10] [--router] [--members 2]

Members have a cache of 256 MB. `--scale` multiplies the work, and `--router` puts a router in front
of the set. The exit code is 1 if a server reaches 800 MB, or if a reply is wrong.

results      3,000 sessions each run a retryable findAndModify that returns 200 KB. The primary is
             then killed and restarted, and every hundredth write is retried.
snapshot     A cursor with read concern `snapshot` is idle while 10 MB are rewritten 80 times.
transaction  The same with an idle transaction.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
import uuid
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import psutil
from bson import Binary, Int64
from overload import TARGET_MB, form
from pymongo import MongoClient

from support import servers
from support.servers import RawClient, Server
from support.waiting import wait_until


class Deployment:
    """A replica set, possibly behind a router. Its client chooses its own session ids."""

    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self._stack, self._root = stack, Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.servers: dict[str, Server] = {}
        ports = [
            self._start(f"m{n}", "shardsvr", "--replSet", "rs") for n in range(options.members)
        ]
        if options.router:
            self._start(
                "router", "router", "--configdb", f"127.0.0.1:{self._start('config', 'configsvr')}"
            )
        form(self.servers, ports).close()
        self._connect()

    def _start(self, name: str, *words: str) -> int:
        path = self._root / name
        stored = () if name == "router" else ("--dbpath", str(path), "--cacheSizeMB", "256")
        server = self.servers[name] = Server([*words, *stored], path)
        server.start()
        self._stack.callback(server.kill)
        return server.port

    def _connect(self) -> None:
        self._wire = RawClient(
            ("127.0.0.1", self.servers.get("router", self.servers["m0"]).port), 600
        )
        self._stack.callback(self._wire.close)
        self.run(hello=1)

    def run(self, *allowed_codes: int, **command: Any) -> dict[str, Any]:
        reply = self._wire.command({**command, "$db": "load"})
        if "writeErrors" in reply or not (reply["ok"] or reply["code"] in allowed_codes):
            raise RuntimeError(reply)
        return reply

    def restart_primary(self) -> None:
        primary = self.servers["m0"]
        primary.kill()
        primary.start()
        with MongoClient[Any](primary.uri, directConnection=True) as client:
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        self._connect()


def new_session() -> dict[str, Any]:
    return {"lsid": {"id": Binary.from_uuid(uuid.uuid4())}, "txnNumber": Int64(1)}


def results(deployment: Deployment, scale: int) -> str:
    document = {"_id": 100, "n": 0, "text": "x" * 200_000}
    deployment.run(insert="c", documents=[document])
    write = {"findAndModify": "c", "query": {"_id": 100}, "update": {"$inc": {"n": 1}}}
    sessions = [new_session() for _ in range(3000 * scale)]
    for number, session in enumerate(sessions):
        deployment.run(**write, **session)
        if number % 100:
            deployment.run(endSessions=[session["lsid"]])
    began = time.monotonic()
    deployment.restart_primary()
    seconds = time.monotonic() - began
    for number in range(0, len(sessions), 100):
        if deployment.run(**write, **sessions[number])["value"] != document | {"n": number}:
            raise RuntimeError(f"the retry of write {number} has another result")
    return f"restart in {seconds:.0f} s"


def idle_reader(deployment: Deployment, scale: int, *, in_transaction: bool) -> str:
    deployment.run(insert="other", documents=[{"n": 0, "text": "x" * 100_000}] * 100)
    session = new_session() | {"autocommit": False} if in_transaction else {}
    start = {"startTransaction": True} if session else {"readConcern": {"level": "snapshot"}}
    cursor = deployment.run(find="c", batchSize=0, **session, **start)["cursor"]["id"]
    waits = []
    for _ in range(80 * scale):
        deployment.run(update="other", updates=[{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}])
        began = time.monotonic()
        deployment.run(insert="c", documents=[{}])
        waits.append(time.monotonic() - began)
    reply = deployment.run(239, 251, getMore=cursor, collection="c", **session)
    if reply["ok"] and len(reply["cursor"]["nextBatch"]) != 50:
        raise RuntimeError("the snapshot has changed")
    return (
        f"inserts take {median(waits):.3f} s, at most {max(waits):.3f} s; "
        f"the reader gets {reply.get('codeName', 'its documents')} {reply.get('errorLabels', [])}"
    )


LOADS = {
    "results": results,
    "snapshot": partial(idle_reader, in_transaction=False),
    "transaction": partial(idle_reader, in_transaction=True),
}


async def measure(load: str, deployment: Deployment, scale: int) -> bool:
    """Run a load, print the peaks, and return whether it met the target."""
    peaks = dict.fromkeys(deployment.servers, 0)
    work = asyncio.create_task(asyncio.to_thread(LOADS[load], deployment, scale))
    while not work.done():
        await asyncio.sleep(0.02)
        for name, server in deployment.servers.items():
            with suppress(psutil.NoSuchProcess):  # during a restart
                if process := server.process:
                    size = psutil.Process(process.pid).memory_info().rss // 10**6
                    peaks[name] = max(peaks[name], size)
    print(f"{load}: {work.result()}; peaks in MB: {peaks}", flush=True)
    return max(peaks.values()) < TARGET_MB


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("loads", nargs="*", default=list(LOADS), help=", ".join(LOADS))
    parser.add_argument("--scale", type=int, default=1, help="a factor for the work")
    parser.add_argument("--router", action="store_true", help="send the load through a router")
    parser.add_argument("--members", type=int, default=1, help="the size of the replica set")
    servers.START_SECONDS_MAX = 600  # startup verifies gigabytes of stored results
    options, failed = parser.parse_args(), False
    for load in options.loads:
        with ExitStack() as stack:
            failed |= not asyncio.run(measure(load, Deployment(options, stack), options.scale))
    return int(failed)


if __name__ == "__main__":
    raise SystemExit(main())
