"""The peak memory of each server, and the wait of a bystander, while other clients overload it.

    python bench/overload.py [LOAD ...] [--scale 10] [--router] [--seconds 30]

Members have a cache of 256 MB. `--scale` multiplies the clients, and `--router` puts a router in
front of the set. The exit code is 1 if a server reaches 800 MB, or if a write fails or is missing.

bulk     Three members. 16 clients each send one insertMany of 400 documents of 100 KB.
replace  Two members with 8 Mbit/s between them, for `--seconds`. 100 clients replace 50 documents
         of 100 KB, with a `wtimeout` of 20 ms.
insert   The same link. 30 clients each insert 23 documents of 500 KB, with that `wtimeout`.

In the other loads, the clients are held up for `--seconds`:

concern  One of three members is down. Four clients each insert 12 MB with `w: 3`.
shard    One of two shards is down. 18 clients each send it 8 MB. This load always has a router.
lock     45 updates of 1 MB wait for an idle transaction.
upload   Two clients each send 30 MB at 1.5 MB/s.
download Twenty clients each read 15 MB at 250 KB/s.

Meanwhile, a bystander reads by `_id` and inserts 100 KB in another database, on a healthy shard.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import multiprocessing
import struct
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import bson
import pymongo
from pymongo import MongoClient

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

from support.servers import Server  # noqa: E402
from support.waiting import wait_until  # noqa: E402

TARGET_MB = 800
CLIENTS = {"bulk": 16, "replace": 100, "insert": 30}
HELD_CLIENTS = {"concern": 4, "shard": 18, "lock": 45, "upload": 2, "download": 20}
MEMBERS = {"bulk": 3, "replace": 2, "insert": 2, "concern": 3}
DOCUMENT = bson.encode({"text": "x" * 100_000})
SHORT_WTIMEOUT = {"writeConcern": {"w": "majority", "wtimeout": 20}}
LINK_BYTES_PER_SECOND = 1_000_000
Reader, Writer = asyncio.StreamReader, asyncio.StreamWriter


class Link:
    """A proxy in front of a member. Its connections share one bandwidth while it `is_slow`."""

    def __init__(self, port: int) -> None:
        self.port, self.is_slow, self._turn = port, False, asyncio.Lock()

    async def serve(self, reader: Reader, writer: Writer) -> None:
        with suppress(OSError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
            await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

    async def _copy(self, reader: Reader, writer: Writer) -> None:
        with suppress(OSError):
            while data := await reader.read(2**14 if self.is_slow else 2**20):
                if self.is_slow:
                    async with self._turn:
                        await asyncio.sleep(len(data) / LINK_BYTES_PER_SECOND)
                writer.write(data)
                await writer.drain()
        writer.close()


async def send(
    reader: Reader,
    writer: Writer,
    command: dict[str, Any],
    name: str = "",
    *documents: bytes,
    speed: float = math.inf,
) -> dict[str, Any]:
    """Send a command without building its message and at `speed` bytes a second."""
    head, size = b"\0" + bson.encode({**command, "$db": "load"}), sum(map(len, documents))
    if name:
        head += struct.pack("<bi", 1, 5 + len(name) + size) + name.encode() + b"\0"
    writer.write(struct.pack("<5i", 20 + len(head) + size, 1, 0, 2013, 0) + head)
    for document in documents:
        writer.write(document)
        await writer.drain()
        await asyncio.sleep(len(document) / speed)
    missing, pieces = int.from_bytes(await reader.readexactly(4), "little") - 4, []
    while missing:
        pieces.append(await reader.readexactly(min(missing, 2**16)))
        missing -= len(pieces[-1])
        await asyncio.sleep(len(pieces[-1]) / speed)
    reply = bson.decode(b"".join(pieces)[17:])
    if not reply["ok"] or reply.get("n", 0) != len(documents):
        raise RuntimeError(reply)
    return reply


async def client(load: str, number: int, port: int, link: Link) -> int:
    """Run one client, and return the number of documents that it has written."""
    stream, count = await asyncio.open_connection("127.0.0.1", port), 0
    await send(*stream, {"hello": 1})
    if load == "bulk":
        documents = [DOCUMENT] * 400
        count = (await send(*stream, {"insert": "c"}, "documents", *documents))["n"]
    while load == "replace" and link.is_slow:
        new = {"text": f"{number:05}{count:05}" * 10_000}
        update = bson.encode({"q": {"_id": (number + count) % 50}, "u": new})
        count += (await send(*stream, {"update": "c", **SHORT_WTIMEOUT}, "updates", update))["n"]
    while load == "insert" and count < 23:
        document = bson.encode({"text": "x" * 500_000})
        count += (await send(*stream, {"insert": "c", **SHORT_WTIMEOUT}, "documents", document))[
            "n"
        ]
    stream[1].close()
    return count


async def held_client(load: str, port: int) -> None:
    """Send one request that is held up."""
    stream = await asyncio.open_connection("127.0.0.1", port)
    await send(*stream, {"hello": 1})
    if load == "concern":
        await send(
            *stream, {"insert": "c", "writeConcern": {"w": 3}}, "documents", *[DOCUMENT] * 120
        )
    elif load == "shard":
        with suppress(RuntimeError):  # FailedToSatisfyReadPreference (133)
            await send(*stream, {"insert": "c"}, "documents", *[DOCUMENT] * 80)
    elif load == "lock":
        update = bson.encode({"q": {"_id": 1}, "u": {"$set": {"text": "x" * 10**6}}})
        await send(*stream, {"update": "c"}, "updates", update)
    elif load == "upload":
        await send(*stream, {"insert": "c"}, "documents", *[DOCUMENT] * 300, speed=1.5e6)
    else:
        await send(*stream, {"find": "c", "batchSize": 200}, speed=250e3)


def obstruct(
    load: str, front: MongoClient[Any], servers: dict[str, Server], stack: ExitStack
) -> None:
    """Create the bystander's collection, and then the condition that holds up the other clients."""
    front.other.c.insert_one({"_id": 0})
    if load == "concern":
        servers["m2"].kill()
    elif load == "shard":
        host = f"127.0.0.1:{servers['doomed'].port}"
        with MongoClient[Any](host, directConnection=True) as doomed:
            doomed.admin.command(
                "replSetInitiate", {"_id": "doomed", "members": [{"_id": 0, "host": host}]}
            )
        front.admin.command("addShard", f"doomed/{host}")
        front.admin.command("moveChunk", "load.c", find={"_id": 0}, to="doomed")
        front.load.c.find_one()
        servers["doomed"].kill()
    elif load == "lock":
        session = stack.enter_context(front.start_session())
        session.start_transaction()
        front.load.c.update_one({"_id": 1}, {"$set": {"held": True}}, session=session)
    elif load == "download":
        front.load.c.insert_many(bson.decode(DOCUMENT) for _ in range(150))


def bystander(port: int, seconds: float) -> float:
    """Return the longest wait for a request. One that takes over a minute raises an error."""
    longest, end, c = (
        0.0,
        time.monotonic() + seconds,
        MongoClient[Any]("127.0.0.1", port, directConnection=True).other.c,
    )
    while time.monotonic() < end:
        for request, argument in ((c.find_one, {"_id": 0}), (c.insert_one, bson.decode(DOCUMENT))):
            began = time.monotonic()
            with pymongo.timeout(60):
                request(argument)
            longest = max(longest, time.monotonic() - began)
        time.sleep(0.1)
    return longest


async def peaks_during(work: asyncio.Future[Any], servers: dict[str, Server]) -> dict[str, int]:
    """Sample the resident size of each running server, in MB."""
    peaks: dict[str, int] = {}
    while not work.done():
        for name, server in servers.items():
            if server.process is not None and server.process.poll() is None:
                peaks[name] = max(peaks.get(name, 0), server.resident_bytes() // 10**6)
        await asyncio.sleep(0.02)
    return peaks


def form(servers: dict[str, Server], ports: list[int]) -> MongoClient[Any]:
    """Form the deployment, and return a client of its router or primary."""
    rows = [
        {"_id": number, "host": f"127.0.0.1:{port}", "priority": int(number == 0)}
        for number, port in enumerate(ports)
    ]
    with MongoClient[Any](servers["m0"].uri, directConnection=True) as primary:
        primary.admin.command("replSetInitiate", {"_id": "rs", "members": rows})
        wait_until(lambda: primary.admin.command("hello")["isWritablePrimary"])
    front = MongoClient[Any](servers.get("router", servers["m0"]).uri, directConnection=True)
    if "router" in servers:
        front.admin.command("addShard", f"rs/{rows[0]['host']}")
        front.admin.command("shardCollection", "load.c", key={"_id": 1})
    documents = [{"_id": number} for number in range(50)]
    front.load.command("insert", "c", documents=documents, writeConcern={"w": len(rows)})
    return front


async def measure(load: str, options: argparse.Namespace, stack: ExitStack) -> bool:
    """Run a load, print the peaks, and return whether it met the target."""
    root, servers = Path(stack.enter_context(tempfile.TemporaryDirectory())), dict[str, Server]()

    def start(name: str, *words: str) -> int:
        stored = () if name == "router" else ("--dbpath", str(root / name), "--cacheSizeMB", "256")
        servers[name] = Server([*words, *stored], root / name)
        servers[name].start()
        stack.callback(servers[name].kill)
        return servers[name].port

    ports = [start(f"m{n}", "shardsvr", "--replSet", "rs") for n in range(MEMBERS.get(load, 1))]
    link, port = Link(ports[-1]), ports[0]
    if load in ("replace", "insert"):
        proxy = await asyncio.start_server(link.serve, "127.0.0.1", 0)
        ports[1] = proxy.sockets[0].getsockname()[1]
    if load == "shard":
        start("doomed", "shardsvr", "--replSet", "doomed")
    if options.router or load == "shard":
        port = start("router", "router", "--configdb", f"127.0.0.1:{start('config', 'configsvr')}")
    front = stack.enter_context(await asyncio.to_thread(form, servers, ports))
    if load in HELD_CLIENTS:
        obstruct(load, front, servers, stack)
        count = HELD_CLIENTS[load] * options.scale
        # In a thread, the bystander would also wait for this process's interpreter lock.
        process = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
        process.submit(bystander, port, 0).result()
        held = [asyncio.ensure_future(held_client(load, port)) for _ in range(count)]
        waited = asyncio.wrap_future(process.submit(bystander, port, options.seconds))
        peaks = await peaks_during(waited, servers)
        await asyncio.gather(*(task for task in held if task.done()))  # raises their errors
        print(
            f"{load}, {count} clients: longest wait {waited.result():.2f} s; peaks in MB: {peaks}",
            flush=True,
        )
        return max(peaks.values()) < TARGET_MB
    began, link.is_slow = time.monotonic(), True
    asyncio.get_running_loop().call_later(options.seconds, setattr, link, "is_slow", False)
    count = CLIENTS[load] * options.scale
    clients = asyncio.gather(*(client(load, number, port, link) for number in range(count)))
    peaks = await peaks_during(clients, servers)
    written, link.is_slow = sum(clients.result()), False
    await asyncio.to_thread(front.load.c.delete_one, {"_id": 0})  # it commits after all others
    missing = 49 + (0 if load == "replace" else written) - front.load.c.estimated_document_count()
    print(
        f"{load}, {count} clients: {written} writes in {time.monotonic() - began:.0f} s, "
        f"{missing} missing; peaks in MB: {peaks}",
        flush=True,
    )
    return not missing and max(peaks.values()) < TARGET_MB


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    loads = [*CLIENTS, *HELD_CLIENTS]
    parser.add_argument("loads", nargs="*", default=loads, help=", ".join(loads))
    parser.add_argument("--scale", type=int, default=1, help="a factor for the number of clients")
    parser.add_argument("--router", action="store_true", help="send the load through a router")
    parser.add_argument("--seconds", type=float, default=30, help="the duration of the fault")
    options, failed = parser.parse_args(), False
    for load in options.loads:
        with ExitStack() as stack:
            failed |= not asyncio.run(measure(load, options, stack))
    return int(failed)


if __name__ == "__main__":
    raise SystemExit(main())
