"""The peak memory of each server while clients send more than the deployment can commit.

    python bench/overload.py [LOAD ...] [--scale 10] [--router] [--seconds 30]

Members have a cache of 256 MB. `--scale` multiplies the clients, and `--router` puts a router in
front of the set. The exit code is 1 if a server reaches 800 MB, or if a write fails or is missing.

bulk     Three members. 16 clients each send one insertMany of 400 documents of 100 KB.
replace  Two members with 8 Mbit/s between them, for `--seconds`. 100 clients replace 50 documents
         of 100 KB, with a `wtimeout` of 20 ms.
insert   The same link. 30 clients each insert 23 documents of 500 KB, with that `wtimeout`.
"""

from __future__ import annotations

import argparse
import asyncio
import struct
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import bson
import psutil
from pymongo import MongoClient

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

from support.servers import Server  # noqa: E402
from support.waiting import wait_until  # noqa: E402

TARGET_MB = 800
CLIENTS = {"bulk": 16, "replace": 100, "insert": 30}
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
    reader: Reader, writer: Writer, command: dict[str, Any], name: str = "", *documents: bytes
) -> dict[str, Any]:
    """Send a command as PyMongo does, but without building its message in memory."""
    head, size = b"\0" + bson.encode({**command, "$db": "load"}), sum(map(len, documents))
    if name:
        head += struct.pack("<bi", 1, 5 + len(name) + size) + name.encode() + b"\0"
    writer.write(struct.pack("<5i", 20 + len(head) + size, 1, 0, 2013, 0) + head)
    for document in documents:
        writer.write(document)
        await writer.drain()
    length = int.from_bytes(await reader.readexactly(4), "little")
    reply = bson.decode((await reader.readexactly(length - 4))[17:])
    if not reply["ok"] or reply.get("n", 0) != len(documents):
        raise RuntimeError(reply)
    return reply


async def client(load: str, number: int, port: int, link: Link) -> int:
    """Run one client, and return the number of documents that it has written."""
    stream, count = await asyncio.open_connection("127.0.0.1", port), 0
    await send(*stream, {"hello": 1})
    if load == "bulk":
        documents = [bson.encode({"text": "x" * 100_000})] * 400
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

    ports = [start(f"m{n}", "shardsvr", "--replSet", "rs") for n in range(2 + (load == "bulk"))]
    link, port = Link(ports[1]), ports[0]
    if load != "bulk":
        proxy = await asyncio.start_server(link.serve, "127.0.0.1", 0)
        ports[1] = proxy.sockets[0].getsockname()[1]
    if options.router:
        port = start("router", "router", "--configdb", f"127.0.0.1:{start('config', 'configsvr')}")
    front = stack.enter_context(await asyncio.to_thread(form, servers, ports))
    processes = {
        name: psutil.Process(one.process.pid) for name, one in servers.items() if one.process
    }
    peaks, began, link.is_slow = dict.fromkeys(servers, 0), time.monotonic(), True
    count = CLIENTS[load] * options.scale
    clients = asyncio.gather(*(client(load, number, port, link) for number in range(count)))
    while not clients.done():
        await asyncio.sleep(0.02)
        link.is_slow = time.monotonic() - began < options.seconds
        for name, process in processes.items():
            peaks[name] = max(peaks[name], process.memory_info().rss // 10**6)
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
    parser.add_argument("loads", nargs="*", default=list(CLIENTS), help=", ".join(CLIENTS))
    parser.add_argument("--scale", type=int, default=1, help="a factor for the number of clients")
    parser.add_argument("--router", action="store_true", help="send the load through a router")
    parser.add_argument("--seconds", type=float, default=30, help="until the link recovers")
    options, failed = parser.parse_args(), False
    for load in options.loads:
        with ExitStack() as stack:
            failed |= not asyncio.run(measure(load, options, stack))
    return int(failed)


if __name__ == "__main__":
    raise SystemExit(main())
