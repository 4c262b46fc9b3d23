"""Inserts and replacements of wide documents, of which only the key fields are decoded.

Only the common case is handled here. In any other, including a duplicate key and a concurrent
change, nothing is written, and the caller decodes the document and takes the ordinary path.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.wide_documents import WideDocument, fields_of
from psdb_base.errors import MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.writes import documents
from psdb_shardsvr.writes.writer import Writer
from psdb_store.records.change_set import NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.write_plan import WritePlan
from psdb_store.write_unit import WriteUnit


def accepts(op: Operation, c: Collection) -> bool:
    """Return whether no transaction, collection option or index needs whole documents."""
    is_allowed = op.optimizations.allows("wideDocuments") and op.snapshot is None
    return is_allowed and not c.options and all(i.is_ordinary for i in c.secondary)


class WideWrite(Struct):
    """One attempt to store a wide document.

    Attributes:
        record: The plain record to replace, or None for an insert.
    """

    op: Operation
    collection: Collection
    scope: Scope
    writer: Writer
    record: Record | None = None
    is_upsert: bool = False

    @pausable
    def store(self, wide: WideDocument, identifier: Any, index: int, result: Document) -> bool:
        """Store the document under an `_id`, or return False.

        `index` and `result` are those of the statement; see `Writer.record`.
        """
        try:
            documents.check_id(identifier)
            plan = self._plan(wide, identifier)
        except (MongoError, NotPlannableError):
            self.op.check()
            return False
        return plan is not None and self._apply(plan, index, result)

    @pausable
    def _plan(self, wide: WideDocument, identifier: Any) -> WritePlan | None:
        c, plan, record = self.collection, self.writer.plan(), self.record
        if type(plan) is not WritePlan or not accepts(self.op, c):
            return None
        names, stored = plan.key_fields(c), wide.with_id(identifier)
        if stored is None:
            return None
        raw, line = stored
        if len(raw) > DOCUMENT_BYTES_MAX or documents.may_have_empty_timestamp(raw, line):
            return None
        new, owned = fields_of(raw, names), self.scope.ownership
        if record is None:
            if owned is not None and not owned.owns(new):
                return None
            plan.insert(c, raw, new, upsert=self.is_upsert, line=line)
        else:
            old = Version(record.raw, fields_of(record.raw, names), is_plain=True)
            if owned is not None and not owned.keeps_key(old.document, new):
                return None
            plan.replace(c, record.rid, Version(raw, new, is_plain=True, line=line), old)
        plan.finish(new)
        return plan

    def _apply(self, plan: WritePlan, index: int, result: Document) -> bool:
        c, record, writer = self.collection, self.record, self.writer
        if c.dropped or c.busy is not None or not self.scope.is_of(c.ns):
            return False
        if record is not None and c.get(record.rid) is not record:
            return False
        self.scope.check()
        with writer.unit() as unit:
            assert type(unit) is WriteUnit, "the writer made a `WritePlan`"
            is_applied = unit.apply(plan)
            if is_applied:
                self.op.optimizations.count("wideDocuments")
                writer.record(unit, index, result)
            writer.commit(unit)
        return is_applied
