"""Reads all data of a server through its commands, as a value that can be stored and compared.

Documents are compared by their bytes on the wire, so that decoding cannot hide a difference.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Awaitable, Callable
from typing import Any

import bson
from bson import json_util
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.int64 import Int64
from bson.raw_bson import RawBSONDocument

Document = dict[str, Any]
Ask = Callable[[str, Document], Awaitable[bytes]]
"""Sends a command to a database and returns the reply's BSON, even for an error."""

RAW = CodecOptions(document_class=RawBSONDocument)
ANY_DATE = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
INTERNAL = ("admin", "config", "local")
PASSING = frozenset(
    (
        "$clusterTime",
        "$configTime",
        "$gleStats",
        "$topologyTime",
        "electionId",
        "retriedStmtId",
        "retriedStmtIds",
        "lastCommittedOpTime",
        "operationTime",
        "opTime",
    )
)
"""Reply fields that vary between requests and do not describe the data."""
CATALOG = ("chunks", "collections", "databases", "shards", "tags")
"""The collections of `config` that describe the placement of sharded data."""


class Refused(AssertionError):
    """A command failed."""


async def ask_for(ask: Ask, db: str, command: Document) -> Document:
    """Run a command. Raises Refused if it fails."""
    reply = bson.decode(await ask(db, command), ANY_DATE)
    if reply["ok"] != 1 or "writeErrors" in reply or "writeConcernError" in reply:
        raise Refused(f"{db}: {command}: {reply}"[:2000])
    return reply


async def documents_of(ask: Ask, db: str, command: Document) -> list[bytes]:
    """Return the BSON of each document that a command's cursor gives."""
    reply = bson.decode(await ask(db, command), RAW)
    if reply["ok"] != 1:
        raise Refused(f"{db}: {command}: {bson.decode(reply.raw, ANY_DATE)}")
    cursor = reply["cursor"]
    found = [one.raw for one in cursor["firstBatch"]]
    while cursor["id"]:
        name = cursor["ns"].partition(".")[2]
        more = await ask(db, {"getMore": Int64(cursor["id"]), "collection": name})
        cursor = bson.decode(more, RAW)["cursor"]
        found += [one.raw for one in cursor["nextBatch"]]
    return found


def readable(value: Any) -> Any:
    """Return a value as canonical Extended JSON."""
    return json.loads(json_util.dumps(value, json_options=json_util.CANONICAL_JSON_OPTIONS))


def label(document: bytes) -> str:
    """Name a document by its `_id` and the hash of all its bytes."""
    hashed = hashlib.blake2b(document, digest_size=10).hexdigest()
    return f"{hashed} {json.dumps(readable(bson.decode(document, ANY_DATE).get('_id')))[:60]}"


async def collection_of(ask: Ask, db: str, row: Document, *, ordered: bool) -> Document:
    """Describe a collection: its options, its indexes, each document."""
    name = row["name"]
    labels = [label(one) for one in await documents_of(ask, db, {"find": name})]
    found: Document = {
        "type": row["type"],
        "options": readable(row["options"]),
        "info": readable(row["info"]),
        "documents": labels if ordered and row["type"] == "collection" else sorted(labels),
    }
    if row["type"] != "view":
        indexes = await documents_of(ask, db, {"listIndexes": name})
        found["indexes"] = [readable(bson.decode(one, ANY_DATE)) for one in indexes]
        for index in found["indexes"]:
            if index.get("clustered"):  # version 0.1.0 listed this only among the options
                index.pop("expireAfterSeconds", None)
    return found


async def contents(ask: Ask, *, sharded: bool = False) -> Document:
    """Describe all user data: databases, collections and settings.

    Args:
        ask: Sends a command to the server.
        sharded: The cluster has several shards, so chunks are compared and document order is not.
    """
    listed = await ask_for(ask, "admin", {"listDatabases": 1, "nameOnly": True})
    names = [row["name"] for row in listed["databases"] if row["name"] not in INTERNAL]
    found: Document = {}
    for db in sorted(names):
        for one in await documents_of(ask, db, {"listCollections": 1}):
            row = bson.decode(one, ANY_DATE)
            if row["name"].startswith("system."):
                continue  # made of the other rows
            found[f"{db}.{row['name']}"] = await collection_of(ask, db, row, ordered=not sharded)
    for command in (
        {"getClusterParameter": "*"},
        {"getDefaultRWConcern": 1},
        {"getParameter": 1, "featureCompatibilityVersion": 1},
    ):
        reply = await ask_for(ask, "admin", command)
        kept = {
            key: value
            for key, value in reply.items()
            if key not in PASSING | {"localUpdateWallClockTime"}
        }
        found[f"reply to {next(iter(command))}"] = readable(kept)
    if sharded:
        for name in CATALOG:
            rows = await documents_of(ask, "config", {"find": name})
            found[f"config.{name}"] = sorted(
                json.dumps(readable(bson.decode(row, ANY_DATE)), sort_keys=True) for row in rows
            )
    return found


async def validated(ask: Ask, found: Document) -> list[str]:
    """Return the collections of `contents` that fail validation."""
    wrong = []
    for ns, row in found.items():
        if isinstance(row, dict) and row.get("type") == "collection":
            db, _, name = ns.partition(".")
            reply = await ask_for(ask, db, {"validate": name, "full": True})
            if not reply["valid"]:
                wrong.append(f"{ns}: {reply}")
    return wrong


async def answer(ask: Ask, command: Document) -> Any:
    """Run a retryable write and return the reply fields that describe the data."""
    reply = bson.decode(await ask("shop", command), ANY_DATE)
    return readable({key: value for key, value in reply.items() if key not in PASSING})
