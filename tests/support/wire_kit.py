"""Builders for wire protocol messages that only clients send."""

from __future__ import annotations

import json
import socket
import struct
from contextlib import ExitStack

from psdb_base.documents.repeated_names import from_pairs
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.extjson import from_json
from psdb_wire.frames import BODY_AT, build_op_msg


def build_op_query(request_id: int, collection: str, query: bytes, count: int = -1) -> bytes:
    """Build a single-document OP_QUERY, as drivers send for the initial handshake."""
    name = collection.encode() + b"\0"
    length = 20 + len(name) + 8 + len(query)
    head = struct.pack("<iiiii", length, request_id, 0, 2004, 0)
    return head + name + struct.pack("<ii", 0, count) + query


def parse_exactly(text):
    """Parse Extended JSON, and keep what PyMongo loses: repeated names, symbols and undefined."""
    return from_json(json.loads(text, object_pairs_hook=from_pairs))


class ExactClient(ExitStack):
    """A connection that uses the lossless codec instead of PyMongo's."""

    def __init__(self, port, host="127.0.0.1"):
        super().__init__()
        self._socket = self.enter_context(socket.create_connection((host, port), 60))
        self._replies = self.enter_context(self._socket.makefile("rb"))
        self.exchange("admin", {"hello": 1})

    def exchange(self, db, command, sequences=()):
        """Return the BSON of the reply. The fields in `sequences` are sent outside the body."""
        body = command | {"$db": db}
        sections = [(name, [encode(each) for each in body.pop(name)]) for name in sequences]
        self._socket.sendall(build_op_msg(1, 0, encode(body), sequences=sections))
        if not (size := self._replies.read(4)):
            raise ConnectionResetError
        return self._replies.read(int.from_bytes(size, "little") - 4)[BODY_AT - 4 :]

    def run(self, text, db="t"):
        """Run a command that is written in Extended JSON, and decode its reply losslessly."""
        return decode(self.exchange(db, parse_exactly(text)))
