"""Builders for wire protocol messages that only clients send."""

from __future__ import annotations

import struct


def build_op_query(request_id: int, collection: str, query: bytes) -> bytes:
    """Build a single-document OP_QUERY, as drivers send for the initial handshake."""
    name = collection.encode() + b"\0"
    length = 20 + len(name) + 8 + len(query)
    head = struct.pack("<iiiii", length, request_id, 0, 2004, 0)
    return head + name + struct.pack("<ii", 0, -1) + query
