"""Merges the change streams of all shards into one stream, in resume token order.

An event is released once every other shard has passed its token, either with a later event or with
a later `postBatchResumeToken`. An idle shard would hold the stream back, so it is sent the cluster
time that the merge is waiting for. Its primary then writes one no-op entry with a later time, which
serves all waiting streams.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_query.context import DEFAULT_CONTEXT, Env
from psdb_query.describe import text_of
from psdb_query.event_pipeline import EventPipeline, check_size, with_full_document
from psdb_query.filters.filter import compile_filter
from psdb_query.stages.model import Run
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.change_streams.shard_stream import ShardStream, token_of
from psdb_router.foreign.change_streams import moved_error
from psdb_router.pipelines.execution import RouterPorts, read_all
from psdb_server.dispatch.operations import Operation

_EVENTS_MAX: Final = 1000
_SILENT_SECONDS: Final = 10
_PAUSE_SECONDS: Final = 0.1


class MergedEvents:
    """A cursor source that merges the change streams of all shards.

    Attributes:
        exhausted: Whether the stream has been invalidated or closed.
        resumed: The token of the event after which the stream resumes, until a shard has resent
            that event. If a later event comes first, the token is from another stream.
        must_pass: Whether the pipeline must also return that event.
    """

    def __init__(
        self, ports: RouterPorts, pipeline: EventPipeline, env: Env, start: str, topology: object
    ) -> None:
        """Prepare to return the events after the token `start`; `open` supplies the streams."""
        self._ports = ports
        self._known_moves = ports.routing.latest_moves
        self._move: tuple[str, str] | None = None
        self._has_reached_move = False
        self._pipeline = pipeline
        self._env = env
        self._last_token = start
        self.resumed: str | None = None
        self.must_pass = False
        self._topology = topology
        self._checked = start  # no other shard has events below this token
        self._streams: list[ShardStream] = []
        self._progress = asyncio.Event()
        self.exhausted = False

    def open(self, streams: list[ShardStream]) -> None:
        self._streams = streams

    def notify(self) -> None:
        """Wake `wait`, because a shard has made progress."""
        self._progress.set()

    @property
    def resume_token(self) -> str:
        """The token from which a client that has seen all returned events can resume."""
        if self.exhausted or not self._streams or self._move or self.resumed:
            return self._last_token
        return max(self._last_token, min(self._checked, self._received))

    @property
    def _received(self) -> str:
        """The token below which the known shards have no more events."""
        return min(map(_high_water_mark, self._streams), default="")

    @property
    def _needs_resumed_event(self) -> bool:
        """Whether the stream resumes inside a split event, which the stages must process again."""
        after = self._pipeline.wanted.after
        return after is not None and after.is_fragment

    @property
    def _is_paused(self) -> bool:
        """Whether events are held back, because no config primary can confirm the shards.

        If no config server answers at all, the stream fails with a resumable error, as on mongos.
        """
        return self._ports.routing.config.reaches_only_secondaries()

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` events, or none if no event is ready."""
        self._ports.passthrough.attach(op)
        while not self._has_reached_move and not self._is_paused:
            taken = self._take(min(count or _EVENTS_MAX, _EVENTS_MAX))
            if not taken:
                return []
            await self.check_shards()
            if self._move and taken[-1][0] >= self._move[0]:
                self._has_reached_move, self.exhausted = True, False  # it ends with an error
                taken = [event for event in taken if event[0] < self._move[0]]
                if not taken:
                    break
            if taken[0][0] == self.resumed:
                self.resumed = None
                if self.must_pass:
                    await self._check_resumed(*taken[0])
            # Several shards can resend the resumed event, if each has logged a catalog change.
            seen = "" if self._needs_resumed_event else self._last_token
            raws = [raw for token, raw in taken if token > seen]
            output = await self._apply_pipeline(raws)
            if self.resumed is not None and (output or self.exhausted):
                raise resume_tokens.not_found(self.resumed)
            for raw in output:
                check_size(raw)
            if self.resumed is None:
                self._advance(taken[-1][0], output)
            if output or self.exhausted:
                return output
            op.check()
        return []

    async def _check_resumed(self, token: str, raw: bytes) -> None:
        """Raise ChangeStreamFatalError (280) if the pipeline omits the event that was resumed."""
        if not await self._pipeline.may_pass(bson_codec.decode(raw), Run(self._ports, self._env)):
            raise resume_tokens.not_found(token)

    def _advance(self, taken: str, output: list[bytes]) -> None:
        """Move the resume token past the last event taken, whether or not it is in the output."""
        returned = token_of(output[-1]) if output else ""
        if returned < taken and taken > self._last_token and not self.exhausted:
            taken = resume_tokens.skipped_token(taken)
        self._last_token = max(taken, returned, self._last_token)

    def _take(self, count: int) -> list[tuple[str, bytes]]:
        """Remove and return the next events that no shard can still precede."""
        taken: list[tuple[str, bytes]] = []
        while len(taken) < count and not self.exhausted:
            ready = [stream for stream in self._streams if stream.events]
            if not ready:
                break
            first = min(ready, key=lambda stream: stream.events[0][0])
            token = first.events[0][0]
            behind = self._behind(token)
            if behind:
                self._request_progress(behind, max(stream.events[-1][0] for stream in ready))
                break
            taken.append(first.events.popleft())
            self.exhausted = first.at_end and not first.events
        if not taken:
            self._check_failures()
        return taken

    def _behind(self, token: str) -> list[ShardStream]:
        """Return the streams that may still produce an event before `token`."""
        return [
            stream
            for stream in self._streams
            if not stream.events and not stream.at_end and stream.post_batch_token <= token
        ]

    def _request_progress(self, behind: list[ShardStream], token: str) -> None:
        time = resume_tokens.parse({"_data": token}).time
        for stream in behind:
            stream.prefetch()
            stream.advance_time(time)

    def _check_failures(self) -> None:
        for stream in self._streams:
            if stream.failure is not None and not stream.events:
                raise stream.failure.copy()

    async def check_shards(self) -> None:
        """Confirm that no other shard has events before those received so far."""
        received = self._received
        await confirm_topology(self._ports.routing, self._topology)
        self._checked = received
        db = self._ports.passthrough.body["$db"]
        self._move = find_move(self._ports.routing, db, self._known_moves)

    async def _apply_pipeline(self, raws: list[bytes]) -> list[bytes]:
        """Look up the full documents if requested, and apply the client's pipeline stages."""
        pipeline = self._pipeline
        looks_up = pipeline.wanted.full_document == "updateLookup"
        if pipeline.passes and not looks_up and not self._needs_resumed_event:
            return raws
        events = [bson_codec.decode(raw) for raw in raws]
        if looks_up:
            events = [
                with_full_document(event, await self._look_up(event), pipeline.wanted.version)
                if event["operationType"] == "update"
                else event
                for event in events
            ]
        output = await pipeline.run(events, Run(self._ports, self._env))
        pipeline.check_fragment(output)
        return [
            bson_codec.encode(event) for event in output if event["_id"]["_data"] > self._last_token
        ]

    async def _look_up(self, event: Document) -> Document | None:
        """Return the current version of an updated document, from whichever shard owns it.

        Raises ChangeStreamFatalError (280) if several shards have one. An event from before the
        collection was sharded has only the `_id`, which is no longer unique.
        """
        ns, key = event["ns"], event["documentKey"]
        placement = await self._ports.routing.find(ns["db"], ns["coll"])
        has_own_clock = isinstance(placement, ShardTarget) and placement.is_foreign
        after = None if has_own_clock else event["clusterTime"]
        batches = read_all(self._ports, ns["db"], ns["coll"], key, after=after)
        found = [document async for batch in batches for document in batch]
        if self._ports.passthrough.body.get("collation"):  # it can equate the keys of two documents
            exact = compile_filter(key, DEFAULT_CONTEXT)
            found = [document for document in found if exact.matches(document, self._env)]
        if len(found) > 1:
            raise MongoError(
                Code.CHANGE_STREAM_FATAL_ERROR,
                f"found more than one document matching {text_of(key)}",
            )
        return found[0] if found else None

    async def wait(self, op: Operation, milliseconds: int) -> bool:
        """Wait for a shard to make progress; return False on timeout.

        The client has received all fetched events by now, so this is where a move ends the stream.
        """
        if self._move and self._has_reached_move:
            raise moved_error(self._move[1])
        if self.exhausted:
            return False
        if self._is_paused:
            await asyncio.sleep(min(milliseconds / 1000, _PAUSE_SECONDS))
            op.check()
            return milliseconds > 0
        if milliseconds <= 0:
            await self.check_shards()
            return False
        self._progress.clear()
        for stream in self._streams:
            if not stream.events:
                stream.prefetch()
        try:
            async with asyncio.timeout(milliseconds / 1000):
                await self._progress.wait()
        except TimeoutError:
            await self.check_shards()
            if self._move and not any(stream.events for stream in self._streams):
                end, db = self._move
                if not (behind := self._behind(end)):
                    raise moved_error(db) from None
                self._request_progress(behind, end)
            self._advance_idle_shards()
            return False
        op.check()
        return True

    def _advance_idle_shards(self) -> None:
        """Send the latest time to long-idle shards, so that the resume token advances."""
        times = [
            resume_tokens.parse({"_data": _high_water_mark(stream)}).time
            for stream in self._streams
        ]
        latest = max(times, default=0)
        for stream, time in zip(self._streams, times, strict=True):
            if (latest >> 32) - (time >> 32) >= _SILENT_SECONDS:
                stream.advance_time(latest)

    async def close(self) -> None:
        self.exhausted = True
        streams, self._streams = self._streams, []
        await asyncio.gather(*(stream.close() for stream in streams))


def _high_water_mark(stream: ShardStream) -> str:
    """Return a token below which a shard has no more events."""
    if stream.events:
        time = resume_tokens.parse({"_data": stream.events[0][0]}).time
        return resume_tokens.high_water_mark(time)
    return stream.post_batch_token


async def confirm_topology(routing: RoutingTable, topology: object) -> None:
    """Raise RetryChangeStream (234), which makes drivers resume, if the shards have changed.

    A shard that is still unknown after an event was committed can only have later events. That
    holds only for the config primary: the cache or a secondary may lack a shard that has data.
    """
    await routing.refresh_shards(needs_primary=True)
    if routing.topology != topology:
        raise MongoError(
            Code.RETRY_CHANGE_STREAM,
            "The shards of the cluster have changed: resume the change stream",
        )


def find_move(routing: RoutingTable, db: str, known: dict[str, str]) -> tuple[str, str] | None:
    """Return the token at which a stream must end, and the database whose move ends it.

    `known` is `RoutingTable.latest_moves` as of the stream's start. The token is empty if the
    stream can return no more events, and the result is None if no watched database has been on
    another engine since.
    """
    moved = [name for name, token in routing.latest_moves.items() if known.get(name, "") != token]
    ends = []
    for name in (*routing.foreign_databases, *moved):
        if db in (name, "admin"):
            departures = routing.engine_switches.get(name, {}).get("departures", [])
            ends.append((next((at for at in departures if at > known.get(name, "")), ""), name))
    return min(ends, default=None)
