"""Write units: atomic groups of writes that are logged as one entry or undone together.

Writes are applied to memory immediately. A unit lives within one event loop iteration: there must
be no `await` between `Engine.unit()` and `commit` or `abort`. That makes a check and the write that
depends on it atomic.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import repeat
from typing import TYPE_CHECKING, Any, Self

from psdb_base.documents import order
from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.extjson import document_line
from psdb_base.encoding.patches import PATCHED_BYTES_MIN
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.indexes.maintenance import (
    change_keys,
    keys_or_none,
    may_meet_intents,
    plan_write,
    reindex_batch,
)
from psdb_store.log import effects
from psdb_store.log.effects import key_line
from psdb_store.log.entry import SessionPart
from psdb_store.records.bulk_writes import delete_batch, insert_batch, supports_batch_insert
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, undo_effects
from psdb_store.records.record import Record, peek_all
from psdb_store.records.sessions import pack_statements
from psdb_store.write_plan import WritePlan, key_fields, logs_old_documents

if TYPE_CHECKING:
    from psdb_store.log.log_writer import Acknowledge, LogWriter


class WriteUnit:
    """The writes of one log entry; see `Engine.unit`. As a context manager it aborts on exit.

    Attributes:
        effects: The encoded log effects of the writes so far.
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
    )

    def __init__(self, writer: LogWriter, by: str, unsharded: Collection | None = None) -> None:
        if writer.refusal is not None:
            raise writer.refusal.copy()
        assert not writer.unit_open, "another write unit is open: was there an await within it?"
        writer.unit_open = True
        self._by = by
        self._cached_key: tuple[Collection | None, KeyPattern | None] = unsharded, None
        self._writer = writer
        self._at = writer.clock.next()
        self._open = True
        self._applied: list[Applied] = []
        self.effects: list[bytes] = []
        self._statements: dict[int, Document] = {}

    # -- effects -------------------------------------------------------------------------------

    def insert(
        self,
        c: Collection,
        raw: bytes,
        doc: Document | None = None,
        *,
        upsert: bool = False,
        line: bytes | None = None,
    ) -> Record:
        """Insert a document, which must have an `_id`.

        Args:
            c: A collection that is not busy.
            raw: The document's BSON.
            doc: The decoded document, if the caller has it.
            upsert: Whether an upsert caused the insert.
            line: The document's JSON, if the caller has it.

        Raises:
            MongoError: DuplicateKey (11000), CannotIndexParallelArrays (171) or another key
                generation error. The unit is then unchanged.
        """
        self._check(c)
        if doc is None:
            doc = decode(raw)
        rid = c.next_rid
        id_key = c.key_of(doc, rid)
        planned = plan_write(c, rid, None, doc, id_key, self._by)
        line = line or document_line(raw, doc)
        record = effects.whole_version(raw, doc, line).record(rid, self._at)
        c.put(record, id_key, line)
        if planned:
            change_keys(planned, rid)
        self._applied.append((c, record, None))
        cached, pattern = self._cached_key
        if cached is not c:
            pattern = self._shard_key(c)
        if (pattern is None and not upsert) or self._writer.entry_format == 1:
            self.effects.append(b'%b%d,"o":%b}' % (c.log_insert, rid, line))
        else:
            self.effects.append(effects.inserted(c, rid, line, pattern, doc, upsert=upsert))
        if c.is_capped:
            self._evict(c, rid)
        return record

    def insert_all(
        self, c: Collection, raws: list[bytes], docs: list[Document], lines: list[bytes]
    ) -> bool:
        """Insert plain documents, given with their JSON. Return False if any is rejected.

        In that case none is inserted.
        """
        self._check(c)
        if not supports_batch_insert(c):
            mark = self.savepoint()
            try:
                for raw, doc, line in zip(raws, docs, lines, strict=True):
                    self.insert(c, raw, doc, line=line)
            except MongoError:
                self.rollback_to(mark)
                return False
            return True
        encoded = effects.all_inserted(
            c, docs, lines, None if self._writer.entry_format == 1 else self._shard_key(c)
        )
        applied = insert_batch(c, raws, docs, lines, self._at)
        if applied is None:
            return False
        self._applied += applied
        self.effects += encoded
        return True

    def update(
        self,
        c: Collection,
        record: Record,
        raw: bytes,
        doc: Document | None = None,
        old_doc: Document | None = None,
        *,
        kind: str = "replacement",
        along: WrittenPathsGetter | None = None,
    ) -> Record:
        """Replace a record's document with one that has the same `_id`. Raises like `insert`.

        Args:
            c: A collection that is not busy.
            record: The latest version.
            raw: BSON of the new document.
            doc: The decoded new document, if the caller has it.
            old_doc: The decoded old document, if the caller has it.
            kind: The update type for the log: `operators`, `pipeline` or `replacement`.
            along: The paths that the update operators wrote, for the logged diff.
        """
        old = Version.of(record, record.document() if old_doc is None else old_doc)
        new = effects.updated_version(raw, decode(raw) if doc is None else doc, old, kind, along)
        return self.replace(c, record, new, old.document)

    def replace(self, c: Collection, record: Record, new: Version, old_doc: Document) -> Record:
        """Like `update`, for a version that has its JSON."""
        self._check(c)
        rid = record.rid
        assert c.records.get(rid) is record, "an update of a version that is not the latest"
        planned = plan_write(c, rid, old_doc, new.document, by=self._by)
        if self._writer.entry_format == 1:
            effect = effects.updated_format_1(c, rid, new, old_doc)
        else:
            effect = effects.updated(c, rid, key_line(self._shard_key(c), old_doc), new)
            if c.keeps_pre_images:
                effect = effects.with_pre_image(effect, record.raw, old_doc)
        latest = new.record(rid, self._at, record)
        c.replace(latest, record, new.line)
        if planned:
            change_keys(planned, rid)
        self._applied.append((c, latest, record))
        self.effects.append(effect)
        return latest

    def key_fields(self, c: Collection, changed: frozenset[str] | None = None) -> list[str] | None:
        """Return the collection's `key_fields`."""
        return key_fields(self._writer, c, self._shard_key(c), changed)

    def update_all(
        self,
        c: Collection,
        records: list[Record],
        raws: list[bytes],
        docs: list[Document],
        old_docs: list[Document],
        names: frozenset[str],
        diffs: list[bytes],
    ) -> bool:
        """Update distinct plain records, like `update` for each, given their `plain_diffs`.

        Only the top-level fields `names` may change. The documents need only have their
        `key_fields`, which must not be None. Return False, changing nothing, on any doubt.
        """
        self._check(c)
        rids = [record.rid for record in records]
        affected = [index for index in c.secondary if index.depends_on(names)]
        if not self._takes_batches(c) or may_meet_intents(c, rids, affected):
            return False
        keys = effects.key_lines(self._shard_key(c), old_docs)
        if not reindex_batch(affected, rids, old_docs, docs):
            return False
        versions = list(map(Record, rids, raws, repeat(self._at), records))
        for new, old in zip(versions, records, strict=True):
            c.replace(new, old)
        self._applied += zip(repeat(c), versions, records)
        self.effects += effects.all_updated(c, rids, keys, diffs)
        return True

    def delete_all(self, c: Collection, records: list[Record]) -> bool:
        """Delete distinct records, like `delete` for each.

        Return False, changing nothing, if they must be deleted one at a time.
        """
        self._check(c)
        rids = [record.rid for record in records]
        if not self._takes_batches(c) or may_meet_intents(c, rids, []):
            return False
        docs = peek_all(records, self.key_fields(c))
        encoded = effects.all_deleted(c, rids, effects.key_lines(self._shard_key(c), docs))
        self._applied += delete_batch(c, records, docs, self._at)
        self.effects += encoded
        return True

    def _takes_batches(self, c: Collection) -> bool:
        return not (c.building or c.is_timeseries or logs_old_documents(self._writer, c))

    def delete(self, c: Collection, record: Record, by: str = "") -> None:
        """Delete a record, given its latest version. `by` overrides the unit's origin."""
        self._check(c)
        rid = record.rid
        assert c.records.get(rid) is record, "a deletion of a version that is not the latest"
        if c.intents is not None:
            c.intents.check_record(rid, self._by)
        if len(record.raw) < PATCHED_BYTES_MIN:
            doc = record.peek()
        else:
            (doc,) = peek_all([record], self.key_fields(c))
        for index in c.secondary:
            index.discard(keys_or_none(index, doc), rid)
        c.mark_deleted(record, c.key_of(doc, rid), self._at)
        self._applied.append((c, None, record))
        if self._writer.entry_format == 1:
            self.effects.append(effects.deleted(c, rid, key_line(None, doc)))
        else:
            key = key_line(self._shard_key(c), doc)
            effect = effects.deleted(c, rid, key, by)
            if c.keeps_pre_images:
                effect = effects.with_pre_image(effect, record.raw, doc)
            self.effects.append(effect)

    def apply(self, plan: WritePlan, *, holds_intents: bool = False) -> bool:
        """Apply a finished plan. Return False, changing nothing, if it is stale or may conflict.

        The caller has verified that the records that it changes are still the latest versions. A
        transaction's write intents (`holds_intents`) ensure that, and also rule out conflicts.
        """
        for c in plan.collections:
            self._check(c)
        if not plan.is_current or (not holds_intents and plan.changes.may_conflict()):
            return False
        published = plan.changes.publish(self._at)
        self._applied = self._applied + published if self._applied else published
        self.effects += plan.effects
        return True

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

    def _evict(self, c: Collection, newest: int) -> None:
        """Delete the oldest documents of a capped collection that exceeds its limits."""
        while c.exceeds_cap(c.data_size_bytes, c.count):
            oldest = c.scan(None, 1)[0]
            if oldest.rid == newest:
                break
            self.delete(c, oldest, by="capped")

    def _shard_key(self, c: Collection) -> KeyPattern | None:
        """Return a collection's shard key, cached for consecutive writes to that collection."""
        cached = self._cached_key
        if cached[0] is not c:
            cached = self._cached_key = c, self._writer.shard_key(c)
        return cached[1]

    def statement(self, stmt_id: int, result: Document) -> None:
        """Record the result of one statement of a retryable write."""
        self._statements[stmt_id] = result

    def statements(self, stmt_ids: Iterable[int], result: Document) -> None:
        """Record the same result for several statements."""
        self._statements.update(dict.fromkeys(stmt_ids, result))

    # -- rollback and commit ---------------------------------------------------------------------

    def savepoint(self) -> tuple[int, dict[int, Document]]:
        """Return a savepoint for `rollback_to`."""
        return len(self._applied), dict(self._statements)

    def rollback_to(self, mark: tuple[int, dict[int, Document]]) -> None:
        """Undo the writes made since a savepoint."""
        count, statements = mark
        undo_effects(self._applied[count:])
        self._applied = self._applied[:count]
        del self.effects[count:]
        self._statements = dict(statements)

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
            session = SessionPart(lsid, txn_number, pack_statements(self._statements))
        try:
            index = self._writer.append_write(
                self._at, self.effects, self._applied, session, wall_ms, self._by
            )
        except BaseException:
            self.abort()
            raise
        self._close()
        return index

    def commit_statement(
        self, session: SessionPart | None, wall_ms: int, acknowledge: Acknowledge
    ) -> None:
        """Commit a unit that holds the single effect of a single-statement command."""
        (effect,) = self.effects
        self._writer.append_statement(
            self._at, wall_ms, effect, self._applied, session, self._by, acknowledge
        )
        self._open = self._writer.unit_open = False

    def _close(self) -> None:
        self._open = False
        self._writer.unit_open = False

    def _check(self, c: Collection) -> None:
        assert self._open, "the unit has ended"
        if c.busy is not None or c.dropped or c.is_view:
            raise MongoError(
                Code.QUERY_PLAN_KILLED if c.dropped else Code.LOCK_BUSY,
                f"collection {c.ns} {'was dropped' if c.dropped else 'is not writable now'}",
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()
