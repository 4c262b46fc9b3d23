"""Write units: atomic groups of writes that are logged as one entry or undone together.

Writes are applied to memory immediately. A unit lives within one event loop iteration: there must
be no `await` between `Engine.unit()` and `commit` or `abort`. That makes a check and the write that
depends on it atomic.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Self

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.log.entry import SessionPart
from psdb_store.log.retry_images import AFTER, BEFORE, RetryImages
from psdb_store.records.change_set import ChangeSet
from psdb_store.records.changes import Changes
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, undo_effects
from psdb_store.records.record import Record
from psdb_store.records.rows import Rows, RowWriter
from psdb_store.records.sessions import pack_statements

if TYPE_CHECKING:
    from psdb_store.log.log_writer import LogWriter


class WriteUnit(RowWriter):
    """The writes of one log entry; see `Engine.unit`. As a context manager it aborts on exit.

    Attributes:
        effects: The encoded log effects of the writes so far.
        images: The documents that belong to the result, if the statement is a `findAndModify`.
    """

    __slots__ = (
        "_applied",
        "_at",
        "_by",
        "_cached_key",
        "_open",
        "_statements",
        "_writer",
        "effects",
        "images",
    )

    def __init__(
        self, writer: LogWriter, by: str, unsharded: Collection | None = None, at: int = 0
    ) -> None:
        if writer.refusal is not None:
            raise writer.refusal.copy()
        assert not writer.unit_open, "another write unit is open: was there an await within it?"
        writer.unit_open = True
        self._by = by
        self._cached_key: tuple[Collection | None, KeyPattern | None] = unsharded, None
        self._writer = writer
        self._at = at or writer.clock.next()
        self._open = True
        self._applied: list[Applied] = []
        self.effects: list[bytes] = []
        self.images: RetryImages | None = None
        self._statements: dict[int, Document] = {}

    # -- effects -------------------------------------------------------------------------------

    def write(self, rows: Rows) -> list[Record]:
        """Compute and publish rows; see `RowWriter.write`. A capped collection takes one insert."""
        c = rows.collection
        assert self._open, "the unit has ended"
        check_writable(c)
        assert not rows.olds or c.records.get(rows.rids[0]) is rows.olds[0], "an outdated version"
        cached, shard_key = self._cached_key
        if cached is not c:
            shard_key = self._writer.shard_key(c)
            self._cached_key = c, shard_key
        changes = Changes(c, self._writer, shard_key, self._by)
        self.effects += changes.compute(rows)
        return changes.publish(self._at, self._applied)

    def apply(self, changes: ChangeSet) -> None:
        """Publish a change set, which must be current."""
        assert self._open, "the unit has ended"
        for part in changes:
            check_writable(part.collection)
        published = changes.publish(self._at)
        self._applied = self._applied + published if self._applied else published
        self.effects += changes.effects

    def has_written(self, record: Record) -> bool:
        """Return whether this unit made a version. Its versions all have one timestamp."""
        return record.at == self._at

    def put(self, c: Collection, doc: Document) -> None:
        """Insert or replace a document by `_id`. Does nothing if it is already stored as is."""
        raw = encode(doc)
        record = c.by_id(order.key(doc["_id"], c.collation))
        if record is None:
            self.insert(c, raw)
        elif record.raw != raw:
            self.update(c, record, raw)

    def remove(self, c: Collection, identifier: Any) -> None:
        """Delete the document with this `_id`, if there is one."""
        record = c.by_id(order.key(identifier, c.collation))
        if record is not None:
            self.delete(c, record)

    def statement(self, stmt_id: int, result: Document) -> None:
        """Record the result of one statement of a retryable write."""
        self._statements[stmt_id] = result

    def statements(self, stmt_ids: Iterable[int], result: Document) -> None:
        """Record the same result for several statements."""
        self._statements.update(dict.fromkeys(stmt_ids, result))

    # -- abort and commit ------------------------------------------------------------------------

    def abort(self) -> None:
        """Undo all writes and log nothing. Does nothing after `commit`."""
        if self._open:
            undo_effects(self._applied)
            self._close()

    def commit(
        self,
        lsid: SessionId | None = None,
        txn_number: int | None = None,
        wall_ms: int | None = None,
    ) -> int:
        """Append one log entry with all effects and return its index.

        If there are no effects and no statement results, nothing is appended and the current end of
        the log is returned. The reply must still wait for that index to be committed.

        Args:
            lsid, txn_number: The session id and transaction number of a retryable write.
            wall_ms: The entry's wall time; None uses the clock.
        """
        assert self._open, "a unit is committed once"
        retryable = lsid is not None and txn_number is not None
        if not self.effects and not (retryable and self._statements):
            self._close()
            return self._writer.end
        session = None
        if lsid is not None and txn_number is not None:
            runs, images = pack_statements(self._statements), self.images
            if images is not None and not images.can_be_derived:
                both = RetryImages((BEFORE, AFTER), images.unchanged)
                runs, images = both.added_to(runs, self._applied), None
            session = SessionPart(lsid, txn_number, runs, None, images)
        try:
            index = self._writer.append_write(
                self._at, self.effects, self._applied, session, wall_ms, self._by
            )
        except BaseException:
            self.abort()
            raise
        self._close()
        return index

    def _close(self) -> None:
        self._open = False
        self._writer.unit_open = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()


def check_writable(c: Collection) -> None:
    """Raise QueryPlanKilled (175) for a dropped collection, and LockBusy (46) for a busy one."""
    if c.busy is not None or c.dropped or c.is_view:
        raise MongoError(
            Code.QUERY_PLAN_KILLED if c.dropped else Code.LOCK_BUSY,
            f"collection {c.ns} {'was dropped' if c.dropped else 'is not writable now'}",
        )
