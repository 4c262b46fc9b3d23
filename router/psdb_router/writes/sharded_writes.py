"""Executes a write batch across shards: splits it by shard and reassembles results and errors.

A statement goes to the shard that owns its key. An ordered batch is sent in runs of consecutive
statements for one shard; an unordered batch goes to all shards at once. A statement that a shard
rejects as stale has not been executed, so it is sent again after a refresh, with the same index and
statement id.

A multi-document update or delete goes to every shard that may hold matches, and each shard handles
the ranges that it owns under the routing version used. If only some shards are stale, the retry
covers exactly their ranges, wherever those are now, so no document is modified twice or skipped.
Consecutive statements share a request, unless an ordered batch must wait for several shards.
A multi-document upsert must specify the whole shard key, and so goes to a single shard.

A single-document update or delete without the shard key uses `psdb_router.writes.keyless_writes`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import compress, islice
from operator import attrgetter
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.former_behavior import Former
from psdb_base.scheduling.pausing import chunks, pace, paced, pausable
from psdb_base.sharding.shard_keys import cross_shard_upsert_error
from psdb_base.sharding.shard_versions import RoutingMetadata, original_uuid
from psdb_router.catalog import targeting
from psdb_router.catalog.chunk_map import ChunkMap, ChunkRange
from psdb_router.catalog.older_targeting import shards_of_single_write
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.catalog.stale_retry import confirm_placements, retry_on_stale
from psdb_router.passthrough import Passthrough
from psdb_router.writes.document_moves import (
    MOVED_FIELD,
    DocumentMover,
    MoveInBatchError,
    needs_transaction,
)
from psdb_router.writes.keyless_writes import (
    KeylessWriter,
    Retries,
    WriteAttempt,
    is_superseded,
    missing_shard_key_error,
    without_upsert,
)
from psdb_router.writes.statements import Result, Write
from psdb_server.dispatch.error_labels import RETRYABLE_CODES, STALE_CODES
from psdb_server.dispatch.operations import COMMAND_ERROR_CODES
from psdb_server.dispatch.replies import strip_times
from psdb_server.peers.messages import STATEMENT_FIELDS
from psdb_wire.channel import error_of
from psdb_world.futures import gather

ROUND_STATEMENTS: Final = 8192
"""The most statements that are sent at once. This bounds the work on each request and reply."""
ROUND_BYTES: Final = 16 * 1024 * 1024
"""A round also ends at this size, since a subrequest is in memory three times while it is sent."""
_INDEX: Final = attrgetter("index")
type _Parts = dict[str, list[ChunkRange] | None]
"""The shards of a multi-document statement, each with its ranges, or None for all that it owns."""


def _next_round(pending: deque[Write]) -> Iterator[Write]:
    size = 0
    for write in islice(pending, ROUND_STATEMENTS):
        yield write
        if (size := size + len(write.raw or b"")) >= ROUND_BYTES:
            return


def _is_plain_multi(write: Write) -> bool:
    return write.multi and not write.changes_shard and not write.document.get("upsert")


class ShardedWriter(Struct, frozen=True):
    """The collaborators of a write batch."""

    routing: RoutingTable
    keyless: KeylessWriter
    mover: DocumentMover


class WriteBatch:
    """The execution of statements of one kind on one collection.

    Args:
        name: The collection.
        options: The command's fields other than its statements and generic arguments.
        statement_ids: The statement ids, if they differ from the positions in the batch.

    Attributes:
        size: The number of statements in the client's command.
    """

    def __init__(
        self,
        writer: ShardedWriter,
        passthrough: Passthrough,
        db: str,
        name: str,
        options: Document,
        statement_ids: list[int] | None = None,
    ) -> None:
        self._writer = writer
        self._routing = writer.routing
        self.passthrough = passthrough
        self.db = db
        self.name = name
        self.ns = f"{db}.{name}"
        self.options = options
        self.ordered = bool(options.get("ordered", True))
        self.statement_ids = statement_ids
        self.result = Result()
        self.size = 0
        self._has_ids = False

    async def all(self, writes: list[Write]) -> Result:
        """Run all statements and return their combined result."""
        self.size = max(self.size, len(writes))
        pending, self._has_ids = deque(writes), False
        while pending:
            try:
                await retry_on_stale(self._routing, self.ns, partial(self._round, pending))
            except MongoError as error:
                if error.code not in STALE_CODES or self.passthrough.op.transaction:
                    raise
                self._give_up(pending, error)
                break
            if self.has_stopped:
                break
        self.result.sort()
        return self.result

    @property
    def has_stopped(self) -> bool:
        """Whether an error ends the command. In a transaction, even an unordered one stops."""
        return bool(self.result.errors and (self.ordered or self.passthrough.op.transaction))

    async def _round(self, pending: deque[Write]) -> None:
        """Run the next statements and remove the finished ones; raise if all were stale.

        There can be one round per statement, so a round must not scan more statements than it
        sends.
        """
        placement = await self._routing.find(self.db, self.name, create=True)
        failed = len(self.result.errors)
        taken, retries, stale = await self._run_next(placement, pending)
        errors, self.result.errors[failed:] = self.result.errors[failed:], []
        await confirm_placements(self._routing)  # before a refusal becomes final
        self.result.errors += errors
        if stale is not None and stale.code in STALE_CODES and len(retries) == taken:
            raise stale
        if taken == len(pending):
            pending.clear()
        for _ in range(taken if pending else 0):
            pending.popleft()
        pending.extendleft(reversed(retries))

    def _give_up(self, pending: deque[Write], stale: MongoError) -> None:
        """Fail the remaining statements, because the whole command must not be run again."""
        error = MongoError(
            Code.QUERY_PLAN_KILLED,
            f"the routing of {self.ns} was still stale after repeated refreshes: {stale.message}",
        )
        rejected = islice(pending, 1 if self.ordered else None)
        self.result.errors += [(write.index, error) for write in rejected]

    @pausable
    async def _run_next(
        self, placement: ChunkMap | ShardTarget, pending: deque[Write]
    ) -> tuple[int, list[Write], MongoError | None]:
        """Run the next statements; return their count, those to retry, and any stale error."""
        if (
            pending[0].remaining is not None
            and isinstance(placement, ShardTarget)
            and placement.moved
        ):
            placement = placement.moved  # the collection was unsharded during a multi-write
        if not self._has_ids and pending[0].kind == "insert":
            self._add_ids(placement, pending)
        planned = self._plan_inserts(placement, pending)
        for write in () if planned else _next_round(pending):
            try:
                shards = self._shards(placement, write)
            except MongoError as error:
                if planned:
                    break
                self.result.errors.append((write.index, error))
                return 1, [], None
            is_multi = _is_plain_multi(write) and isinstance(placement, ChunkMap)
            if write.changes_shard or len(shards) != 1 or is_multi:
                if planned:
                    break
                if write.multi and not write.changes_shard:
                    assert isinstance(placement, ChunkMap)
                    return await self._run_multi(
                        placement, self._next_multi(placement, pending, shards)
                    )
                stale = await self._run_single(placement, write, shards)
                return 1, [] if stale is None else [write], stale
            if self.ordered and planned and shards[0] not in planned:
                break
            planned.setdefault(shards[0], []).append(write)
        done = await gather([self._batch(placement, *each) for each in planned.items()])
        stale = next((error for _left, error in done if error is not None), None)
        retries = {write.index for rejected, _error in done for write in rejected}
        taken = sum(map(len, planned.values()))
        again = (
            [write for write in islice(pending, taken) if write.index in retries] if retries else []
        )
        return taken, again, stale

    @pausable
    def _add_ids(self, placement: ChunkMap | ShardTarget, inserts: deque[Write]) -> None:
        """Generate the missing `_id` values, if they decide which shard a document belongs on."""
        if isinstance(placement, ShardTarget) or "_id" not in placement.pattern.names:
            return
        for write in inserts:
            if "_id" not in write.document:
                pace(5)
                write.document = {"_id": self._writer.keyless.random.object_id(), **write.document}
                write.raw = bson_codec.encode(write.document)
        self._has_ids = True

    @pausable
    def _plan_inserts(
        self, placement: ChunkMap | ShardTarget, pending: deque[Write]
    ) -> dict[str, list[Write]]:
        """Divide the next unordered inserts among the shards, computing their keys together.

        The result is empty for other statements, and if a key is invalid.
        """
        planned: dict[str, list[Write]] = {}
        if self.ordered or pending[0].kind != "insert" or isinstance(placement, ShardTarget):
            return planned
        for writes in chunks(list(_next_round(pending))):
            try:
                shards = placement.shards_for_inserts([write.document for write in writes])
            except MongoError as error:
                if is_interruption(error):
                    raise
                break
            for shard in dict.fromkeys(shards):
                planned.setdefault(shard, []).extend(compress(writes, map(shard.__eq__, shards)))
        return planned

    @pausable
    def _shards(self, placement: ChunkMap | ShardTarget, write: Write) -> list[str]:
        """Return the shards that a statement targets."""
        if write.remaining is not None:
            self._follow_resharding(placement, write)
        if isinstance(placement, ShardTarget):
            return [placement.shard]
        pattern = placement.pattern
        if write.kind == "insert":
            return [placement.shard_of(placement.insert_key(write.document))]
        spec = write.document.get("q", {})
        if type(spec) is not dict:
            return [placement.any_owner()]
        if write.multi and type(new := write.document.get("u")) is dict:
            if not next(iter(new), "").startswith("$"):
                raise MongoError(Code.INVALID_OPTIONS, "a replacement cannot have multi: true")
        collation = write.document.get("collation") or placement.collation
        key = targeting.statement_key(pattern, spec, collation, write.document)
        if write.retarget_upsert:
            if write.multi:
                raise cross_shard_upsert_error()
            return placement.owners
        is_multi_upsert = write.multi and write.document.get("upsert")
        if key is not None and not is_multi_upsert:
            return [placement.shard_of(key)]
        query = self.passthrough.query
        if is_multi_upsert:
            key = targeting.upsert_key(pattern, spec, query.compiling(collation))
            if key is None:
                raise missing_shard_key_error()
            return [placement.shard_of(key)]
        pace(30)
        ranges = targeting.prepared_ranges(query, placement, spec, collation)
        shards = placement.shards_of(ranges) or [placement.any_owner()]
        if Former.SINGLE_SHARD_WRITES.applies(query.contexts.version) and not write.multi:
            context = query.compiling(collation)
            shards = shards_of_single_write(write.kind, write.document, placement, shards, context)
        return placement.owners if write.document.get("upsert") and shards[1:] else shards

    def _follow_resharding(self, placement: ChunkMap | ShardTarget, write: Write) -> None:
        """Carry a multi-write's remaining ranges over a resharding.

        Raises QueryPlanKilled (175) if the collection has been replaced by a different one. A
        transaction gets WriteConflict (112), so that drivers run it again.
        """
        current = placement.moved if isinstance(placement, ShardTarget) else placement
        if current is None or original_uuid(current.row) != original_uuid(write.collection):
            in_transaction = self.passthrough.op.transaction is not None
            code = Code.WRITE_CONFLICT if in_transaction else Code.QUERY_PLAN_KILLED
            raise MongoError(code, f"{self.ns} was dropped or recreated during the write")
        if current.row["timestamp"] != write.collection["timestamp"]:
            write.former_ranges += (
                {"key": write.collection["key"], "ranges": _bounds(write.remaining or [])},
            )
            write.remaining = [
                piece for shard in current.owners for piece in current.ranges_of(shard)
            ]
            write.collection = current.row

    # -- one shard -------------------------------------------------------------------------------

    def _command(self, kind: str, writes: list[Write]) -> Document:
        """Build the command for some statements, which travel separately as a sequence."""
        command, generic = {kind: self.name, **self.options}, self.passthrough.for_write()
        if "txnNumber" in generic:  # in this position, a shard's template allows any length
            number = self._statement_id if self.statement_ids else _INDEX
            command["stmtIds"] = list(map(number, writes))
        return command | generic

    def _statement_id(self, write: Write) -> int:
        if self.statement_ids is not None and write.index < len(self.statement_ids):
            return self.statement_ids[write.index]
        return write.index

    async def _batch(
        self,
        placement: ChunkMap | ShardTarget,
        shard: str,
        writes: list[Write],
        routed: RoutingMetadata | None = None,
    ) -> tuple[list[Write], MongoError | None]:
        """Send statements to one shard; return those to retry, and the reason."""
        try:
            body = await self._send(placement, shard, writes, routed)
        except MongoError as error:
            if self._routing.invalidate_for(error, self.ns):
                return writes, error
            if error.code != Code.FAILED_TO_SATISFY_READ_PREFERENCE:
                raise
            # As on mongos, the statements for other shards are unaffected.
            row = {"code": error.code, "errmsg": error.message}
            failed = range(1 if self.ordered else len(writes))
            body = {"writeErrors": [{"index": index, **row} for index in failed]}
        return await self.record_reply(writes, body)

    async def _send(
        self,
        placement: ChunkMap | ShardTarget,
        shard: str,
        writes: list[Write],
        routed: RoutingMetadata | None,
    ) -> Document:
        """Return a shard's reply to some statements, or raise the error of the whole request."""
        kind = writes[0].kind
        if isinstance(placement, ChunkMap):
            channel = await self._routing.shard(shard)
            routed = routed or placement.routed(shard)
        else:
            channel, routed = placement.channel, placement.routed
        raws = [write.raw or bson_codec.encode(write.document) for write in writes]
        command = self._command(kind, writes)
        sequences = [(STATEMENT_FIELDS[kind], raws)]
        reply = await self.passthrough.send(channel, self.db, command, routed, sequences)
        body = bson_codec.decode(strip_times(reply))
        if body.get("ok") != 1.0:
            raise error_of(body)
        return body

    @pausable
    async def record_reply(
        self, writes: list[Write], body: Document
    ) -> tuple[list[Write], MongoError | None]:
        """Add a shard's reply to the result; return the statements to retry, and the reason.

        In an ordered batch these include the statements that the shard did not reach. Documents
        that the shard handed over are inserted on their new shard.
        """
        if MOVED_FIELD in body:
            if self.size > 1:
                raise MoveInBatchError
            await self._writer.mover.insert_moved(self.passthrough, self.db, self.name, body)
        stale: list[Write] = []
        stale_error: MongoError | None = None
        failed: set[int] = set()
        for row in paced(body.get("writeErrors", ()), 5):
            error = _write_error(row)
            at = int(row["index"])
            failed.add(at)
            if self._routing.invalidate_for(error, self.ns):
                stale.append(writes[at])
                stale_error = error
            elif error.code == Code.WOULD_CHANGE_OWNING_SHARD:
                writes[at].changes_shard = needs_transaction(error)
                writes[at].retarget_upsert = not writes[at].changes_shard
                stale.append(writes[at])
                stale_error = stale_error or error
            else:
                self.result.errors.append((writes[at].index, error))
        upserted: dict[int, Any] = {row["index"]: row["_id"] for row in body.get("upserted", ())}
        self._count(writes, body, upserted)
        if self.ordered and failed:
            first = min(failed)
            if stale:
                stale = writes[first:]
            writes = writes[:first]
        succeeded = (
            [write for at, write in enumerate(writes) if at not in failed] if failed else writes
        )
        self.result.done.update(map(_INDEX, succeeded))
        if "writeConcernError" in body:
            self.result.concern_error = body["writeConcernError"]
        return stale, stale_error

    def _count(self, writes: list[Write], body: Document, upserted: dict[int, Any]) -> None:
        result, n = self.result, int(body.get("n", 0))
        kind = writes[0].kind
        result.retried.update(body.get("retriedStmtIds", ()))
        if kind == "insert":
            result.inserted += n
        elif kind == "delete":
            result.deleted += n
        else:
            result.matched += n - len(upserted)
            result.modified += int(body.get("nModified", 0))
        for at, identifier in upserted.items():
            result.upserted.append({"index": writes[at].index, "_id": identifier})

    # -- several shards --------------------------------------------------------------------------

    async def _run_single(
        self, placement: ChunkMap | ShardTarget, write: Write, shards: list[str]
    ) -> MongoError | None:
        """Run a statement that cannot join a batch; return the error if it must be retried."""
        try:
            if write.changes_shard:
                await self._as_transaction(write)
                return None
            assert isinstance(placement, ChunkMap)
            await self._run_keyless(placement, write, shards)
        except MongoError as error:
            return self._failed(write, error)
        self.result.done.add(write.index)
        return None

    def _failed(self, write: Write, error: MongoError) -> MongoError | None:
        """Return a statement's error if it must be retried. Otherwise record it or raise it."""
        write.changes_shard = needs_transaction(error)
        if write.changes_shard or self._routing.invalidate_for(error, self.ns):
            return error
        fails_transaction = type(error) is MoveInBatchError and self.passthrough.op.transaction
        is_retried = error.code in RETRYABLE_CODES and "txnNumber" in self.passthrough.body
        if error.code in COMMAND_ERROR_CODES or fails_transaction or is_retried:
            raise error
        self.result.errors.append((write.index, error))
        return None

    async def _as_transaction(self, write: Write) -> None:
        """Run an update that moves its document to another shard."""
        if self.size > 1:
            raise MoveInBatchError

        async def work() -> Result:
            run = WriteBatch(
                self._writer, self.passthrough, self.db, self.name, self.options, self.statement_ids
            )
            result = await run.all([replace(write, changes_shard=False)])
            for _index, error in result.errors:
                raise error
            return result

        self.result, reply = await self._writer.mover.as_transaction(self.passthrough, work)
        self.result.concern_error = reply.get("writeConcernError")

    @pausable
    def _next_multi(
        self, chunk_map: ChunkMap, pending: deque[Write], shards: list[str]
    ) -> list[tuple[Write, _Parts]]:
        """Return the next multi-document statements to send at once. The first targets `shards`."""
        first = pending[0]
        if first.remaining is not None:  # its ranges apply to a whole request
            common = {shard: chunk_map.common(shard, first.remaining) for shard in chunk_map.owners}
            return [(first, {shard: pieces for shard, pieces in common.items() if pieces})]
        group: list[tuple[Write, _Parts]] = [(first, dict.fromkeys(shards))]
        if self.passthrough.op.transaction or (self.ordered and shards[1:]):
            return group
        if not self.passthrough.query.contexts.optimizations.allows("statementBatches"):
            return group
        for write in paced(islice(_next_round(pending), 1, None), 8):
            if not _is_plain_multi(write) or write.remaining is not None:
                break
            try:
                own = self._shards(chunk_map, write)
            except MongoError as error:
                if is_interruption(error):
                    raise
                break  # the next round reports it
            if self.ordered and own != shards:
                break
            group.append((write, dict.fromkeys(own)))
        return group

    @pausable
    async def _run_multi(
        self, chunk_map: ChunkMap, group: list[tuple[Write, _Parts]]
    ) -> tuple[int, list[Write], MongoError | None]:
        """Run multi-document statements, with one request for each shard; see `_run_next`."""
        by_shard: dict[str, list[Write]] = {}
        for write, parts in group:
            for shard in parts:
                by_shard.setdefault(shard, []).append(write)
        first, ranges = group[0]
        try:
            replies = await asyncio.gather(
                *(self._multi_part(chunk_map, s, by_shard[s], ranges.get(s)) for s in by_shard)
            )
        except MongoError as error:  # of a transaction, which sends one statement at a time
            return (1, [first], error) if self._failed(first, error) else (1, [], None)
        failures = dict(zip(by_shard, replies, strict=True))
        retries, stale = [], None
        for taken, (write, parts) in enumerate(paced(group, 8), 1):
            errors = {s: failures[s][write.index] for s in parts if write.index in failures[s]}
            if not errors:
                self.result.done.add(write.index)
            elif reason := self._failed(write, self._multi_error(chunk_map, write, parts, errors)):
                retries.append(write)
                stale = reason
            if errors and self.ordered:  # the shard has stopped there
                return taken, retries, stale
        return len(group), retries, stale

    def _multi_error(
        self, chunk_map: ChunkMap, write: Write, parts: _Parts, errors: dict[str, MongoError]
    ) -> MongoError:
        """Return a statement's error. If shards were only stale, record their ranges in `write`."""
        if failures := [e for e in errors.values() if not self._routing.invalidate_for(e, self.ns)]:
            return _combined(failures, write.index)
        if write.remaining is not None or len(errors) < len(parts):
            write.remaining = [
                piece for shard in errors for piece in parts[shard] or chunk_map.ranges_of(shard)
            ]
            write.collection = chunk_map.row
        return next(iter(errors.values()))

    async def _multi_part(
        self, chunk_map: ChunkMap, shard: str, writes: list[Write], part: list[ChunkRange] | None
    ) -> dict[int, MongoError]:
        """Run one shard's statements, and return their errors by index.

        Only a transaction raises them, so that other replies cover the work of every shard.
        """
        ranges = None if part is None else [*_bounds(part), *writes[0].former_ranges]
        try:
            body = await self._send(chunk_map, shard, writes, chunk_map.routed(shard, ranges))
        except MongoError as error:
            errors = dict.fromkeys(map(_INDEX, writes), error)
        else:
            rows = body.get("writeErrors", ())
            errors = {writes[int(row["index"])].index: _write_error(row) for row in rows}
            if not (errors and self.passthrough.op.transaction):
                self._count(writes, body, {})
            if "writeConcernError" in body:
                self.result.concern_error = body["writeConcernError"]
        for failure in errors.values() if self.passthrough.op.transaction else ():
            if not self._routing.invalidate_for(failure, self.ns):
                raise failure
        return errors

    async def _run_keyless(self, chunk_map: ChunkMap, write: Write, shards: list[str]) -> None:
        """Update, delete or upsert one document with the two-phase protocol."""
        document, retries = write.document, Retries(self.passthrough.op)
        follows_sort = not Former.UNSORTED_UPDATE.applies(self.passthrough.query.contexts.version)
        while True:
            attempt = WriteAttempt(
                self._writer.keyless,
                self.passthrough,
                self.db,
                self.name,
                chunk_map,
                {
                    "filter": document.get("q", {}),
                    "sort": document.get("sort") if follows_sort else None,
                    "collation": document.get("collation") or chunk_map.collation,
                    "hint": document.get("hint"),
                    "let": self.options.get("let"),
                },
                self._statement_id(write),
            )
            if not attempt.selects_by_id:
                attempt.reject_special()
            chosen = await attempt.choose_target(shards)
            document_filter: Document | None = None
            if chosen is not None:
                shard, document_filter = chosen
                routed = attempt.routed(shard)
            elif document.get("upsert"):
                shard, routed = await attempt.upsert(document, self.options)
            else:
                attempt.check_unmatched(document)
                return
            statement = (
                document
                if document_filter is None
                else {
                    **without_upsert(document),
                    "q": {"$and": [document_filter, document.get("q", {})]},
                }
            )
            if await self._send_targeted(
                chunk_map, shard, Write(write.index, write.kind, statement), routed
            ):
                return
            retries.note_miss(attempt)

    async def _send_targeted(
        self, chunk_map: ChunkMap, shard: str, write: Write, routed: RoutingMetadata
    ) -> bool:
        """Send the second phase of a write; return False if it had no effect."""
        result = self.result
        before = result.matched + result.deleted + len(result.upserted)
        _stale, error = await self._batch(chunk_map, shard, [write], routed)
        if error is not None:
            raise error
        if result.errors and is_superseded(result.errors[-1][1]):
            result.errors.pop()
            return False
        if result.errors and result.errors[-1][0] == write.index:
            return True
        return result.matched + result.deleted + len(result.upserted) > before


def _write_error(row: Document) -> MongoError:
    error = error_of({**row, "ok": 0.0})
    error.extra.pop("index", None)
    return error


def _combined(errors: list[MongoError], index: int) -> MongoError:
    """Return the error of a statement that failed on one or more shards."""
    if interruptions := [error for error in errors if error.code in COMMAND_ERROR_CODES]:
        return interruptions[0]
    if len({error.code for error in errors}) == 1:
        return errors[0]
    causes = [
        {"index": index, "code": int(error.code), "errmsg": error.message, **error.extra}
        for error in errors
    ]
    return MongoError(
        Code.MULTIPLE_ERRORS_OCCURRED,
        " :: and :: ".join(error.message for error in errors),
        extra={"errInfo": {"causedBy": causes}},
    )


def _bounds(pieces: list[ChunkRange]) -> list[Document]:
    return [{"min": low, "max": high} for _, _, low, high in pieces]
