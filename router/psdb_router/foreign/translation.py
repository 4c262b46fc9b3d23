"""Translates commands for another engine, and that engine's replies into a shard's format."""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH
from psdb_server.dispatch.replies import close_body, document_elements

_CLUSTER_FIELDS: Final = frozenset(
    {"$audit", "$client", "$clusterTime", "recoveryToken", "runtimeConstants", ORIGINAL_SHAPE_HASH}
)
_ENGINE_FIELDS: Final = frozenset(
    {
        "$clusterTime",
        "$configTime",
        "$topologyTime",
        "electionId",
        "opTime",
        "operationTime",
        "recoveryToken",
        "topologyVersion",
    }
)


def command_for(body: Document, engine: Document, mask: int) -> Document:
    """Return a command without the fields that are internal or that the engine lacks."""
    command = {name: value for name, value in body.items() if name not in _CLUSTER_FIELDS}
    if not engine["replicaSet"]:
        command.pop("txnNumber", None)
    # The parts of a `bulkWrite` share a `txnNumber`; only these fields distinguish a retry.
    if "txnNumber" not in command or "autocommit" in command:
        command.pop("stmtId", None)
        command.pop("stmtIds", None)
    if "lsid" in command:
        command["lsid"] = {"id": command["lsid"]["id"]}
        if not engine["sessions"]:
            del command["lsid"]
    concern = dict(command.pop("readConcern", None) or {})
    if concern.pop("afterClusterTime", None) is not None:
        # The engine has its own clock, but its primary has everything the client has seen.
        command.pop("$readPreference", None)
    if concern:
        command["readConcern"] = concern
    if type(command.get("getMore")) is Int64:
        command["getMore"] = Int64(command["getMore"] ^ mask)
    elif "killCursors" in command and type(command.get("cursors")) is list:
        command["cursors"] = _masked(command["cursors"], mask)
    return command


def reply_elements(body: bytes, mask: int) -> bytes:
    """Return a reply's elements with `ok: 0` or the cursor first, and without the engine's times.

    An engine may number its cursors from 1, so cursor ids are XORed with `mask` to keep them
    unique.
    """
    elements = _elements(body)
    cursor = elements.pop("cursor", None)
    reply = _decoded(*(element for name, element in elements.items() if name not in _ENGINE_FIELDS))
    if reply.pop("ok", 0) != 1:
        return document_elements({"ok": 0.0, **reply})
    for name in ("cursorsKilled", "cursorsNotFound"):
        if name in reply:
            reply[name] = _masked(reply[name], mask)
    head = b""
    if cursor is not None:
        inner = _elements(cursor[len(_CURSOR) :])
        batch = inner.pop("firstBatch", b"") + inner.pop("nextBatch", b"")
        rest = _decoded(*inner.values())
        number = rest.pop("id")
        rest = {"id": Int64(number and number ^ mask), "ns": rest.pop("ns"), **rest}
        head = _CURSOR + close_body(batch + document_elements(rest))
    return head + document_elements({**reply, "ok": 1.0})


_CURSOR: Final = b"\x03cursor\x00"


def _masked(numbers: list[object], mask: int) -> list[object]:
    return [Int64(number ^ mask) if type(number) is Int64 else number for number in numbers]


def _elements(raw: bytes) -> dict[str, bytes]:
    return {
        name: b"%c%b\x00%b" % (kind, name.encode(), value)
        for name, kind, value in bson_codec.fields(raw)
    }


def _decoded(*elements: bytes) -> Document:
    return bson_codec.decode(close_body(b"".join(elements)))
