"""The cursor of a change stream on one member."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.identifiers import resume_tokens
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.event_pipeline import EventPipeline, check_size, with_full_document
from psdb_query.event_prefilter import Prefilter
from psdb_query.stages.events.change_stream import ChangeStreamOptions
from psdb_query.stages.model import Run
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.settings import CHANGE_STREAM_OPTIONS, Settings
from psdb_shardsvr.change_streams import images
from psdb_shardsvr.change_streams.events import Change, watches
from psdb_shardsvr.change_streams.feed import Feed, ParsedEntry
from psdb_shardsvr.change_streams.start_times import start_time
from psdb_shardsvr.core.storage import Storage
from psdb_store.engine import Engine
from psdb_store.records.record import Record
from psdb_store.records.states import Committed
from psdb_world.ports import Clock

if TYPE_CHECKING:
    from psdb_shardsvr.pipelines.ports import Ports

_PART_BYTES_MAX: Final = 47_000_000
"""The size limit of an event sent to a router, whose stages may shrink it: one wire message."""
_SCANNED_MAX: Final = 4096
"""The maximum number of entries that a fetch scans without an event, to honor time limits."""
_BYTES_PER_DOCUMENT: Final = 1024
"""This many bytes count as one document toward the operation's next yield."""


class Start(NamedTuple):
    """The starting position of a stream.

    The stream reads the entries after index `behind` and processes the changes whose tokens are
    greater than `bound`. It returns the resulting events with tokens after `returned_up_to`. If
    `resumed` is the token of an event, the stream must contain that event.
    """

    behind: int
    bound: str
    returned_up_to: str
    resumed: str | None = None


class ChangeStreams:
    """The state shared by a member's change streams.

    Attributes:
        feed: Reads the log of the current engine. A stream whose feed was replaced must resume.

    """

    feed: Feed

    def __init__(self, storage: Storage, settings: Settings, clock: Clock) -> None:
        self.storage = storage
        self.settings = settings
        self.clock = clock
        self._following = False

    def follow(self, engine: Engine) -> None:
        """Read the log of a new engine, and end the streams that read the previous one."""
        self.close()
        self.feed, self._following = Feed(engine), True

    def close(self) -> None:
        if self._following:
            self.feed.close()

    async def begin(self, op: Operation, wanted: ChangeStreamOptions, *, is_part: bool) -> Start:
        """Return the starting position of a stream.

        A stream that starts now waits for prepared transactions, so that a client that reads the
        collection next and misses a transaction's changes receives them as events. A router passes
        a start time to the shards for the same purpose. For a given time, see `start_times`.

        Raises ChangeStreamHistoryLost (286) if the log does not go back far enough.
        """
        engine, feed = self.storage.engine, self.feed
        after = wanted.after
        if after is not None:
            index = await feed.index_before(after.time)
            resumed = resume_tokens.origin_token(after.data) if after.is_event else None
            if after.fragment is None:
                return Start(index, after.data, after.data, resumed)
            # Process the split event again, to return its remaining fragments.
            returned_up_to = resume_tokens.fragment_token(after.data, after.fragment)
            return Start(index, after.data[:-2], returned_up_to, resumed)
        index = engine.commit_index
        start = engine.versions.committed_at + 1 if wanted.start is None else wanted.start
        prepared = engine.state.prepared
        if len(prepared) and (is_part or wanted.start is None):
            await op.wait(prepared.settled(wanted.scope or None, start))
        if wanted.start is not None:
            start = await start_time(engine, feed, wanted.scope, start)
            index = await feed.index_before(start)
        mark = resume_tokens.high_water_mark(start)
        return Start(index, mark, mark)


class ChangeStreamSource:
    """The cursor source that returns change events as they commit.

    Attributes:
        invalidated: The stream has ended, for example because its collection was dropped.
    """

    def __init__(
        self,
        streams: ChangeStreams,
        pipeline: EventPipeline,
        ports: Ports,
        env: Env,
        start: Start,
        *,
        is_part: bool,
        prefilter: Prefilter | None = None,
    ) -> None:
        """`is_part` is true if a router merges this stream with those of other shards.

        The router then runs the client's stages, and `prefilter` is derived from those.
        """
        self._prefilter = prefilter or pipeline.prefilter
        self._start_time = resume_tokens.parse({"_data": start.returned_up_to}).time
        self._streams = streams
        self._feed = streams.feed
        self._pipeline = pipeline
        self._wanted = pipeline.wanted
        self._ports = ports
        self._env = env
        self._at = start.behind
        self._bound = start.bound
        self._last = self._returned_up_to = start.returned_up_to
        self._queued: deque[Change] = deque()  # read from the log, but not yet built
        self._invalidation: Document | None = None
        self._ready: deque[tuple[str, bytes]] = deque()
        self._given = start.returned_up_to
        self._is_part = is_part
        self._resumed = start.resumed
        self._undecided: dict[Any, int] = {}
        self._held: list[Change] = []
        self._moved = False
        self.invalidated = False

    @property
    def _has_unbuilt(self) -> bool:
        return bool(self._queued) or self._invalidation is not None

    @property
    def _is_unverified(self) -> bool:
        """Whether the resumed event is still to be found. Among shards, the router verifies it."""
        return self._resumed is not None and not self._is_part

    @property
    def exhausted(self) -> bool:
        """Whether the stream has ended and all its events were returned."""
        return self.invalidated and not (self._ready or self._has_unbuilt)

    @property
    def resume_token(self) -> str:
        """The token that resumes the stream after the events returned so far."""
        if self._is_unverified:  # a later token would resume without the check
            return self._returned_up_to
        return self._given if self._ready or self._has_unbuilt else max(self._last, self._given)

    @pausable
    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` events, or none if none is available yet."""
        self._ports.op = op
        if self._feed is not self._streams.feed:
            raise MongoError(
                Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
                "this member installed a snapshot: resume the change stream",
            )
        scanned = 0
        while not self._ready:
            if self._has_unbuilt:
                await self._build_slice(op, min(count or YIELD_DOCUMENTS, YIELD_DOCUMENTS))
                continue
            if self.invalidated or scanned >= _SCANNED_MAX:
                break
            entries = await self._feed.read(self._at)
            if not entries:
                break
            scanned += len(entries)
            if self._resumed is not None:
                await self._check_resumed(entries)
            self._take(entries)
            await op.yield_point(sum(1 + entry.size // _BYTES_PER_DOCUMENT for entry in entries))
        if self._is_unverified and (self._ready or self.exhausted):
            raise resume_tokens.not_found(self._returned_up_to)
        found: list[bytes] = []
        ready = self._ready
        while ready and (not count or len(found) < count):
            self._given, raw = ready.popleft()
            found.append(raw)
            self._moved = False
        return found

    @pausable
    async def _check_resumed(self, entries: list[ParsedEntry]) -> None:
        """Raise ChangeStreamFatalError (280) if the stream omits the event that it resumes after.

        If the log lacks the event, `fetch` fails in place of the first later one, as MongoDB does.
        """
        token = self._resumed
        entries = [one for one in entries if one.span.first <= self._start_time <= one.span.last]
        found = [change for entry in entries for change in entry.changes() if change.data == token]
        if not found:
            return
        self._resumed = None
        if resume_tokens.parse({"_data": self._returned_up_to}).is_invalidate:
            return  # the stream may continue under the collection's new name
        wanted, run = self._wanted, Run(self._ports, self._env)
        for change in found:
            if change.concerns(wanted) and (
                token != self._returned_up_to
                or await self._pipeline.may_pass(change.document(expanded=wanted.expanded), run)
            ):
                return
        raise resume_tokens.not_found(found[0].data)

    @pausable
    def _skips(self, entry: ParsedEntry) -> bool:
        """Return whether an entry's headers or keys show that it has no event for this stream."""
        if entry.headers is None:
            return False
        # A router checks the event that it resumes after against its stages, so it must get it.
        may_reject, prefilter, kept = entry.span.first > self._start_time, self._prefilter, set()
        for kind, ns in entry.headers:
            db, _, collection = ns.partition(".")
            if watches(self._wanted, db, collection):
                if not (may_reject and prefilter.rejects(kind, ns)):
                    kept.add(ns)
        if kept and may_reject and prefilter.reads_keys_first and (keys := entry.keys()):
            return all(prefilter.rejects_key(*one) for one in paced(keys, 4) if one[1] in kept)
        return not kept

    @pausable
    def _skips_key(self, change: Change) -> bool:
        """Like `_skips`, for one change. Its images need not be built to be filtered out."""
        may_reject = change.time > self._start_time
        return may_reject and self._prefilter.rejects_key(change.kind, change.effect.ns, change.key)

    @pausable
    def _take(self, entries: list[ParsedEntry]) -> None:
        """Queue the changes of entries, stopping at one that invalidates the stream."""
        changes: list[Change] = []
        for entry in entries:
            if self._wanted.scope in entry.prepares:
                self._undecided[entry.transaction] = entry.time
            elif entry.transaction is not None:
                self._undecided.pop(entry.transaction, None)
            for change in () if self._skips(entry) else entry.changes():
                if not change.concerns(self._wanted):
                    continue
                if change.data > self._bound and not self._skips_key(change):
                    changes.append(change)
                if change.invalidates(self._wanted):
                    ending = resume_tokens.invalidate_token(change.data)
                    if ending > self._bound:
                        # The drop or rename waited for all transactions on the namespace.
                        self._queued += sorted(self._held + changes, key=_token_of)
                        self._invalidation = change.invalidation()
                        self._last = ending
                        self.invalidated = True
                        return
        last = entries[-1]
        changes, undecided = self._settled(changes), min(self._undecided.values(), default=0)
        self._queued += changes
        self._at = last.index
        if undecided:
            self._last = max(self._last, resume_tokens.high_water_mark(undecided))
        elif changes and changes[-1].time == last.time:
            self._last = changes[-1].data
        else:
            self._last = resume_tokens.high_water_mark(last.time + 1)

    def _settled(self, changes: list[Change]) -> list[Change]:
        """Return, in token order, the changes that no future change can precede.

        A prepared transaction may commit at any time from its prepare timestamp on, so later
        changes are held back until it is decided.
        """
        changes = sorted(self._held + changes, key=_token_of)
        self._held = []
        if self._undecided:
            first = min(self._undecided.values())
            self._held = [change for change in changes if change.time >= first]
            changes = changes[: len(changes) - len(self._held)]
        return changes

    @pausable
    async def _build_slice(self, op: Operation, limit: int) -> None:
        """Build the events of up to `limit` queued changes.

        Building an event can fail, which must not end the stream before the batch that needs it.
        """
        wanted, queued = self._wanted, self._queued
        count = min(len(queued), limit)
        if (
            queued
            and queued[0].data > self._returned_up_to
            and self._pipeline.passes
            and not wanted.expanded
            and (wanted.full_document == "default" and wanted.before_change == "off")
        ):
            changes = [queued.popleft() for _ in range(count)]
            self._ready.extend([(change.data, change.raw) for change in changes])
            await op.yield_point(count)
            return
        events: list[Document] = []
        looked_up_bytes = 0
        while len(events) < count and looked_up_bytes < _BYTES_PER_DOCUMENT * YIELD_DOCUMENTS:
            change = queued.popleft()
            record = self._look_up(change) if self._looks_up(change) else None
            looked_up_bytes += 0 if record is None else len(record.raw)
            events.append(self._shown(change, record))
        if not queued and self._invalidation is not None and len(events) < limit:
            events.append(self._invalidation)
            self._invalidation = None
        await self._emit(events)
        await op.yield_point(len(events) + looked_up_bytes // _BYTES_PER_DOCUMENT)

    @pausable
    async def _emit(self, events: list[Document]) -> None:
        output = await self._pipeline.run(events, Run(self._ports, self._env))
        if not self._is_part:
            self._pipeline.check_fragment(output)
        if events and self._last == events[-1]["_id"]["_data"] and not self.invalidated:
            if not output or output[-1]["_id"]["_data"] < self._last:
                self._last = resume_tokens.skipped_token(self._last)
        for event in output:
            data = event["_id"]["_data"]
            if data > self._returned_up_to or self._is_part:  # a router drops duplicate fragments
                raw = bson_codec.encode(event)
                check_size(raw, _PART_BYTES_MAX if self._is_part else DOCUMENT_INTERNAL_BYTES_MAX)
                self._ready.append((data, raw))

    def _looks_up(self, change: Change) -> bool:
        return change.kind == "update" and self._wanted.full_document == "updateLookup"

    @pausable
    def _shown(self, change: Change, current: Record | None) -> Document:
        """Return an event with the full documents and images that the stream requests."""
        event = change.document(expanded=self._wanted.expanded)
        if Former.NO_NAMESPACE_TYPE.applies(self._wanted.version):
            event.pop("nsType", None)
        if self._wanted.needs_images and change.key is not None and change.kind != "insert":
            event = images.added(event, change, self._wanted, self._images_since())
        if self._looks_up(change):
            event = with_full_document(
                event, None if current is None else current.document(), self._wanted.version
            )
        return event

    def _images_since(self) -> int:
        """Return the wall time before which images have expired."""
        kept = self._streams.settings.get(CHANGE_STREAM_OPTIONS).get("preAndPostImages", {})
        seconds = kept.get("expireAfterSeconds", "off")
        return 0 if seconds == "off" else self._streams.clock.now_ms() - int(seconds) * 1000

    def _look_up(self, change: Change) -> Record | None:
        """Return the currently committed version of an updated document, for `updateLookup`.

        As in MongoDB, the collection is found by name, so it may have been recreated since. The
        document must still have the shard key of the event.
        """
        collection = self._streams.storage.engine.collection(change.db, change.collection)
        if collection is None or change.key is None:
            return None
        key = order.key(change.key["_id"], collection.collation)
        record = Committed(collection, self._streams.storage.engine.versions).by_id(key)
        if record is None or len(change.key) == 1:
            return record
        document = record.document()
        for name, expected in change.key.items():
            value = paths.get(document, paths.split(name))
            if not order.equal(None if value is MISSING else value, expected):
                return None
        return record

    async def wait(self, op: Operation, milliseconds: int) -> bool:
        """Return True when there may be more events, or False on timeout."""
        if self.invalidated or milliseconds <= 0:
            return False
        if self._moved:  # return an empty batch, so that the router sees the new resume token
            self._moved = False
            return False
        feed = self._feed
        if await feed.wait(
            op,
            self._wanted.scope,
            self._at,
            milliseconds / 1000,
            marks=self._is_part or bool(self._undecided),
        ):
            op.check()
            self._moved = self._is_part
            return True
        op.check()
        if feed.seen > self._at:  # no entry up to there affects this stream
            self._at = feed.seen
            if not self._undecided:
                self._last = max(self._last, resume_tokens.high_water_mark(feed.seen_time + 1))
        return False

    async def close(self) -> None:
        self.invalidated = True
        self._ready.clear()
        self._queued.clear()
        self._held, self._invalidation = [], None
        self._feed.release()


def _token_of(change: Change) -> str:
    return change.data


def resume_position(source: Any, pending: list[bytes], batch: list[bytes]) -> str | None:
    """Return a reply's `postBatchResumeToken`, or None if the cursor is not a change stream.

    `batch` holds the events in the reply, and `pending` the fetched events that did not fit.
    """
    if not isinstance(source, ChangeStreamSource):
        return None
    if pending and batch:
        token: str = bson_codec.decode(batch[-1])["_id"]["_data"]
        return token
    return source.resume_token
