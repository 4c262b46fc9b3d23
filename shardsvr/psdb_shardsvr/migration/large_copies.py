"""A migration's writes of large documents, which are computed in slices before their unit."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import hosted_for_all, pausable
from psdb_store.records.change_set import ATTEMPTS_MAX, ChangeSet
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.rows import deletes, inserts, updates

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit


class LargeCopy(NamedTuple):
    """The insert, replacement or deletion of one large document.

    Attributes:
        old: The version that it replaces or deletes, if any.
        old_document: That version's document.
        changes: None if they have failed, so that the unit must write it and report the error.
    """

    old: Record | None
    old_document: Document
    rid: int = 0
    changes: ChangeSet | None = None

    def apply(self, unit: WriteUnit, latest: Record | None) -> bool:
        """Write it, or return False if it is out of date. `latest` is its target now."""
        if self.changes is None or latest is not self.old or not self.changes.is_current:
            return False
        unit.apply(self.changes)
        return True


async def decoded(raw: bytes) -> Document:
    """Decode a large document, with pause points."""

    @pausable
    async def decode() -> Document:
        return bson_codec.decode(raw)

    return await hosted_for_all(decode())


async def compute_copy(
    engine: Engine, c: Collection, old: Record | None, new: tuple[bytes, Document] | None, by: str
) -> LargeCopy:
    """Compute the replacement of a record with a document. Without `old` it is an insert."""

    @pausable
    async def compute() -> LargeCopy:
        before = {} if old is None else old.peek()
        if new is None:
            assert old is not None
            rows = deletes(c, [old])
        elif old is None:
            rows = inserts(c, [new[0]], [new[1]])
        else:
            rows = updates(c, [old], [new[0]], [new[1]], [before])
        with suppress(MongoError):
            for _ in range(ATTEMPTS_MAX):
                changes = ChangeSet(engine.writer, by, is_large=True).compute([rows])
                if changes.is_current:
                    return LargeCopy(old, before, rows.rids[0], changes)
        return LargeCopy(old, before)

    return await hosted_for_all(compute())
