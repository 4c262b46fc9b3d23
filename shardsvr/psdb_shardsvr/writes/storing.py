"""The write path: every client write is checked, planned and applied here.

`store` is for callers that can wait, and `store_now` for the shortcuts that cannot. A small write
is planned inside its write unit. A large one is planned beforehand, with pause points.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import nullcontext
from itertools import compress
from typing import TypeAlias

from msgspec import Struct

from psdb_base.errors import MongoError, without_traceback
from psdb_base.scheduling.pausing import Pause, TooLongError, hosted, pausable, within_slice
from psdb_server.dispatch.operations import INTERRUPTION_CODES
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.writer import Plan, Unit, Writer
from psdb_store.log.effects import plain_diffs, updated_version, whole_version
from psdb_store.records.change_set import NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_store.write_plan import PLAN_ATTEMPTS_MAX
from psdb_store.write_unit import WriteUnit

Resume: TypeAlias = Callable[[], Awaitable[bool]]
"""Repeats a caller's own checks after a pause, and returns whether they still hold."""


class Outcome(Struct):
    """What one write unit has done.

    Attributes:
        first: Its first batch.
        done: The number of documents that it has handled, including those with errors.
        modified: The number of documents that it has changed.
        errors: The errors, with the positions of their documents.
        conflict: The write intent that has ended it.
    """

    first: Batch
    done: int = 0
    modified: int = 0
    errors: list[tuple[int, MongoError]] = []
    conflict: IntentConflictError | None = None

    def raise_error(self) -> None:
        if self.errors:
            raise self.errors[0][1].copy()


class _Planned(Struct):
    """The plan of a large write, and the error that planning has found."""

    plan: Plan
    refusal: MongoError | None = None


async def store(
    writer: Writer,
    target: Target,
    batches: Iterator[Batch],
    resume: Resume,
    note: Callable[[Unit, Outcome], None] | None = None,
    *,
    ordered: bool = True,
) -> Outcome:
    """Store as many leading batches as fit into one write unit. The caller retries the rest.

    That may be none, if the documents or the collection's options have changed during a pause.

    Args:
        batches: A `pausable` generator. Only its first batch is computed outside the unit.
        note: Records the statements' results before the commit, if the unit has done anything.
        ordered: Stop at the first error.
    """
    c, options, pauses = target.collection, target.collection.options, Pause.count
    outcome = Outcome(batch := await hosted(_first_checked(target, batches)))
    planned: _Planned | None = None
    attempts = PLAN_ATTEMPTS_MAX if batch.is_large and _needs_plan(writer, c, batch) else 0
    while True:
        if Pause.count != pauses and not (await resume() and c.options is options):
            return outcome
        if not _is_current(writer, c, batch):
            return outcome
        if not attempts or (planned is not None and planned.plan.is_current):
            break
        pauses, planned = Pause.count, await hosted(_plan(writer, c, batch))
        attempts = 0 if planned is None else attempts - 1
    with writer.unit() as unit:
        size, optimizations = 0, writer.op.optimizations
        while _apply(unit, c, batch, outcome, optimizations, planned, ordered=ordered):
            size += sum(map(len, batch.raws))
            if batch.is_large or size >= units.BYTES_MAX or Pause.is_overdue:
                break
            del batch  # the next one reuses its memory, which is still in the CPU cache
            following = _quickly_checked(target, batches)
            if following is None or following.is_large or not _is_current(writer, c, following):
                break
            batch, following = following, None
        if note is not None and outcome.done:
            note(unit, outcome)
        writer.commit(unit)
    if outcome.conflict is not None:
        await ended(writer.op, outcome.conflict)
    return outcome


def store_now(unit: Unit, target: Target, batch: Batch, optimizations: Optimizations) -> bool:
    """Store a whole batch in an open unit. If this returns False or raises, it had no effect."""
    try:
        if batch.is_large or within_slice(target.check, batch).errors or batch.leaves:
            return False
    except TooLongError:
        return False
    if len(batch.records or batch.raws) > 1:
        return _apply_together(unit, target.collection, batch, optimizations)
    _apply_one(unit, target.collection, batch, 0)
    return True


@pausable
def _next_checked(target: Target, batches: Iterator[Batch]) -> Batch | None:
    batch = next(batches, None)
    return batch and target.check(batch)


@pausable
async def _first_checked(target: Target, batches: Iterator[Batch]) -> Batch:
    return target.check(next(batches))


def _quickly_checked(target: Target, batches: Iterator[Batch]) -> Batch | None:
    """Return the next batch, or None if there is none, or if it needs a pause or has failed."""
    try:
        return within_slice(_next_checked, target, batches)
    except (TooLongError, MongoError):
        return None


def _is_current(writer: Writer, c: Collection, batch: Batch) -> bool:
    """Return whether a batch was computed from the latest versions of its documents."""
    if not batch.records:
        return True
    get = writer.latest_records(c)
    return [get(record.rid) for record in batch.records] == batch.records


def _needs_plan(writer: Writer, c: Collection, batch: Batch) -> bool:
    has_work = (c.secondary or c.keeps_pre_images) if batch.kind == "delete" else batch.raws[0]
    return bool(has_work) and not batch.leaves and writer.op.optimizations.allows("writePlans")


@pausable
async def _plan(writer: Writer, c: Collection, batch: Batch) -> _Planned | None:
    """Plan the write of a large document. Return None if only a write unit can do that."""
    writer.op.optimizations.count("writePlans")
    plan = writer.plan()
    # Any other write to a capped collection would void the plan.
    with c.blocking_writes() if c.is_capped and c.busy is None else nullcontext():
        try:
            _add_to_plan(plan, c, batch)
        except NotPlannableError:
            writer.op.check()
            return None
        except MongoError as error:
            writer.op.check()
            return _Planned(plan, error.copy())
    return _Planned(plan)


@pausable
def _add_to_plan(plan: Plan, c: Collection, batch: Batch) -> None:
    batch.decode(plan.key_fields(c))
    line = batch.lines[0] if batch.lines else None
    if not batch.records:
        plan.insert(c, batch.raws[0], batch.documents[0], upsert=batch.kind == "upsert", line=line)
        plan.finish(batch.documents[0])
        return
    (record,) = batch.records
    old = Version.of(record, batch.olds[0] if batch.olds else record.peek())
    if batch.kind == "delete":
        plan.delete(c, record.rid, old)
    elif line is not None:
        plan.replace(c, record.rid, whole_version(batch.raws[0], batch.documents[0], line), old)
    else:
        raw, document = batch.raws[0], batch.documents[0]
        new = updated_version(raw, document, old, batch.kind, batch.along, is_source=True)
        plan.replace(c, record.rid, new, old)
    plan.finish(batch.documents[0] if batch.documents else old.document)


def _apply(
    unit: Unit,
    c: Collection,
    batch: Batch,
    outcome: Outcome,
    optimizations: Optimizations,
    planned: _Planned | None,
    *,
    ordered: bool,
) -> bool:
    """Apply a checked batch and count its effects. Return whether the unit may continue."""
    count = batch.count
    if count > 1 and not batch.errors and _apply_together(unit, c, batch, optimizations):
        outcome.done += count
        outcome.modified += count - batch.raws.count(b"")
        return True
    for at in range(count):
        try:
            if planned is None or not _apply_plan(unit, c, batch, planned):
                _apply_one(unit, c, batch, at)
            outcome.modified += batch.kind == "delete" or bool(batch.raws[at])
        except IntentConflictError as conflict:
            outcome.conflict = without_traceback(conflict)
            return False
        except MongoError as error:
            if error.code in INTERRUPTION_CODES:
                raise
            outcome.errors.append((outcome.done, error.copy()))
        outcome.done += 1
        if ordered and outcome.errors:
            return False
    return True


def _apply_one(unit: Unit, c: Collection, batch: Batch, at: int) -> None:
    if at in batch.errors:
        raise batch.errors[at].copy()
    if batch.kind == "delete" or batch.leaves:
        if batch.records:
            unit.delete(c, batch.records[at])
    elif raw := batch.raws[at]:
        if batch.is_patched and _update_all(unit, c, batch):
            return
        if batch.fields is not None:
            batch.decode()
        document, kind = batch.documents[at], batch.kind
        if batch.records:
            record, old = batch.records[at], batch.olds[at]
            new = unit.update(c, record, raw, document, old, kind=kind, along=batch.along)
            if batch.is_patched and type(unit) is WriteUnit:
                DOCUMENT_CACHE.adopt(new, document)
        else:
            line = batch.lines[at] if batch.lines else None
            unit.insert(c, raw, document, upsert=kind == "upsert", line=line)


def _apply_plan(unit: Unit, c: Collection, batch: Batch, planned: _Planned) -> bool:
    """Apply a plan or raise its refusal. Return False if it is out of date."""
    if planned.refusal is not None and planned.plan.is_current:
        raise planned.refusal.copy()
    if planned.refusal is not None or not unit.apply(planned.plan):  # type: ignore[arg-type]
        return False
    if type(unit) is WriteUnit and batch.records and batch.raws and batch.fields is None:
        (old,) = batch.records
        DOCUMENT_CACHE.supersede(old, c.records[old.rid], batch.documents[0])
    return True


def _apply_together(unit: Unit, c: Collection, batch: Batch, optimizations: Optimizations) -> bool:
    """Apply a batch with one pass over each index. Return False, changing nothing, on any doubt."""
    if not batch.records:
        if batch.lines is None or not unit.insert_all(c, batch.raws, batch.documents, batch.lines):
            return False
        optimizations.count("bulkInsert")
        return True
    if not optimizations.allows("updateBatches") or not (
        unit.delete_all(c, batch.records) if batch.kind == "delete" else _update_all(unit, c, batch)
    ):
        return False
    optimizations.count("updateBatches")
    return True


def _update_all(unit: Unit, c: Collection, batch: Batch) -> bool:
    names = batch.names
    if names is None or (needed := unit.key_fields(c, names)) is None:
        return False
    if batch.fields is not None and not batch.fields.issuperset(needed):
        return False
    records, raws, documents, olds = batch.records, batch.raws, batch.documents, batch.olds
    if not all(raws):
        records, documents = list(compress(records, raws)), list(compress(documents, raws))
        olds, raws = list(compress(olds, raws)), list(filter(None, raws))
    if not records:
        return True
    diffs = plain_diffs(olds, documents, batch.along)
    return diffs is not None and unit.update_all(c, records, raws, documents, olds, names, diffs)
