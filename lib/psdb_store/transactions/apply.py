"""Applying a transaction's staged writes at commit, or encoding them as log effects at prepare."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import count
from typing import Final, Literal

import orjson
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.encoding.wide_documents import fields_of
from psdb_base.scheduling.pausing import BYTES_PER_STEP, LARGE_BYTES, pace, pausable
from psdb_store.log.log_writer import LogWriter
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, peek_all
from psdb_store.transactions.prepared import Writes
from psdb_store.write_plan import WritePlan
from psdb_store.write_unit import WriteUnit

_BATCH_SPEEDUP: Final = 4
"""A write unit applies a batch about this much faster than as many single writes."""


class Step(Struct):
    """Staged writes of one kind to distinct documents. A single write is a batch of one.

    Attributes:
        kind: An update is a `diff` or a `replacement`, according to how it is logged.
        news, olds: The versions after and before the writes; none for deletes and for inserts.
        lines: The JSON to log for each new version.
        names: The top-level fields that the diffs may change, if all documents are plain.
        docs, old_docs: The decoded versions, which only a small transaction keeps.
        at: Cluster time at which the writes were staged, as an integer.
    """

    collection: Collection
    kind: Literal["delete", "diff", "insert", "replacement", "upsert"]
    news: list[Record]
    olds: list[Record]
    lines: list[bytes]
    names: frozenset[str] | None = None
    docs: list[Document] | None = None
    old_docs: list[Document] | None = None
    at: int = 0

    @classmethod
    def of_update(cls, c: Collection, old: Record, new: Version, at: int) -> Step:
        """Return the step that stages one update in a snapshot of time `at`."""
        line = new.diff or new.line
        assert line is not None
        return cls(
            c, "diff" if new.diff else "replacement", [new.record(old.rid, at)], [old], [line]
        )

    @property
    def records(self) -> list[Record]:
        return self.news or self.olds

    @property
    def speedup(self) -> int:
        """How much faster it is applied than single writes of its documents."""
        return _BATCH_SPEEDUP if self.names is not None or len(self.records) > 1 else 1

    @pausable
    def versions(self, fields: list[str] | None) -> list[Version]:
        """Return the new versions, decoded at least in some top-level fields. None means all."""
        rows = zip(self.news, self.docs or _decoded(self.news, fields), self.lines, strict=True)
        if self.kind == "diff":
            return [Version(new.raw, doc, new.is_plain, None, line) for new, doc, line in rows]
        return [Version(new.raw, doc, new.is_plain, line) for new, doc, line in rows]


@pausable
def _decoded(records: list[Record], fields: list[str] | None) -> list[Document]:
    if len(records) != 1 or len((record := records[0]).raw) < LARGE_BYTES:
        return peek_all(records, fields)
    return [fields_of(record.raw, fields) if fields and record.is_plain else record.peek()]


def apply_steps(
    unit: WriteUnit, steps: Iterable[Step], in_catalog: Mapping[Collection, Collection]
) -> None:
    """Replay staged writes in order. `in_catalog` maps private collections to catalog ones."""
    final_rids: dict[int, int] = {}  # temporary record id -> final record id
    for step in steps:
        c = in_catalog.get(step.collection, step.collection)
        latest = [c.records[final_rids.get(old.rid, old.rid)] for old in step.olds]
        if not latest:
            final_rids.update(zip([new.rid for new in step.news], count(c.next_rid)))
        if step.speedup == 1 or not _apply_together(unit, c, step, latest):
            _apply_each(unit, c, step, latest)


def _apply_together(unit: WriteUnit, c: Collection, step: Step, latest: list[Record]) -> bool:
    if step.kind == "delete":
        return unit.delete_all(c, latest)
    raws, fields = [new.raw for new in step.news], unit.key_fields(c, step.names)
    if step.names is None:
        return unit.insert_all(c, raws, step.docs or peek_all(step.news, fields), step.lines)
    if fields is None:
        return False
    docs, old_docs = peek_all(step.news, fields), peek_all(latest, fields)
    return unit.update_all(c, latest, raws, docs, old_docs, step.names, step.lines)


def _apply_each(unit: WriteUnit, c: Collection, step: Step, latest: list[Record]) -> None:
    if step.kind == "delete":
        for record in latest:
            unit.delete(c, record)
        return
    fields = None if step.docs else unit.key_fields(c)
    versions = step.versions(fields)
    if not latest:
        for new in versions:
            unit.insert(c, new.raw, new.document, upsert=step.kind == "upsert", line=new.line)
        return
    old_docs = step.old_docs or _decoded(latest, fields)
    for record, new, old_doc in zip(latest, versions, old_docs, strict=True):
        unit.replace(c, record, new, old_doc)


@pausable
def plan_steps(plan: WritePlan, steps: Iterable[Step], check: Callable[[], None]) -> None:
    """Plan what `apply_steps` does, with pause points. `check` raises once the steps are void."""
    final_rids: dict[int, int] = {}
    for step in steps:
        check()
        c, upsert = step.collection, step.kind == "upsert"
        fields = plan.key_fields(c)
        versions = step.versions(fields)
        if not step.olds:
            for record, new in zip(step.news, versions, strict=True):
                rid = plan.insert(c, new.raw, new.document, upsert=upsert, line=new.line)
                final_rids[record.rid] = rid
            continue
        for at, old_doc in enumerate(step.old_docs or _decoded(step.olds, fields)):
            record = step.olds[at]
            rid = final_rids.get(record.rid, record.rid)
            old = Version.of(record, old_doc)
            if versions:
                plan.replace(c, rid, versions[at], old)
            else:
                plan.delete(c, rid, old)
    plan.changes.finish()


def effects_of(writer: LogWriter, by: str, steps: Iterable[Step]) -> list[bytes]:
    """Return the log effects of staged writes, leaving the state unchanged.

    The writes are applied and undone within one event loop iteration, so each effect is exactly
    what an ordinary write would have logged.
    """
    with WriteUnit(writer, by) as unit:
        apply_steps(unit, steps, {})
        return list(unit.effects)


@pausable
def writes_of(created: Iterable[Collection], steps: list[Step], effects: list[bytes]) -> Writes:
    """Return the writes to log for a prepared transaction, given the effects of its steps."""
    lines = [
        b"%b%b}" % (c.log_catalog, document_line(encode(change), change))
        for c in created
        for change in _creation(c)
    ]
    parsed = list(map(orjson.loads, lines))
    times = (step.at for step in steps for _ in step.records)
    for effect, at in zip(effects, times, strict=True):
        lines.append(b'%b,"operation":%d}' % (effect[:-1], at))
        parsed.append(orjson.loads(lines[-1]))
        pace(2 + len(effect) // BYTES_PER_STEP)
    return Writes(parsed, lines=lines)


def _creation(c: Collection) -> list[Document]:
    """Return the catalog changes that create a collection and its indexes."""
    create: Document = {"create": c.name, "options": c.options, "idIndex": c.indexes["_id_"].spec}
    return [create, *({"createIndexes": c.name, "spec": index.spec} for index in c.secondary)]
