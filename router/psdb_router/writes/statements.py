"""The statements of a write command, what they did, and the reply that tells it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.catalog.chunk_map import ChunkRange
from psdb_router.catalog.routing_table import STALE_CODES
from psdb_server.dispatch.replies import write_error

REROUTE_WRITE_CODES: Final = STALE_CODES | {int(Code.WOULD_CHANGE_OWNING_SHARD)}
"""Errors of statements that have done nothing and go out once more."""


@dataclass(slots=True)
class Write:
    """One statement.

    Attributes:
        index: Its number in the client's command.
        kind: `insert`, `update` or `delete`.
        document: The document, or the statement as an update or delete command has it.
        raw: A document's bytes.
        elsewhere: It is an upsert whose document has another shard key than its filter names.
        leaves: It is an update that gives the document to another shard.
        left: Of an update or delete of many that some shards have done: the ranges of keys that it
            is still about.
        of: The row of the collection that these are of.
        former: What was left under each shard key that the collection has had since it began.

    """

    index: int
    kind: str
    document: Document
    raw: bytes = b""
    retarget_upsert: bool = False
    changes_shard: bool = False
    remaining: list[ChunkRange] | None = None
    collection: Any = None
    former_ranges: tuple[Document, ...] = ()

    @property
    def multi(self) -> bool:
        """All matching documents are meant."""
        if self.kind == "update":
            return bool(self.document.get("multi", False))
        return self.kind == "delete" and self.document.get("limit", 0) == 0


@dataclass(slots=True)
class Result:
    """What statements did."""

    inserted: int = 0
    matched: int = 0
    modified: int = 0
    deleted: int = 0
    upserted: list[Document] = field(default_factory=list)
    errors: list[tuple[int, MongoError]] = field(default_factory=list)
    concern_error: Document | None = None
    done: set[int] = field(default_factory=set)


def reply_of(kind: str, result: Result) -> Document:
    """Make the reply of an insert, update or delete command."""
    if kind == "insert":
        reply: Document = {"n": _number(result.inserted)}
    elif kind == "delete":
        reply = {"n": _number(result.deleted)}
    else:
        reply = {
            "n": _number(result.matched + len(result.upserted)),
            "nModified": _number(result.modified),
        }
        if result.upserted:
            reply["upserted"] = result.upserted
    if result.errors:
        reply["writeErrors"] = [write_error(index, error) for index, error in result.errors]
    if result.concern_error is not None:
        reply["writeConcernError"] = result.concern_error
    return reply


def _number(value: int) -> Any:
    return value if value < 2**31 else Int64(value)
