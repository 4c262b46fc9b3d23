"""Server-side cursors and their registry.

A cursor's `source` yields batches of raw BSON documents and is itself responsible for tolerating
concurrent writes. The registry checks ownership, expires idle cursors, and kills a cursor with its
session.

At most one `getMore` uses a cursor at a time, and it owns the source while it runs. Killing a
cursor that is in use therefore kills the `getMore`, which closes the source as it ends.
"""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Final, Protocol

from msgspec import Struct, field

from psdb_base.documents.repeated_names import as_options
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import (
    CURSOR_IDLE_SECONDS_MAX,
    FIRST_BATCH_COUNT,
    REPLY_BATCH_BYTES_MAX,
    YIELD_BYTES,
    YIELD_DOCUMENTS,
)
from psdb_base.scheduling.pausing import yield_point
from psdb_server.arguments import numbers
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.cursor_memory import CursorMemory
from psdb_server.sessions.spilled_results import ResultFiles, SpilledResults
from psdb_world.collector import release_later
from psdb_world.ports import World


class CursorSource(Protocol):
    """The producer of a cursor's documents."""

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` raw documents, where 0 means no limit.

        The batch may be shorter, as when it has many bytes. An empty list means the end, or for a
        tailable cursor that no document is available yet.
        """
        ...

    @property
    def exhausted(self) -> bool:
        """Whether the source will never return another document."""
        ...

    async def close(self) -> None:
        """Release the source's resources."""
        ...


class AwaitSource(CursorSource, Protocol):
    """The source of an `awaitData` cursor, which can wait for new documents."""

    async def wait(self, op: Operation, milliseconds: int) -> bool:
        """Return True if new documents may be available, or False on timeout or at the end."""
        ...


class BatchSource:
    """A source over an asynchronous iterator of batches of raw documents."""

    def __init__(self, batches: AsyncIterator[list[bytes]]) -> None:
        self._batches = batches
        self._rest: list[bytes] = []
        self._rest_bytes = 0
        self._ended = False

    @property
    def exhausted(self) -> bool:
        return self._ended and not self._rest

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        rest = self._rest
        while (
            not self._ended
            and (not count or len(rest) <= count)
            # With exactly `count` documents, only reading on shows whether the cursor ends.
            and self._rest_bytes <= (REPLY_BATCH_BYTES_MAX if len(rest) == count else YIELD_BYTES)
        ):
            try:
                batch = await anext(self._batches)
            except StopAsyncIteration:
                self._ended = True
            else:
                rest.extend(batch)
                self._rest_bytes += _size(batch)
            op.check()
        if not count or len(rest) <= count:
            self._rest, self._rest_bytes = [], 0
            return rest
        taken = rest[:count]
        del rest[:count]
        self._rest_bytes -= _size(taken)
        return taken

    async def close(self) -> None:
        self._ended = True
        self._rest = []
        closer = getattr(self._batches, "aclose", None)
        if closer is not None:
            await closer()


class ListSource:
    """A source over a list of raw documents, which it consumes."""

    def __init__(self, rows: list[bytes]) -> None:
        self._rows = rows

    @property
    def exhausted(self) -> bool:
        return not self._rows

    async def fetch(self, op: Operation, count: int) -> list[bytes]:  # noqa: ARG002
        taken = self._rows[: count or None]
        del self._rows[: len(taken)]
        return taken

    async def close(self) -> None:
        self._rows = []


class EndedSource(ListSource):
    """An empty source, which replaces that of an invalidated cursor."""


class Cursor(Struct, eq=False):
    """An open cursor.

    Attributes:
        seconds_left: The remainder of the original `maxTimeMS`, shared by all `getMore` calls.
        committed: The original command reads only committed data.
        snapshot: The snapshot that the original command reads; see `Operation`.
        acquisition: The collections that the original command holds; see `Operation`.
        txn_number: The transaction in which the cursor was opened, or None.
        operands: The objects of a large original command, which are freed in slices at the end.
        user: The `getMore` that has the cursor checked out.
        failure: The error for the next `getMore`, set when the collection is dropped or renamed.
        interrupt: Wakes a `getMore` whose wait does not end when its operation is killed.
        outlives: The cursor survives a drop of its collection and reports it, as a change stream
            does.
        memory: The budget to which it is charged, once it is known to stay open.
        next_estimate: The value of `returned` at which its memory is estimated again.
        idle_estimate: The value of `last_use` for which its idle memory was estimated.
        spilled: The results between `pending` and the source, if it has exceeded the budget.
        execution: The query plan behind the source, which alone keeps it in memory.
    """

    ns: str
    source: CursorSource
    lsid: SessionId | None
    id: int = 0
    txn_number: int | None = None
    snapshot: Any = None
    acquisition: Any = None
    pending: list[bytes] = field(default_factory=list)
    user: Operation | None = None
    failure: MongoError | None = None
    interrupt: Callable[[], Awaitable[None]] | None = None
    last_use: float = 0.0
    no_timeout: bool = False
    outlives: bool = False
    tailable: bool = False
    await_data: bool = False
    command: Document = field(default_factory=dict)
    committed: bool = False
    created_ms: int = 0
    returned: int = 0
    batches: int = 1
    operands: list[Any] | None = None
    seconds_left: float | None = None
    memory: CursorMemory | None = None
    charged_bytes: int = 0
    next_estimate: int = 0
    idle_estimate: float | None = None
    spilled: SpilledResults | None = None
    execution: weakref.ref[Any] | None = None

    @property
    def is_change_stream(self) -> bool:
        return any("$changeStream" in stage for stage in self.command.get("pipeline", ())[:1])

    @property
    def is_endless(self) -> bool:
        return self.await_data or bool(self.command.get("tailable")) or self.is_change_stream

    @property
    def in_use(self) -> bool:
        return self.user is not None

    async def batch(self, op: Operation, count: int) -> list[bytes]:
        """Fetch the next batch: at most `count` documents (0 for no limit) and 16 MiB."""
        documents = self.pending
        self.pending, size = [], None
        if not count or len(documents) < count:
            try:
                size = await self._fill(op, documents, count)
            finally:
                if self.memory is not None:
                    self.memory.filling.pop(self, None)
            op.verify_acquisition()
            if size > YIELD_BYTES and op.connection is not None:
                self.pending = documents  # in case the wait is interrupted
                await op.connection.wait_to_reply(size)
        taken = _fitting(documents, count, size)
        self.pending = documents[taken:]
        self.returned += taken
        if self.memory is not None and not self.exhausted:
            await self.memory.settle(self, op)
        return documents[:taken]

    async def _fill(self, op: Operation, documents: list[bytes], count: int) -> int:
        """Extend a batch from the source, and return its size."""
        size = _size(documents)
        while (wanted := count - len(documents) if count else _BATCH_DOCUMENTS) > 0:
            if self.spilled:
                more = self.spilled.take()
                await op.yield_point(len(more) // 16 + 1)
            else:
                more = await self.source.fetch(op, min(wanted, _BATCH_DOCUMENTS))
            documents += more
            size += _size(more)
            if not more or self._is_drained or size > REPLY_BATCH_BYTES_MAX:
                break
            # A first batch has no budget, and must be full: its client may read no other.
            if size > YIELD_BYTES and self.memory and not self.memory.may_fill(self, size):
                break
        return size

    async def spill(self, op: Operation, files: ResultFiles, seconds: float) -> None:
        """Move the remaining results to files, and release the source if it ends in time."""
        end = op.elapsed_seconds() + seconds
        spilled = self.spilled = SpilledResults(files)
        has_room, self.pending = spilled.append(self.pending), []
        try:
            while not self.source.exhausted:
                if not has_room or op.elapsed_seconds() > end:
                    return
                has_room = spilled.append(await self.source.fetch(op, YIELD_DOCUMENTS))
                await op.yield_point()
        except MongoError as error:
            op.check()
            spilled.error = error.copy()  # the client may never read that far
        await self.source.close()
        if not self.command.get("allowPartialResults"):  # that source records the missing shards
            self.source, self.interrupt = ListSource([]), None

    async def close(self) -> None:
        """Release the snapshot and close the source."""
        if self.memory is not None:
            self.memory.discharge(self)
        if self.spilled is not None:
            self.spilled.close()
        snapshot, self.snapshot = self.snapshot, None
        if snapshot is not None:
            snapshot.unpin()
        await self.source.close()
        if self.operands:
            release_later([*self.operands, self.command, self.source])
            self.operands = None

    @property
    def exhausted(self) -> bool:
        return not self.pending and self._is_drained

    @property
    def _is_drained(self) -> bool:
        return not self.spilled and self.source.exhausted


def batch_size_of(cursor: Document, default: int = FIRST_BATCH_COUNT) -> int:
    """Return the validated `batchSize` of a command's `cursor` option."""
    cursor = as_options(cursor, "cursor")
    for name in cursor:
        if name != "batchSize":
            raise MongoError(40415, f"BSON field 'cursor.{name}' is an unknown field.")
    size = cursor.get("batchSize")
    return default if size is None else numbers.at_least(0, size, "cursor.batchSize")


_ABANDONED_SECONDS: Final = 60
_BATCH_DOCUMENTS = 4096
_ELEMENT_BYTES: Final = 8
"""The allowance for the type and name of an element of a batch."""


def _size(documents: list[bytes]) -> int:
    return sum(map(len, documents))


def _fitting(documents: list[bytes], count: int, size: int | None) -> int:
    """Return how many documents fit into one reply (at least one). `size` is that of all."""
    limit = min(count, len(documents)) if count else len(documents)
    if size is None or limit < len(documents):
        size = _size(documents[:limit])
    if limit * 512 < REPLY_BATCH_BYTES_MAX and size <= REPLY_BATCH_BYTES_MAX:
        return limit
    while limit > 1 and size + _ELEMENT_BYTES * limit > REPLY_BATCH_BYTES_MAX:
        limit -= 1
        size -= len(documents[limit])
    return limit


_ROUTER_CODES: Final = {
    50736: 50799,
    50737: 50800,
    50738: 50801,
    50739: 50802,
    50740: 50803,
    50741: 50804,
}
"""A router's code for each way of using a cursor outside its session or transaction."""


def _misuse(cursor: Cursor, lsid: SessionId | None, number: int | None) -> tuple[int, str] | None:
    """Return a member's error code and the reason if a cursor's session or transaction differs."""
    if cursor.lsid != lsid:
        if cursor.lsid is None:
            return 50736, "not created in a session, in a session"
        if lsid is None:
            return 50737, "created in a session, without an lsid"
        return 50738, "created in another session"
    opened_in = cursor.txn_number
    if opened_in == number:
        return None
    if opened_in is None:
        return 50739, f"not created in a transaction, in transaction {number}"
    if number is None:
        return 50740, f"created in transaction {opened_in}, without a txnNumber"
    return 50741, f"created in transaction {opened_in}, in transaction {number}"


class Cursors:
    """The registry of a node's open cursors."""

    def __init__(self, world: World, parameters: Mapping[str, Any]) -> None:
        self._clock = world.clock
        self._random = world.random
        self.open: dict[int, Cursor] = {}
        self.memory = CursorMemory(world.disk, parameters)
        self.total_opened = 0
        self.timed_out = 0

    def register(self, cursor: Cursor) -> None:
        """Give a cursor an unused random id."""
        while not cursor.id or cursor.id in self.open:
            cursor.id = self._random.cursor_id()
        cursor.last_use, cursor.created_ms = self._clock.monotonic(), self._clock.now_ms()
        self.open[cursor.id] = cursor
        self.total_opened += 1

    def checkout(
        self,
        cursor_id: int,
        ns: str,
        lsid: SessionId | None,
        op: Operation,
        txn_number: int | None = None,
        *,
        is_routed: bool = True,
    ) -> Cursor:
        """Check out a cursor for the `getMore` operation `op`. `checkin` or `end` releases it.

        Raises:
            MongoError: CursorNotFound (43), Unauthorized (13) for another namespace, 50738 for
                another session, CursorInUse, or QueryPlanKilled (175) if the collection was dropped
                or renamed.
        """
        cursor = self.open.get(cursor_id)
        if cursor is None:
            raise MongoError(Code.CURSOR_NOT_FOUND, f"cursor id {cursor_id} not found")
        if cursor.ns != ns:
            raise MongoError(
                Code.UNAUTHORIZED,
                f"Requested getMore on namespace '{ns}', but cursor belongs to a different "
                f"namespace {cursor.ns}",
            )
        misuse = _misuse(cursor, lsid, txn_number)
        if misuse is not None:
            code, reason = misuse
            raise MongoError(
                _ROUTER_CODES[code] if is_routed else code,
                f"Cannot run getMore on cursor {cursor_id}, which was {reason}",
            )
        if cursor.in_use:
            raise MongoError(Code.CURSOR_IN_USE, f"cursor id {cursor_id} is already in use")
        if cursor.failure is not None:
            del self.open[cursor_id]
            raise cursor.failure.copy()
        cursor.user = op
        return cursor

    def checkin(self, cursor: Cursor) -> None:
        """Release a cursor that remains open."""
        cursor.user = None
        cursor.batches += 1
        cursor.last_use = self._clock.monotonic()

    async def end(self, cursor: Cursor) -> None:
        """Release and close a cursor that is exhausted or whose `getMore` failed."""
        cursor.user = None
        self.open.pop(cursor.id, None)
        await cursor.close()

    async def kill(self, cursor_id: int) -> bool:
        """Kill a cursor and return whether it existed. Its `getMore` gets CursorKilled (237)."""
        cursor = self.open.pop(cursor_id, None)
        if cursor is None:
            return False
        if cursor.user is None:
            await cursor.close()
            return True
        cursor.user.kill(MongoError(Code.CURSOR_KILLED, "operation was interrupted"))
        if cursor.interrupt is not None:
            await cursor.interrupt()
        return True

    async def end_transaction(self, cursor: Cursor, *, is_routed: bool) -> None:
        """Close a cursor whose transaction has ended.

        A member's own cursor stays registered until it expires, so that a `getMore` reports which
        transaction it belongs to. A router forgets its cursors with their transaction.
        """
        if cursor.in_use or is_routed:
            await self.kill(cursor.id)
            return
        cursor.pending = []
        await cursor.close()
        cursor.source = EndedSource([])

    async def kill_session(self, lsid: SessionId) -> None:
        """Close every cursor of a session."""
        for cursor in list(self.open.values()):
            if cursor.lsid == lsid:
                await self.kill(cursor.id)

    async def fail(self, ns: str, error: MongoError) -> None:
        """Invalidate the cursors of a namespace.

        As in MongoDB, they stay registered so that the next `getMore` receives `error`.
        """
        for cursor in list(self.open.values()):
            if cursor.ns != ns or cursor.failure is not None or cursor.outlives:
                continue
            cursor.failure = error
            if cursor.user is None:
                # The cursor may stay registered for long, so release the collection's data now.
                cursor.pending = []
                await cursor.close()
                cursor.source = EndedSource([])
            else:
                cursor.user.kill(error)

    async def expire(self, idle_seconds: float = CURSOR_IDLE_SECONDS_MAX) -> None:
        """Close idle cursors that have no session.

        A cursor with a session lives as long as the session, regardless of `noCursorTimeout`.
        """
        horizon = self._clock.monotonic() - idle_seconds
        for cursor in list(self.open.values()):
            has_ended = cursor.txn_number is not None and type(cursor.source) is EndedSource
            idle = (cursor.lsid is None or has_ended) and cursor.last_use < horizon
            if idle and not cursor.no_timeout and not cursor.in_use:
                self.timed_out += 1
                await self.kill(cursor.id)
        await self._reclaim_memory()

    async def _reclaim_memory(self) -> None:
        """Close the longest idle cursors while those that could not spill exceed their limit."""
        cursors = sorted(self.open.values(), key=lambda c: (not c.is_change_stream, c.last_use))
        for cursor in filter(self._is_abandoned, cursors):
            if cursor.idle_estimate != cursor.last_use:
                cursor.idle_estimate = cursor.last_use
                self.memory.charge(cursor)
                await yield_point()
        for cursor in filter(self._is_abandoned, cursors):
            if self.memory.must_close(cursor):
                self.timed_out += 1
                await self.kill(cursor.id)

    def _is_abandoned(self, cursor: Cursor) -> bool:
        is_idle = cursor.id in self.open and not cursor.in_use
        return is_idle and self._clock.monotonic() - cursor.last_use > _ABANDONED_SECONDS
