"""Null server: answers every message with a canned reply, as a baseline for the benchmarks.

    python bench/null_server.py PORT [--times] [--sync FILE]

It prints the port that it listens on, and parses only a message's length, request ID and command
name. With `--times`, replies include a cluster time, which drivers then send back as they do to a
router or a replica set. With `--sync`, each insert overwrites 400 bytes of a preallocated file and
flushes them, which is the cheapest possible durable write.
"""

from __future__ import annotations

import asyncio
import os
import struct
import sys
from itertools import cycle
from pathlib import Path
from typing import cast

import bson

_OPENING = struct.Struct("<iii")
_OP_MSG = 2013
_BODY_START = 21

_HELLO = bson.encode(
    {
        "helloOk": True,
        "ismaster": True,
        "isWritablePrimary": True,
        "msg": "isdbgrid",
        "maxBsonObjectSize": 16 * 1024 * 1024,
        "maxMessageSizeBytes": 48_000_000,
        "maxWriteBatchSize": 100_000,
        "logicalSessionTimeoutMinutes": 30,
        "minWireVersion": 0,
        "maxWireVersion": 25,
        "readOnly": False,
        "ok": 1.0,
    }
)
_OK = bson.encode({"ok": 1.0})
_DOCUMENT = {"_id": 1, "name": "a name", "value": 12345, "tags": ["a", "b"], "nested": {"x": 1.5}}
_CURSOR = bson.encode(
    {"cursor": {"firstBatch": [_DOCUMENT], "id": bson.Int64(0), "ns": "bench.c"}, "ok": 1.0}
)
_INSERTED = bson.encode({"n": 1, "ok": 1.0})

# Replies by command name, which is the name of the body's first element.
_REPLIES = {
    b"aggregate": _CURSOR,
    b"find": _CURSOR,
    b"hello": _HELLO,
    b"insert": _INSERTED,
    b"isMaster": _HELLO,
    b"ismaster": _HELLO,
    b"update": bson.encode({"n": 1, "nModified": 1, "ok": 1.0}),
}
_TIME = bson.Timestamp(1_700_000_000, 1)
_TIMES = {
    "$clusterTime": {
        "clusterTime": _TIME,
        "signature": {"hash": bytes(20), "keyId": bson.Int64(0)},
    },
    "operationTime": _TIME,
}


def _op_msg(response_to: int, body: bytes) -> bytes:
    head = struct.pack("<iiiiIB", _BODY_START + len(body), 0, response_to, _OP_MSG, 0, 0)
    return head + body


def _op_reply(response_to: int, body: bytes) -> bytes:
    head = struct.pack("<iiiiiqii", 36 + len(body), 0, response_to, 1, 8, 0, 0, 1)
    return head + body


class NullProtocol(asyncio.Protocol):
    def __init__(self) -> None:
        self._held = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Answer every complete message."""
        if self._held:
            data = self._held + data
        position = 0
        while len(data) - position >= _BODY_START:
            length, request_id, _ = _OPENING.unpack_from(data, position)
            if len(data) - position < length:
                break
            self._answer(data, position, request_id)
            position += length
        self._held = data[position:]

    def _answer(self, data: bytes, start: int, request_id: int) -> None:
        if data[start + 12 : start + 14] != b"\xdd\x07":
            self._transport.write(_op_reply(request_id, _HELLO))
            return
        name = start + _BODY_START + 5
        body = _REPLIES.get(data[name : data.index(0, name)], _OK)
        self._transport.write(_op_msg(request_id, body))


class SyncingProtocol(NullProtocol):
    """A connection whose inserts wait for a disk flush."""

    line, lines = b"x" * 400, 2500
    places = cycle(range(0, len(line) * lines, len(line)))
    descriptor = -1

    @classmethod
    def open(cls, path: Path) -> None:
        """Preallocate in small writes: large ones make Linux use large folios, slow to flush."""
        cls.descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        for _ in range(cls.lines):
            os.write(cls.descriptor, cls.line)
        os.fsync(cls.descriptor)

    def _answer(self, data: bytes, start: int, request_id: int) -> None:
        if data.startswith(b"insert\0", start + _BODY_START + 5):
            os.pwrite(self.descriptor, self.line, next(self.places))
            os.fdatasync(self.descriptor)
        super()._answer(data, start, request_id)


async def main(port: int) -> None:
    protocol = NullProtocol
    if "--sync" in sys.argv:
        protocol = SyncingProtocol
        protocol.open(Path(sys.argv[sys.argv.index("--sync") + 1]))
    loop = asyncio.get_running_loop()
    server = await loop.create_server(protocol, "127.0.0.1", port)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    import uvloop

    if "--times" in sys.argv:
        _OK = bson.encode(bson.decode(_OK) | _TIMES)
        _REPLIES = {name: bson.encode(bson.decode(one) | _TIMES) for name, one in _REPLIES.items()}
    uvloop.run(main(int(sys.argv[1]) if len(sys.argv) > 1 else 0))
