"""Preparation of writes of large documents, with pause points, before their write unit opens.

A prepared write is only an offer. The caller rechecks the collection and the record as after any
`await`, and calls `replan` if the plan is out of date. The write unit rejects such a plan.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, hosted, pausable
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.writes.documents import DocumentPreparer
from psdb_shardsvr.writes.writer import Plan, Unit, Writer
from psdb_store.latch import Latch
from psdb_store.records.change_set import NotPlannableError
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.write_plan import PLAN_ATTEMPTS_MAX
from psdb_store.write_unit import WriteUnit

_UPDATING: Final[dict[Record, Latch]] = {}
"""The versions from which an update is being prepared. Only one update of a version can succeed."""


class PreparedWrite(Struct):
    """A document that is ready to be stored.

    Attributes:
        source: What it was computed from: the client's bytes, or the record that it replaces.
        plan: None if the write needs the ordinary path.
        refusal: The error of checking the document against its collection.
        planner: The writer, and the function that checks and plans the write.
        attempts: The number of plans made so far.
        error: The error of computing the document, in which case the other fields are empty.
    """

    source: object
    raw: bytes = b""
    document: Document = {}
    old: Document = {}
    plan: Plan | None = None
    error: MongoError | None = None
    refusal: MongoError | None = None
    planner: tuple[Writer, Callable[[PreparedWrite, Plan], None]] | None = None
    attempts: int = 0

    def result(self) -> tuple[bytes, Document]:
        """Return the document and its BSON, or raise the error."""
        error, self.error = self.error, None  # its traceback will refer to this object
        if error is not None:
            try:
                raise error
            finally:
                del error
        return self.raw, self.document

    @property
    def is_stale(self) -> bool:
        """Whether the plan is out of date, as after an index build, and `replan` may help."""
        plan = self.plan
        return (
            plan is not None
            and self.attempts < PLAN_ATTEMPTS_MAX
            and not (plan.is_current or any(c.dropped for c in plan.collections))
        )

    async def replan(self, op: Operation) -> None:
        await hosted(_plan(op, self))

    def apply(self, unit: Unit, collection: Collection) -> bool:
        """Write the document or raise its refusal. Return False if it needs the ordinary path."""
        plan = self.plan
        if plan is None or plan.collections != [collection]:  # it may have been recreated
            return False
        if self.refusal is not None and plan.is_current:
            raise self.refusal.copy()
        if self.refusal is not None or not unit.apply(plan):  # type: ignore[arg-type]
            return False
        if type(unit) is not WriteUnit:
            return True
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
    plan: Callable[[PreparedWrite, Plan], None],
) -> PreparedWrite:
    """Fill in a prepared write with `compute`, and then check and plan it with `plan`.

    Both functions must be `pausable`.
    """
    return await hosted(_prepare(op, PreparedWrite(source, planner=(writer, plan)), compute))


@pausable
async def _prepare(
    op: Operation, write: PreparedWrite, compute: Callable[[PreparedWrite], None]
) -> PreparedWrite:
    try:
        compute(write)
    except MongoError as error:
        op.check()
        write.error = error.copy()
    else:
        if write.document is not write.old and op.optimizations.allows("writePlans"):
            op.optimizations.count("writePlans")
            await _plan(op, write)
    return write


@pausable
async def _plan(op: Operation, write: PreparedWrite) -> None:
    assert write.planner is not None
    writer, plan = write.planner
    write.plan, write.refusal, write.attempts = writer.plan(), None, write.attempts + 1
    try:
        plan(write, write.plan)
        write.plan.finish(write.document)
    except NotPlannableError:
        op.check()
        write.plan = None
    except MongoError as error:
        op.check()
        write.refusal = error.copy()


def sole_writer(collection: Collection) -> AbstractContextManager[None]:
    """Make other writers of a capped collection wait, because any write would void a plan."""
    return collection.blocking_writes() if collection.is_capped else nullcontext()


@pausable
async def insert_unvalidated(
    op: Operation, writer: Writer, c: Collection, raw: bytes, preparer: DocumentPreparer | None
) -> bool:
    """Insert a large document without a validator. Return False if it needs the ordinary path.

    A document that is already in stored form needs no `preparer`.
    """

    def compute(write: PreparedWrite) -> None:
        write.raw, write.document = (
            (raw, bson_codec.decode(raw)) if preparer is None else preparer.prepare_insert(raw)
        )

    def plan(write: PreparedWrite, planned: Plan) -> None:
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
    plan: Callable[[PreparedWrite, Plan], None],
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
