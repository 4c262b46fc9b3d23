"""Retry images: the versions of a document that a retried `findAndModify` returns.

A session's record holds them in the statement's result, as `before` and `after`. The log does not,
because an entry would then grow with the document instead of the change. The entry's field `images`
only names them, and each member takes them from its own copy when it applies the entry:

    "images":{"versions":["after"]}                      the document of the first effect
    "images":{"versions":["before"],"ui":"…","rid":7}    a document that was left unchanged

From then on they are part of the record, which checkpoints save, and initial syncs and migrations
copy. Before entry format 7, the logged result itself has both versions.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_store.records.catalog import Catalog
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied
from psdb_store.records.record import Record
from psdb_store.records.sessions import Run

BEFORE: Final = "before"
AFTER: Final = "after"


class RetryImages(Struct, frozen=True):
    """The images of an entry that has one statement.

    Attributes:
        versions: `BEFORE`, `AFTER` or both. An inserted document is always kept, as in MongoDB.
        unchanged: The matching document, if the entry has no effects.
    """

    versions: tuple[str, ...]
    unchanged: tuple[Collection, Record] | None = None

    @classmethod
    def from_json(cls, field: dict[str, Any], catalog: Catalog) -> RetryImages:
        """Read the field of the entry that is being applied."""
        if "rid" not in field:
            return cls(tuple(field["versions"]))
        c = catalog.by_uuid[bytes.fromhex(field["ui"])]
        return cls(tuple(field["versions"]), (c, c.records[field["rid"]]))

    def json_bytes(self) -> bytes:
        versions = '","'.join(self.versions).encode()
        if self.unchanged is None:
            return b'{"versions":["%b"]}' % versions
        c, record = self.unchanged
        uuid = c.uuid.hex().encode()
        return b'{"versions":["%b"],"ui":"%b","rid":%d}' % (versions, uuid, record.rid)

    @property
    def can_be_derived(self) -> bool:
        """Whether every member will have these versions when it applies the next entry.

        A drop or a prepared transaction takes effect once it is committed. If it is pending here,
        a follower may apply it first. An effect cannot meet that case, because it would wait.
        """
        if self.unchanged is None:
            return True
        c, record = self.unchanged
        has_intent = c.has_write_intent(record.rid)
        return c.busy is None and not (c.dropped or has_intent) and c.get(record.rid) is record

    def added_to(self, runs: list[Run], applied: list[Applied]) -> list[Run]:
        """Return the result with the images, given the entry's effects. Nothing is decoded."""
        ((first, last, result),) = runs
        if self.unchanged is None:
            _, new, old = applied[0]
        else:
            new = old = self.unchanged[1]
        parts = [result[4:-1]]
        if old is not None and BEFORE in self.versions:
            parts += b"\x03before\0", old.raw
        else:  # the field identifies the result of a `findAndModify`
            parts.append(b"\x0abefore\0")
        if new is not None and (AFTER in self.versions or old is None):
            parts += b"\x03after\0", new.raw
        size = sum(map(len, parts)) + 5
        return [(first, last, b"".join((size.to_bytes(4, "little"), *parts, b"\0")))]
