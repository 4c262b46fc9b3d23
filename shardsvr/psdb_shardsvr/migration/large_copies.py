"""Planning of a migration's writes of large documents, which would stall the server in a unit."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import hosted_for_all, pausable
from psdb_store.log.effects import whole_version
from psdb_store.records.change_set import NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.write_plan import PLAN_ATTEMPTS_MAX, WritePlan

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit


class PlannedCopy(NamedTuple):
    """The insert, replacement or deletion of one large document.

    Attributes:
        old: The version that it replaces or deletes, if any.
        old_document: That version's document.
        plan: None if the write needs the ordinary path, which also reports any error.
    """

    old: Record | None
    old_document: Document
    rid: int = 0
    plan: WritePlan | None = None

    def apply(self, unit: WriteUnit, latest: Record | None) -> bool:
        """Write it, or return False if it needs the ordinary path. `latest` is its target now."""
        return self.plan is not None and latest is self.old and unit.apply(self.plan)


async def decoded(raw: bytes) -> Document:
    """Decode a large document, with pause points."""

    @pausable
    async def decode() -> Document:
        return bson_codec.decode(raw)

    return await hosted_for_all(decode())


async def plan_copy(
    engine: Engine, c: Collection, old: Record | None, new: tuple[bytes, Document] | None
) -> PlannedCopy:
    """Plan to replace a record with a document. Either may be None, for an insert or a delete."""
    for _ in range(PLAN_ATTEMPTS_MAX):
        copy = await hosted_for_all(_plan(WritePlan(engine.writer), c, old, new))
        if copy.plan is None or copy.plan.is_current or c.dropped:
            break
    return copy


@pausable
async def _plan(
    plan: WritePlan, c: Collection, old: Record | None, new: tuple[bytes, Document] | None
) -> PlannedCopy:
    before = None if old is None else Version.of(old, old.peek())
    copy = PlannedCopy(
        old, {} if before is None else before.document, 0 if old is None else old.rid
    )
    try:
        if before is None:
            assert new is not None
            copy = copy._replace(rid=plan.insert(c, *new))
        elif new is None:
            plan.delete(c, copy.rid, before)
        else:
            plan.replace(c, copy.rid, whole_version(*new), before)
        plan.finish(copy.old_document if new is None else new[1])
    except (MongoError, NotPlannableError):
        return copy
    return copy._replace(plan=plan)
