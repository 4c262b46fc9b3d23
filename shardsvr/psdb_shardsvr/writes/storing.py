"""Storing: every batch of a client is checked by `WriteTarget.check` and written to a unit here.

`store_in` adds batches to an open unit until one would need a wait or a pause. `store` first does
the waiting and pausing for one batch, including the `Changes` of a large document, and then opens
a unit and continues in the same way.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import nullcontext
from itertools import groupby
from math import inf
from typing import Any, Final

from msgspec import Struct

from psdb_base.errors import MongoError, is_interruption, without_traceback
from psdb_base.scheduling.pausing import (
    LARGE_BYTES,
    Pause,
    TooLongError,
    hosted,
    pausable,
    repetition,
    within_slice,
)
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch, joined
from psdb_shardsvr.writes.key_counts import count_keys
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.writer import Computed, Unit, Writer
from psdb_store.records.change_set import ATTEMPTS_MAX
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE
from psdb_store.records.rows import Rows
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_store.write_unit import WriteUnit

type Resume = Callable[[], Awaitable[bool]]
"""Repeats a caller's own checks after a pause, and returns whether they still hold."""


_NO_BATCH: Final = Batch("insert")


class Outcome(Struct):
    """What one write unit has done.

    Attributes:
        first: Its first batch.
        done: The number of documents that it has handled, including those with errors.
        modified: The number of documents that it has changed.
        size: The bytes of their new versions, or of the deleted ones.
        errors: The errors, with the positions of their documents.
        conflict: The write intent that has ended it.
        written: The stored batches, if the operation is profiled.
    """

    first: Batch
    done: int = 0
    modified: int = 0
    size: int = 0
    errors: tuple[tuple[int, MongoError], ...] = ()
    conflict: IntentConflictError | None = None
    written: list[Batch] | None = None

    def stored(self, first: int) -> Sequence[int]:
        """Return the numbers of the documents without errors, counting from `first`."""
        numbers, failed = range(first, first + self.done), dict(self.errors)
        return [at for at in numbers if at - first not in failed] if failed else numbers

    def raise_error(self) -> None:
        if self.errors:
            raise self.errors[0][1].copy()


async def store(
    writer: Writer,
    target: WriteTarget,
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
    discarded, writer.discarded = writer.discarded, 0
    outcome = Outcome(batch := await hosted(_first_checked(target, batches, discarded)))
    optimizations, computed = writer.op.optimizations, None
    is_sliced = batch.is_large and batch.count == 1 and not batch.errors
    attempts = ATTEMPTS_MAX if is_sliced and optimizations.allows("slicedWrites") else 0
    while True:
        # An error too is only valid for the version and the options that it was found for.
        is_valid = Pause.count == pauses or (await resume() and c.options is options)
        if not (is_valid and _is_current(writer, c, batch)):
            writer.discarded = discarded + 1
            return outcome
        if computed is not None and not computed.is_current:
            computed = None
        if computed is not None or not attempts:
            break
        pauses, attempts = Pause.count, attempts - 1
        try:
            computed = await hosted(_compute(writer, c, batch))
        except IntentConflictError as conflict:
            await ended(writer.op, without_traceback(conflict))
            return outcome
        except MongoError as error:
            writer.op.check()
            batch.errors[0] = error.copy()
        attempts = 0 if computed is None else attempts
    outcome.written = [] if writer.op.profiled else None
    with writer.unit() as unit:
        if computed is not None:
            _publish(unit, c, batch, computed, outcome)
        elif _write(unit, c, batch, outcome, optimizations, ordered) and not batch.is_large:
            _fill(unit, target, batches, inf, outcome, optimizations, ordered, writer)
        if note is not None and outcome.done:
            note(unit, outcome)
        writer.commit(unit)
    if outcome.written:
        await hosted(count_keys(writer.op, c, outcome.written))
    if outcome.conflict is not None:
        await ended(writer.op, outcome.conflict)
    return outcome


def store_in(
    unit: Unit,
    target: WriteTarget,
    batches: Iterator[Batch],
    count: int,
    optimizations: Optimizations,
    ordered: bool,
) -> Outcome:
    """Store up to `count` documents in an open unit, until one needs a wait or a pause."""
    outcome = Outcome(_NO_BATCH)
    _fill(unit, target, batches, count, outcome, optimizations, ordered)
    return outcome


def store_one[T](
    unit: Unit | None, target: WriteTarget, compute: Callable[[WriteTarget, T], Batch], argument: T
) -> Batch | None:
    """Like `store_in`, without its loops, for one document that a pausable function computes.

    Return its batch, or None if it needs a wait or a pause. Raises its error. Without a unit, the
    batch is only checked.
    """
    try:
        batch = within_slice(_checked, target, compute, argument)
        if batch.raws and len(batch.raws[0]) >= LARGE_BYTES:
            return None
        if batch.errors:
            raise batch.errors[0].copy()
        if unit is not None:
            _put(unit, target.collection, batch)
    except IntentConflictError, TooLongError:
        return None
    return batch


def store_together(
    unit: Unit, c: Collection, batches: list[Batch | None], optimizations: Optimizations
) -> int:
    """Store the checked batches of `store_one`, which are of distinct documents or are None.

    Return how many precede the first that fails or must wait.
    """
    done = 0
    for form, group in groupby(batches, lambda batch: batch and batch.form):
        alike: list[Any] = list(group)
        outcome = Outcome(_NO_BATCH)
        if form is not None and not _write(unit, c, joined(alike), outcome, optimizations, True):
            return done + outcome.done - len(outcome.errors)
        done += len(alike)
    return done


@pausable
def _checked[T](
    target: WriteTarget, compute: Callable[[WriteTarget, T], Batch], argument: T
) -> Batch:
    return target.check(compute(target, argument))


def _fill(
    unit: Unit,
    target: WriteTarget,
    batches: Iterator[Batch],
    count: float,
    outcome: Outcome,
    optimizations: Optimizations,
    ordered: bool,
    has_waited: Writer | None = None,
) -> None:
    """Add batches to a unit. After a wait, the writer tells whether their records are current."""
    c = target.collection
    while not outcome.done or (
        outcome.done < count and outcome.size < units.BYTES_MAX and not Pause.is_overdue
    ):
        try:
            batch = within_slice(_next_checked, target, batches)
        except TooLongError:
            return
        except MongoError:
            if outcome.done:  # the unit keeps its work, and the next one begins with the error
                return
            raise
        if batch is None or batch.is_large:
            return
        if has_waited is not None and not _is_current(has_waited, c, batch):
            return
        if not outcome.done:
            outcome.first = batch
        if not _write(unit, c, batch, outcome, optimizations, ordered):
            return
        del batch  # the next one reuses its memory, which is still in the CPU cache


@pausable
def _next_checked(target: WriteTarget, batches: Iterator[Batch]) -> Batch | None:
    batch = next(batches, None)
    return batch and target.check(batch)


@pausable
async def _first_checked(target: WriteTarget, batches: Iterator[Batch], discarded: int) -> Batch:
    with repetition(discarded) if discarded else nullcontext():
        return target.check(next(batches))


def _is_current(writer: Writer, c: Collection, batch: Batch) -> bool:
    """Return whether a batch was computed from the latest versions of its documents."""
    if not batch.records:
        return True
    get = writer.latest_records(c)
    return [get(record.rid) for record in batch.records] == batch.records


@pausable
async def _compute(writer: Writer, c: Collection, batch: Batch) -> Computed | None:
    """Compute the write of a large document. Return None if there is nothing to write."""
    # Any other write to a capped collection would change what this one evicts.
    with c.blocking_writes() if c.is_capped and c.busy is None else nullcontext():
        if (rows := batch.rows_for(c)) is None:
            return None
        writer.op.optimizations.count("slicedWrites")
        return writer.compute(rows)


def _publish(unit: Unit, c: Collection, batch: Batch, computed: Computed, outcome: Outcome) -> None:
    unit.apply(computed)  # type: ignore[arg-type]  # the same writer has made both
    outcome.done = outcome.modified = 1
    if outcome.written is not None:
        outcome.written.append(batch)
    if type(unit) is WriteUnit and batch.records and batch.raws and batch.fields is None:
        (old,) = batch.records
        DOCUMENT_CACHE.supersede(old, c.records[old.rid], batch.documents[0])


def _write(
    unit: Unit,
    c: Collection,
    batch: Batch,
    outcome: Outcome,
    optimizations: Optimizations,
    ordered: bool,
) -> bool:
    """Write a checked batch and count its effects. Return whether the unit may continue."""
    count = batch.count
    if count == 1 or _is_written_together(c, batch, optimizations):
        try:
            if (rows := _put(unit, c, batch)) is not None:
                outcome.modified += len(rows.rids)
                outcome.size += sum(map(len, rows.raws or [old.raw for old in rows.olds]))
        except MongoError as error:
            if is_interruption(error):
                raise
            if count == 1:
                return _note_error(outcome, error) and not ordered
        else:
            outcome.done += count
            if outcome.written is not None:
                outcome.written.append(batch)
            if count > 1:
                optimizations.count("updateBatches" if batch.records else "bulkInsert")
            return True
    # Only one document at a time shows which of them fails, if any does.
    singles = map(batch.only, range(count))
    return all(_write(unit, c, single, outcome, optimizations, ordered) for single in singles)


def _put(unit: Unit, c: Collection, batch: Batch) -> Rows | None:
    """Write a checked batch, and return its rows if it has any. Raises its first error."""
    if batch.errors:
        raise batch.errors[0].copy()
    if (rows := batch.rows_for(c)) is not None:
        news = unit.write(rows)
        if batch.is_patched and news and batch.fields is None and type(unit) is WriteUnit:
            DOCUMENT_CACHE.adopt(news[0], batch.documents[0])
    return rows


def _is_written_together(c: Collection, batch: Batch, optimizations: Optimizations) -> bool:
    if batch.errors:
        return False
    if batch.records:
        return optimizations.allows("updateBatches")
    return not c.is_capped and optimizations.allows("bulkInsert")


def _note_error(outcome: Outcome, error: MongoError) -> bool:
    """Record the error of the next document. Return False if it must wait for a transaction."""
    if isinstance(error, IntentConflictError):
        outcome.conflict = without_traceback(error)
        return False
    outcome.errors += ((outcome.done, error.copy()),)
    outcome.done += 1
    return True
