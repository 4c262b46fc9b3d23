"""Preparation of writes of large documents, with pause points, before their write unit opens.

A prepared write is only an offer. The caller rechecks the collection and the record as after any
`await`, and the write unit rejects a plan that is out of date.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from msgspec import Struct

from psdb_base import bson_codec
from psdb_base.errors import MongoError
from psdb_base.pausing import LARGE_BYTES, hosted, pausable
from psdb_base.values import Document
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.latch import Latch
from psdb_store.records.change_set import NotPlannableError
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.write_plan import WritePlan
from psdb_store.write_unit import WriteUnit

_UPDATING: Final[dict[Record, Latch]] = {}
"""The versions from which an update is being prepared. Only one update of a version can succeed."""


class PreparedWrite(Struct):
    """A document that is ready to be stored.

    Attributes:
        source: What it was computed from: the client's bytes, or the record that it replaces.
        plan: None in a transaction, and if the document fails a check of its collection.
        error: The error of computing the document, in which case the other fields are empty.
    """

    source: object
    raw: bytes = b""
    document: Document = {}
    old: Document = {}
    plan: WritePlan | None = None
    error: MongoError | None = None

    def result(self) -> tuple[bytes, Document]:
        """Return the document and its BSON, or raise the error."""
        error, self.error = self.error, None  # its traceback will refer to this object
        if error is not None:
            try:
                raise error
            finally:
                del error
        return self.raw, self.document

    def apply(self, unit: Unit, collection: Collection) -> bool:
        """Write the document, or return False if it needs the ordinary checks and write path."""
        plan = self.plan
        if plan is None or plan.collections != [collection]:  # it may have been recreated
            return False
        if type(unit) is not WriteUnit or not unit.apply(plan):
            return False
        old = self.source
        if isinstance(old, Record) and (new := collection.get(old.rid)) is not None:
            DOCUMENT_CACHE.supersede(old, new, self.document)
        return True


def has_large_statements(request: Request) -> bool:
    """Return whether the statements of a write command are large on average."""
    size = len(request.message.raw)
    if size < LARGE_BYTES:
        return False
    return size >= LARGE_BYTES * len(request.args.get("updates") or request.args.get("ops") or "1")


async def prepare(
    op: Operation,
    writer: Writer,
    source: object,
    compute: Callable[[PreparedWrite], None],
    plan: Callable[[PreparedWrite, WritePlan], None],
) -> PreparedWrite:
    """Fill in a prepared write with `compute`, and then check and plan it with `plan`.

    Both functions must be `pausable`.
    """
    return await hosted(_prepare(op, writer, PreparedWrite(source), compute, plan))


@pausable
async def _prepare(
    op: Operation,
    writer: Writer,
    write: PreparedWrite,
    compute: Callable[[PreparedWrite], None],
    plan: Callable[[PreparedWrite, WritePlan], None],
) -> PreparedWrite:
    try:
        compute(write)
    except MongoError as error:
        op.check()
        write.error = error.copy()
        return write
    planned = None if write.document is write.old else writer.plan(write.raw, write.document)
    if planned is not None:
        try:
            plan(write, planned)
            planned.changes.finish()
            planned.changes.may_conflict()  # so that the unit need not look up each key
        except (MongoError, NotPlannableError):
            op.check()
        else:
            write.plan = planned
    return write


def sole_writer(collection: Collection) -> AbstractContextManager[None]:
    """Make other writers of a capped collection wait, because any write would void a plan."""
    return collection.blocking_writes() if collection.is_capped else nullcontext()


@pausable
async def insert_stored(op: Operation, writer: Writer, c: Collection, raw: bytes) -> bool:
    """Insert a large document that needs no checks. Return False if it needs the ordinary path."""

    def compute(write: PreparedWrite) -> None:
        write.raw, write.document = raw, bson_codec.decode(raw)

    def plan(write: PreparedWrite, planned: WritePlan) -> None:
        planned.insert(c, write.raw, write.document)

    prepared = await prepare(op, writer, raw, compute, plan)
    with writer.unit() as unit:
        is_applied = prepared.apply(unit, c)
        writer.commit(unit)
    return is_applied


async def prepare_update(
    op: Operation,
    writer: Writer,
    record: Record,
    compute: Callable[[PreparedWrite], None],
    plan: Callable[[PreparedWrite, WritePlan], None],
) -> PreparedWrite | None:
    """Like `prepare`. If another update of the record is being prepared, wait and return None."""

    async def other_has_ended() -> None:
        await latch

    latch = _UPDATING.get(record) or Latch()
    if record in _UPDATING:
        await op.wait(other_has_ended())
        return None
    _UPDATING[record] = latch
    try:
        return await prepare(op, writer, record, compute, plan)
    finally:
        _UPDATING.pop(record).open()
