"""Update and delete statements, for the command handlers and for request templates.

A statement selects records (`look_up`, or else the planner), computes their new versions
(`batches`), has them stored, and counts the outcome (`note`). `run_now` takes these steps in an
open write unit. If one of them has to wait or pause, `executor` takes the same steps with yields.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from psdb_base import undo_marks
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.wide_documents import WideDocument, fields_of
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Restriction
from psdb_base.scheduling.pausing import LARGE_BYTES, TooLongError, pausable, within_slice
from psdb_query.context import CompileContext, Env
from psdb_query.filters import Filter
from psdb_query.projection import Projection
from psdb_query.updates import Update
from psdb_query.updates.upserts import check_filter
from psdb_server.dispatch.operations import Operation
from psdb_server.prepared.compiler import Compiler
from psdb_server.query_contexts import QueryContext
from psdb_shardsvr.planning.index_lookup_plans import has_lookups, sort_order
from psdb_shardsvr.planning.index_lookups import IndexLookup
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads.source import ReadSource
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_shardsvr.transactions.prepare_conflicts import conflicts, has_prepared, matches_decided
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.shard_key_change import LEAVING, KeyChanges
from psdb_shardsvr.writes.storing import Outcome, store_in, store_one
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.update_codecs import try_pipeline_batch, try_update_batch, updated
from psdb_shardsvr.writes.update_evaluator import UpdateEvaluator
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Unit
from psdb_store.log.retry_images import RetryImages
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, pieces_of
from psdb_store.records.states import State

MODIFIED: Final[Document] = {"n": 1, "nModified": 1}
ONE: Final[Document] = {"n": 1}
"""The most common results. They are constants, so that their encodings can be too."""
_UPDATED_MAX: Final = 32
"""The most documents that a statement updates in `run_now`."""
_BATCHED_MIN: Final = 4
"""Fewer matches are faster one at a time."""


class CommandContext(Struct):
    """What the statements of a command, or of a request template, on the collection `name` share.

    Attributes:
        validators: None with `bypassDocumentValidation`.
        is_retryable: The command is a retryable write, outside a transaction.
    """

    op: Operation
    name: str
    query: QueryContext
    validators: Validators | None
    new_documents: NewDocuments
    is_retryable: bool
    in_transaction: bool


class Statement(Struct):
    """A compiled update or delete, and what it has done so far.

    Attributes:
        collection: Its collection when it was compiled, if that existed.
        spec: The filter.
        pauses: `Pause.count` at the start of its compilation.
        id_key: The key of the only document that it can match, if it needs no plan.
        constants: The variables of a pipeline update, in addition to those of the command.
        update: None for a delete.
        wide: The replacement, if `update` replaces only `_id`.
        expected: The digest of the only version that an undo's replacement may replace.
        needs_env: The update reads variables or the time.
        may_be_slow: One document could take long without a pause point, as under a pattern.
        projection: The `fields` of `findAndModify`.
        versions: Those of its document that the reply of `findAndModify` needs; see `RetryImages`.
        evaluator: Computes the update, once the statement has had to wait.
        upserted: The document to insert if nothing matches, once it is known.
        pending: The matches that `run_now` has left.
        batch: The first batch of its latest write unit.
        size, examined: The bytes that it has written, and the documents that its lookup has read.
    """

    command: CommandContext
    collection: Collection | None
    scope: ShardScope
    spec: Document
    context: CompileContext
    pauses: int
    hint: Any = None
    id_key: bytes | None = None
    multi: bool = False
    sorter: Any = None
    constants: Document | None = None
    update: Update | None = None
    upsert: bool = False
    wide: WideDocument | None = None
    expected: bytes | None = None
    needs_env: bool = False
    may_be_slow: bool = False
    projection: Projection | None = None
    versions: tuple[str, ...] = ()
    evaluator: UpdateEvaluator | None = None
    upserted: Document | None = None
    pending: list[Record] | None = None
    batch: Batch | None = None
    matched: int = 0
    modified: int = 0
    size: int = 0
    examined: int = 0
    _filter: Filter | None = None
    _env: Env | None = None
    _uncharged: IndexLookup | bool | None = None  # a lookup, or whether an `_id` was found

    # -- parts that most statements never need ---------------------------------------------------

    @property
    def compiler(self) -> Compiler:
        return compiler_for(self.command.op.optimizations, self.collection, self.context)

    @property
    @pausable
    def filter(self) -> Filter:
        if self._filter is None:
            own = self.compiler.filter(self.spec)
            self._filter = self.scope.guarded(own, writes=not self.multi)
        return self._filter

    @property
    @pausable
    def env(self) -> Env:
        if self._env is None:
            self._env = self.command.query.env(self.context)
            self._env.update(self.constants or ())
        return self._env

    @pausable
    def check_filter(self) -> None:
        """Raise the errors of the filter. A filter that has a lookup has none but `$expr`."""
        if self.id_key is None:
            tree = self.filter.tree
            if self.upsert:
                check_filter(tree)

    # -- selecting -------------------------------------------------------------------------------

    def look_up(self, state: State) -> list[Record] | None:
        """Return the first match or, with `multi`, all. Return None if that takes the planner."""
        c, spec, sorter, collation = (
            state.collection,
            self.spec,
            self.sorter,
            self.context.collation,
        )
        if not (self.scope.is_current and has_lookups(c)):
            return None
        source = ReadSource(self.command.op, state, self.scope)
        if self.id_key is not None and collation == c.collation:
            found = source.by_id(self.id_key)
            self._uncharged = bool(found)
            return found
        if sorter is not None and sorter.needs_meta:
            return None
        lookup = source.look_up(spec, sort_order(sorter), self.hint, collation)
        if lookup is None:
            return None
        if self.upsert and lookup.others is not None:
            check_filter(lookup.others.tree)
        if (records := lookup.records(None if self.multi else 1)) is not None:
            self._uncharged, self.examined = lookup, lookup.docs_examined
        return records

    def has_prepare_conflict(self, c: Collection) -> bool:
        """Return whether it may have to `wait_for_prepared`, without pausing to find out."""
        if self.command.in_transaction or not has_prepared(c):
            return False
        try:
            return within_slice(self._has_conflict, c)
        except TooLongError:
            return True

    @pausable
    def _has_conflict(self, c: Collection) -> bool:
        return any(conflicts(c, self.compiler.filter(self.spec), self.env))

    @pausable
    async def wait_for_prepared(self) -> None:
        """Wait for prepared versions that it could match. A transaction has done so already."""
        c = self.collection
        if c is not None and has_prepared(c) and not self.command.in_transaction:
            await matches_decided(self.command.op, c, self.compiler.filter(self.spec), self.env)

    def charge(self) -> None:
        """Count the work of the latest lookup, once it is certain that its result is used."""
        work, self._uncharged = self._uncharged, None
        if isinstance(work, bool):
            self.command.op.looked_up(found=work)
        elif work is not None:
            work.charge(self.command.op)

    def matches(self, record: Record) -> bool:
        return self.filter.matches(record.document(), self.env)

    # -- computing -------------------------------------------------------------------------------

    def target(self, c: Collection, *, is_new: bool) -> WriteTarget:
        """Return the rules for its matches or its upsert."""
        if self.update is None:
            return WriteTarget(c, None, op=self.command.op)
        owned, names = self.scope.ownership, None if is_new else self.update.used_fields
        env = self.env if self.needs_env or c.has_validator else None
        target = WriteTarget(c, self.command.validators, env, owned, op=self.command.op)
        if owned is not None and (names is None or not names.isdisjoint(target.key_fields[1:])):
            command = self.command
            needs_key = Restriction.UNNAMED_KEY_CHANGE.applies(self.context.version)
            key_filter = self.filter if needs_key else None
            target.leaves_shard = KeyChanges(
                self.scope, self.multi, command.is_retryable, command.in_transaction, key_filter
            ).leaves_shard
        return target

    @pausable
    def batches(self, target: WriteTarget, records: list[Record]) -> Iterator[Batch]:
        """Yield the writes to some of its matches. Without any, yield the upsert."""
        update, optimizations = self.update, self.command.op.optimizations
        if len(records) <= 1:
            yield self._batch(target, records[0] if records else None)
        elif update is None:
            for piece in pieces_of(records):
                yield Batch("delete", records=piece)
        else:
            in_batches = len(records) >= _BATCHED_MIN and optimizations.allows("updateBatches")
            for piece in pieces_of(records) if in_batches else (records,):
                if in_batches and (batch := self._try_batch(target, piece, update)) is not None:
                    yield batch
                    del batch  # the next one reuses its memory, which is still in the CPU cache
                    continue
                for record in piece:
                    yield self._batch(target, record)

    @pausable
    def _try_batch(
        self, target: WriteTarget, records: list[Record], update: Update
    ) -> Batch | None:
        if update.kind == "pipeline":
            return try_pipeline_batch(target, records, update, self.evaluator)
        return try_update_batch(target, records, update)

    @pausable
    def _batch(self, target: WriteTarget, record: Record | None) -> Batch:
        """Return the write to one match, or the upsert."""
        update, evaluator = self.update, self.evaluator
        if record is None:
            assert update is not None
            return self._upsert_batch(target, update)
        if update is None:
            olds = [record.peek()] if self.projection is not None else []
            return Batch("delete", records=[record], olds=olds)
        if self.expected is not None and undo_marks.digest(record.raw) != self.expected:
            raise MongoError(Code.NO_MATCHING_DOCUMENT, "The document is not the expected version")
        if self.wide is not None:
            old = fields_of(record.raw, ["_id"]) if record.is_plain else record.peek()
            identifier = update.apply(old, {})["_id"]
            return self.command.new_documents.wide(
                target, "replacement", self.wide, identifier, record
            )
        if evaluator is not None and evaluator.is_scripted:
            return Batch(update.kind).add(record, *evaluator.take(record))
        return updated(
            target, record, update, self.position_in(record) if update.needs_position else None
        )

    @pausable
    def position_in(self, record: Record) -> str | None:
        """Return the array element for the positional operator `$`."""
        return self.filter.match_position(record.excerpt(self.filter.fields), self.env)

    @pausable
    def _upsert_batch(self, target: WriteTarget, update: Update) -> Batch:
        new_documents, supplied = self.command.new_documents, self.scope.supplied
        new = supplied if self.upserted is None else self.upserted
        if new is None:
            new = update.upsert(self.spec, self.env if self.needs_env else {}, new_documents.new_id)
        if self.wide is not None and supplied is None:
            return new_documents.wide(target, "upsert", self.wide, new["_id"])
        if update.kind == "pipeline":  # the values of expressions lack their stored types
            return Batch("upsert").add(None, None, new)
        return Batch("upsert", [bson_codec.encode(new)], [new])

    # -- storing ---------------------------------------------------------------------------------

    def run_now(self, unit: Unit, state: State, *, holds: bool = False) -> bool:
        """Do what needs no wait or pause in an open unit, and return whether that was all.

        The collection must not be busy. A statement that raises may have written some documents.

        Args:
            holds: Leave the write of its only document in `batch`, for `store_together`.
        """
        # Critical sections wait for a multi-document write to a sharded collection.
        if self.may_be_slow or (self.multi and self.scope.ownership is not None):
            return False
        if self.has_prepare_conflict(state.collection) or (records := self.look_up(state)) is None:
            return False
        if len(records) > 1:
            return self._write_all_now(unit, self.target(state.collection, is_new=False), records)
        record = records[0] if records else None
        if record is None:
            if not self.upsert:
                return True
        elif len(record.raw) >= LARGE_BYTES or unit.has_written(record):
            return False
        target = self.target(state.collection, is_new=record is None)
        if (batch := store_one(None if holds else unit, target, self._batch, record)) is None:
            return False
        self.size = len((batch.raws or [batch.records[0].raw])[0])
        self.batch, self.matched, self.modified = batch, 1, 1 if self.size else 0
        return True

    def _write_all_now(self, unit: Unit, target: WriteTarget, records: list[Record]) -> bool:
        """Write the leading matches that need no wait or pause, and leave the others `pending`."""
        self.pending = records
        if self.update is not None and len(records) > _UPDATED_MAX:
            return False
        size = sum([len(record.raw) for record in records])
        if size >= LARGE_BYTES or any(map(unit.has_written, records)):
            return False
        batches, optimizations = self.batches(target, records), self.command.op.optimizations
        outcome = store_in(unit, target, batches, len(records), optimizations, True)
        self.note(outcome)
        outcome.raise_error()
        self.pending = records[outcome.done :]
        return not self.pending

    def note(self, outcome: Outcome) -> None:
        """Count the work of a write unit."""
        if outcome.done and not outcome.errors:
            self.batch = outcome.first
            self.matched += outcome.done
            self.modified += outcome.modified
            self.size += outcome.size

    @property
    def result(self) -> Document:
        """The result, in the form in which it is logged for retries."""
        batch, matched = self.batch, self.matched
        if self.update is None:
            result = ONE if matched == 1 else {"n": matched}
        elif batch is not None and batch.kind == "upsert":
            result = {"n": 1, "nModified": 0, "upserted": batch.documents[0]["_id"]}
        elif matched == self.modified == 1:
            result = MODIFIED
        else:
            result = {"n": matched, "nModified": self.modified}
        if batch is None or not batch.leaves:
            return result
        batch.decode()  # only in a transaction, which stores no results
        return result | {LEAVING: batch.documents[0]}

    def retry_images(self, c: Collection) -> RetryImages | None:
        """Return what a retry needs besides the `result`, once the statement has run on `c`."""
        if not self.versions or (batch := self.batch) is None:
            return None
        is_unchanged = self.update is not None and not batch.raws[0]
        return RetryImages(self.versions, (c, batch.records[0]) if is_unchanged else None)
