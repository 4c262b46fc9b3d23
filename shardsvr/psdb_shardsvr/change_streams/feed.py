"""The change feed: one shared reader of the log for all change streams of a member.

The first stream to read an entry decodes its outline, and the first that needs its events parses
it. The results are cached for the others. While streams are waiting for events, one task follows
the commits and wakes the affected streams. When none is waiting there is no task, so writes pay
nothing.

Reads and the cache are bounded in bytes, except that each holds at least one whole entry.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.resume_tokens import history_lost
from psdb_base.scheduling.pausing import (
    LARGE_BYTES,
    hosted_for_all,
    pace_bytes,
    pausable,
    yield_point,
)
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.settings import OPLOG_NOTE
from psdb_shardsvr.change_streams.events import Change, changes_of, headers_of, key_of
from psdb_store.log.entry import LogEntry
from psdb_store.log.outline import decode_outline, keyed_effects, outline_of
from psdb_store.log.spans import Span, span_of
from psdb_store.transactions.prepared import KINDS

if TYPE_CHECKING:
    from psdb_store.engine import Engine
from psdb_world.background import BackgroundTasks

READ_ENTRIES: Final = 256
_KEPT_ENTRIES: Final = 4096
_KEPT_BYTES: Final = 16 * 1024 * 1024
"""The limit on the estimated memory of the cached entries."""
_READ_LINE_BYTES: Final = 128 * 1024
"""The limit on the encoded size of one read. Parsing multiplies it by up to about twenty."""
_READ_BYTES: Final = 2 * 1024 * 1024
"""The limit on the estimated memory of the entries that one read takes from the cache."""
_OBJECT_BYTES: Final = 200
_VALUE_BYTES: Final = 40
_CHANGE_BYTES: Final = 1000
_NOTE: Final = f'"ns":"config.{OPLOG_NOTE[0]}"'.encode()
"""Identifies the entry of `appendOplogNote`, whose purpose is to advance idle streams."""
_NO_SCOPES: Final[frozenset[str]] = frozenset()
_MARKS: Final = "$marks"
"""A pseudo-scope for streams that must also wake when only the cluster time advances."""


class ParsedEntry:
    """A parsed log entry.

    Attributes:
        index, time: The entry's log index and its cluster time as an integer.
        span: The times of its changes, which are earlier for a prepared transaction.
        headers: The kinds and namespaces of its changes, or None if one is not to a document.
        size: An estimate of its memory in bytes.
        is_mark: The entry may advance a stream's high-water mark even without an event.
        transaction: The id of the transaction that it prepares or decides, or else None.
        prepares: For a prepare entry, the stream scopes that the transaction affects.
        undecided: The time of the oldest earlier prepare entry without a decision, or else 0.
    """

    __slots__ = (
        "_changes", "_entry", "_keys", "_line", "headers", "index", "is_mark", "prepares",
        "size", "span", "time", "transaction", "undecided",
    )  # fmt: skip

    @pausable
    def __init__(self, index: int, line: bytes) -> None:
        self._line = line
        # A long line is parsed in slices, which the decoder of outlines cannot do.
        self._entry = LogEntry.parse(line) if len(line) >= LARGE_BYTES else None
        outline = decode_outline(line) if self._entry is None else outline_of(self._entry)
        kind = outline.kind
        if outline.format == 1 and kind != "noop" and kind != "config":
            raise history_lost()
        self._changes: list[Change] | None = None
        self._keys: list[tuple[str, str, Document]] | None = None
        self.index = index
        self.time, self.undecided = outline.time, outline.undecided
        self.span = Span(self.time, outline.count, outline.batch)
        self.is_mark = kind in ("abort", "commit", "noop") or _NOTE in line
        self.transaction: Any = None
        self.prepares = _NO_SCOPES
        if kind in KINDS:
            entry = self._parsed()
            self.transaction = entry.lsid, entry.txn_number
            self.span = entry.span
        if kind == "prepare":
            names = {effect.ns for effect in outline.effects}
            self.prepares = frozenset(names | {ns.partition(".")[0] for ns in names} | {""})
        self.headers = headers_of(outline)
        self.size = _decoded_size(line) + _CHANGE_BYTES * len(outline.effects)
        if self.headers is None:
            self.changes()  # `scopes` needs them, and cannot pause

    def _parsed(self) -> LogEntry:
        if self._entry is None:
            self._entry = LogEntry.parse(self._line)
        return self._entry

    @pausable
    def changes(self) -> list[Change]:
        """Return the changes that it contains. They are built when a stream first needs them."""
        if self._changes is None:
            self._changes = changes_of(self._parsed())
        return self._changes

    @pausable
    def keys(self) -> list[tuple[str, str, Document]] | None:
        """Return the `key_of` each effect, or None once it is parsed, when they save nothing."""
        if self._keys is None and self._entry is None:
            self._keys = list(map(key_of, keyed_effects(self._line)))
        return self._keys if self._entry is None else None

    @property
    def scopes(self) -> list[str]:
        """The stream scopes that may include its changes."""
        if self.headers is None:
            return [scope for change in self.changes() for scope in change.scopes]
        return [scope for _, ns in sorted(self.headers) for scope in (ns, ns.partition(".")[0], "")]


def _decoded_size(line: bytes) -> int:
    """Estimate the memory of a log line, its parsed JSON, and its events encoded as BSON.

    Punctuation inside strings is counted too, which only raises the estimate.
    """
    containers = line.count(b"{") + line.count(b"[")
    return 3 * len(line) + _OBJECT_BYTES * containers + _VALUE_BYTES * line.count(b",")


class Feed:
    """The entry cache and wakeups that a member's change streams share.

    Attributes:
        seen: While streams are waiting, the index up to which all affected streams have been woken.
        seen_time: The cluster time of that entry.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._kept: OrderedDict[int, ParsedEntry] = OrderedDict()
        self._kept_bytes = 0
        self._waiting: dict[str, dict[int, Callable[[], None]]] = {}
        self._next_number = 0
        self._task: asyncio.Task[None] | None = None
        self.seen = 0
        self.seen_time = 0

    # -- reading -----------------------------------------------------------------------------------

    async def read(self, after: int) -> list[ParsedEntry]:
        """Return the next committed entries after an index, which may be none.

        Raises ChangeStreamHistoryLost (286) if they are no longer in the log.
        """
        found: list[ParsedEntry] = []
        size = 0
        while len(found) < READ_ENTRIES and size < _READ_BYTES:
            known = self._kept.get(after + len(found) + 1)
            if known is None:
                break
            found.append(known)
            size += known.size
        if found or after >= self._engine.commit_index:
            return found
        try:
            lines = await self._engine.log_reader.read_lines(after, READ_ENTRIES, _READ_LINE_BYTES)
        except MongoError as error:
            if error.code != Code.CAPPED_POSITION_LOST:
                raise
            raise history_lost() from None
        if max(map(len, lines), default=0) >= LARGE_BYTES:
            return await hosted_for_all(self._keep_in_slices(after, lines))
        return [self._keep(index, line) for index, line in enumerate(lines, after + 1)]

    @pausable
    async def _keep_in_slices(self, after: int, lines: list[bytes]) -> list[ParsedEntry]:
        pace_bytes(sum(map(len, lines)))  # they have just been read
        return [self._keep(index, line) for index, line in enumerate(lines, after + 1)]

    @pausable
    def _keep(self, index: int, line: bytes) -> ParsedEntry:
        known = self._kept.get(index) or ParsedEntry(index, line)
        if index not in self._kept:
            self._kept[index] = known
            self._kept_bytes += known.size
            # The newest entry stays whatever its size, or each woken stream would parse it again.
            while len(self._kept) > _KEPT_ENTRIES or (
                self._kept_bytes > _KEPT_BYTES and len(self._kept) > 1
            ):
                _, oldest = self._kept.popitem(last=False)
                self._kept_bytes -= oldest.size
        return known

    def release(self) -> None:
        """Empty the cache when a stream closes, unless a waiting stream will do so later."""
        if not self._waiting:
            self._kept, self._kept_bytes = OrderedDict(), 0

    async def index_before(self, time: int) -> int:
        """Return the log index after which all changes at `time` or later are found.

        Raises ChangeStreamHistoryLost (286) if some may no longer be in the log.
        """
        engine = self._engine
        oldest = engine.journal.first_index
        if 1 < oldest <= engine.commit_index:
            (first,) = await engine.log_reader.read_lines(oldest - 1, 1)
            if span_of(first).first > time:
                raise history_lost()
        index = await engine.log_reader.index_before(time)
        # A transaction prepared before this point and decided after it may commit at `time`.
        if index < engine.commit_index:
            (following,) = await engine.log_reader.read(index, 1)
            undecided = following.undecided
        else:
            undecided = engine.state.prepared.oldest_undecided()
        if undecided:
            return min(index, await engine.log_reader.index_before(undecided))
        return index

    # -- waiting -----------------------------------------------------------------------------------

    async def wait(
        self, op: Operation, scope: str, after: int, seconds: float, *, marks: bool = False
    ) -> bool:
        """Return True when a stream may have new events, or False on timeout.

        Args:
            op: The waiting operation. Killing it ends the wait.
            scope: The namespace that the stream watches.
            after: The last log index that the stream has read.
            seconds: The timeout.
            marks: Also wake for entries that only advance the cluster time.
        """
        self._follow()
        if after < self.seen:
            return True
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[bool] = loop.create_future()

        heard = False

        def wake() -> None:
            nonlocal heard
            heard = True  # also counts if the timeout has fired but the waiter has not yet run
            if not woken.done():
                woken.set_result(True)

        self._next_number += 1
        number = self._next_number
        scopes = (scope, _MARKS) if marks else (scope,)
        for watched in scopes:
            self._waiting.setdefault(watched, {})[number] = wake
        timer = loop.call_later(seconds, _time_out, woken)
        op.on_kill = wake
        try:
            return await woken or heard
        finally:
            op.on_kill = None
            timer.cancel()
            for watched in scopes:
                del self._waiting[watched][number]
                if not self._waiting[watched]:
                    del self._waiting[watched]

    def _follow(self) -> None:
        """Start the task that follows commits, unless it is running."""
        if self._task is None or self._task.done():
            versions = self._engine.versions
            self.seen, self.seen_time = versions.commit_index, versions.committed_at
            tasks = BackgroundTasks(self._engine.world)
            # Use an empty context: the waiter's context would keep its operation alive.
            self._task = Context().run(tasks.supervise, "ChangeStreamFeed", self._run)

    async def _run(self) -> None:
        engine = self._engine
        while True:
            try:
                await engine.committed(self.seen + 1)
            except MongoError:
                if engine.writer.failure is not None:
                    return  # nothing more will commit; the waiters will time out
                continue  # a step-down does not affect readers
            if not self._waiting:
                return
            try:
                self._advance(await self.read(self.seen))
            except MongoError:  # each stream gets the same error on its next read
                self._wake_all()
                return
            if self.seen < engine.commit_index:
                await yield_point()

    def _advance(self, entries: list[ParsedEntry]) -> None:
        for entry in entries:
            self.seen, self.seen_time = entry.index, entry.time
            self._wake(entry)

    def _wake(self, entry: ParsedEntry) -> None:
        scopes = dict.fromkeys(entry.scopes)
        scopes |= dict.fromkeys(sorted(entry.prepares))
        if entry.is_mark:
            scopes[_MARKS] = None
        for scope in scopes:
            for wake in self._waiting.get(scope, {}).values():
                wake()

    def _wake_all(self) -> None:
        for waiting in self._waiting.values():
            for wake in waiting.values():
                wake()

    def close(self) -> None:
        """Stop following commits and wake all waiters."""
        if self._task is not None:
            self._task.cancel()
        self._wake_all()


def _time_out(woken: asyncio.Future[bool]) -> None:
    if not woken.done():
        woken.set_result(False)
