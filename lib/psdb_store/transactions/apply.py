"""Applying a transaction's staged writes at commit, or encoding them as log effects at prepare."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

import orjson

from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, pausable
from psdb_store.log.log_writer import LogWriter
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.transactions.prepared import Writes
from psdb_store.write_unit import WriteUnit

if TYPE_CHECKING:
    from psdb_store.write_plan import WritePlan


Decoded: TypeAlias = tuple[Document | None, Document | None, bytes | None]


class Step(NamedTuple):
    """One staged write.

    Attributes:
        new, old: The versions after and before the write; None for a delete or an insert.
        kind: The update type for the log, or `upsert` for an insert made by an update.
        along: The paths that the update operators wrote.
        at: Cluster time at which the write was staged, as an integer.
        decoded: What a small transaction keeps so that its commit need not compute it again: the
            new document, the old one and the new one's JSON, where they are known.
    """

    collection: Collection
    new: Record | None
    old: Record | None
    kind: str = ""
    along: WrittenPathsGetter | None = None
    at: int = 0
    decoded: Decoded = (None, None, None)


def apply_steps(
    unit: WriteUnit, steps: Iterable[Step], in_catalog: Mapping[Collection, Collection]
) -> None:
    """Replay staged writes in order. `in_catalog` maps private collections to catalog ones."""
    final_rids: dict[int, int] = {}  # temporary record id -> final record id
    for collection, new, old, kind, along, _at, (doc, old_doc, line) in steps:
        c = in_catalog.get(collection, collection)
        if old is None:
            assert new is not None
            record = unit.insert(c, new.raw, doc or new.peek(), upsert=kind == "upsert", line=line)
            final_rids[new.rid] = record.rid
            continue
        latest = c.records[final_rids.get(old.rid, old.rid)]
        if new is None:
            unit.delete(c, latest)
        else:
            unit.update(c, latest, new.raw, doc or new.peek(), old_doc, kind=kind, along=along)


@pausable
def plan_steps(plan: WritePlan, steps: Iterable[Step], check: Callable[[], None]) -> None:
    """Plan what `apply_steps` does, with pause points. `check` raises once the steps are void."""
    final_rids: dict[int, int] = {}
    for c, new, old, kind, along, *_ in steps:
        check()
        if old is None:
            assert new is not None
            final_rids[new.rid] = plan.insert(c, new.raw, new.peek(), upsert=kind == "upsert")
            continue
        rid, before = final_rids.get(old.rid, old.rid), Version(old.raw, old.peek(), old.is_plain)
        if new is None:
            plan.delete(c, rid, before)
        else:
            plan.update(c, rid, (new.raw, new.peek()), before, kind, along)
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
    for effect, step in zip(effects, steps, strict=True):
        lines.append(b'%b,"operation":%d}' % (effect[:-1], step.at))
        parsed.append(orjson.loads(lines[-1]))
        pace(2 + len(effect) // BYTES_PER_STEP)
    return Writes(parsed, lines=lines)


def _creation(c: Collection) -> list[Document]:
    """Return the catalog changes that create a collection and its indexes."""
    create: Document = {"create": c.name, "options": c.options, "idIndex": c.indexes["_id_"].spec}
    return [create, *({"createIndexes": c.name, "spec": index.spec} for index in c.secondary)]
