"""The statements of a write command, their combined result, and the reply built from it."""

from __future__ import annotations

from itertools import filterfalse, islice, repeat
from operator import itemgetter
from typing import Any, Final

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_router.catalog.chunk_map import ChunkRange
from psdb_server.dispatch.error_labels import STALE_CODES
from psdb_server.dispatch.replies import write_error

REROUTE_WRITE_CODES: Final = STALE_CODES | {int(Code.WOULD_CHANGE_OWNING_SHARD)}
"""Write errors of statements that had no effect and that the router sends again."""


class Write(Struct):
    """One statement, with its retry state.

    Attributes:
        index: Its position in the client's command.
        kind: `insert`, `update` or `delete`.
        document: The document to insert, or the update or delete statement.
        raw: The BSON of `document`.
        retarget_upsert: Whether the upserted document's shard key differs from the filter's.
        changes_shard: Whether the update moves its document to another shard.
        remaining: The key ranges that a partly executed multi-write has yet to cover.
        collection: The `config.collections` document to which `remaining` refers.
        former_ranges: The ranges that remained under each earlier shard key, after resharding.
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
        """Whether the statement applies to all matching documents."""
        if self.kind == "update":
            return bool(self.document.get("multi", False))
        return self.kind == "delete" and self.document.get("limit", 0) == 0


class Result(Struct):
    """The combined result of a batch; `done` holds the indexes of the successful statements."""

    inserted: int = 0
    matched: int = 0
    modified: int = 0
    deleted: int = 0
    upserted: list[Document] = field(default_factory=list)
    errors: list[tuple[int, MongoError]] = field(default_factory=list)
    concern_error: Document | None = None
    done: set[int] = field(default_factory=set)
    retried: set[int] = field(default_factory=set)

    def sort(self) -> None:
        """Put the errors and upserts of all shards in the order of their statements."""
        self.errors.sort(key=itemgetter(0))
        self.upserted.sort(key=itemgetter("index"))

    def fail_unfinished(self, count: int, error: MongoError, *, ordered: bool) -> None:
        """Give an error to the statements without an outcome, or to the first if `ordered`."""
        finished = self.done.union(index for index, _error in self.errors)
        unfinished = filterfalse(finished.__contains__, range(count))
        if not (ordered and self.errors):
            self.errors += zip(islice(unfinished, 1 if ordered else None), repeat(error))
        self.sort()


@pausable
def reply_of(kind: str, result: Result) -> Document:
    """Build the reply to an `insert`, `update` or `delete` command."""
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
        reply["writeErrors"] = [write_error(*pair) for pair in paced(result.errors, 3)]
    if result.retried:
        reply["retriedStmtIds"] = sorted(result.retried)
    if result.concern_error is not None:
        reply["writeConcernError"] = result.concern_error
    return reply


def _number(value: int) -> Any:
    return value if value < 2**31 else Int64(value)
