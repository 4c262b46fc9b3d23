"""One search index on one member: its build, and the task that applies later changes.

A write only appends to the backlog. The task applies it in slices, and a search first waits until
the task has caught up, so every acknowledged write is searchable.

The build starts from the index's files, if there are any. Unless they are known to be current, it
then compares every document with them, and indexes those that differ.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import hosted_for_all, pausable, yield_point
from psdb_base.scheduling.scheduler import awaited
from psdb_query.describe import value_text
from psdb_query.search.engines import import_queries, parse_definition
from psdb_query.search.segments.contents import Encoded, ExpansionError, SegmentedContents
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.search import backlog
from psdb_shardsvr.search.backlog import Backlog, first_slice
from psdb_shardsvr.search.environment import Environment, directory_name
from psdb_shardsvr.search.files import IndexFiles
from psdb_shardsvr.search.synonyms import SynonymSources
from psdb_shardsvr.search.upkeep import Upkeep, wait_for
from psdb_store.files.derived import DerivedFileError
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

_BATCHING_SECONDS: Final = 0.05
"""How long changes accumulate if no search needs them, to stay out of the way of the writer."""
_INTERRUPT_SECONDS: Final = 0.1
"""How often a waiting operation checks whether it must stop."""
_RETRY_SECONDS: Final = 10.0
_SHOWN_ID_CHARACTERS: Final = 200


class _Opened(Struct, frozen=True):
    """The parts of an index that exist from the compilation of its definition until it ends."""

    contents: SegmentedContents
    synonyms: SynonymSources
    files: IndexFiles
    upkeep: Upkeep


class SearchIndex:
    """The contents of one version of a definition, which follow a collection's records.

    Args:
        spec: The stored definition: `id`, `name`, `type`, `version` and `definition`.
        restart: Replaces this object with a new one. It takes that one's `resumes`.
        is_new: Whether the index has just been created, so that the delay applies to it too.
        resumes: Whether to start from the index's files.

    Attributes:
        opened: None before the build has begun, and after a failure or `close`.
        failure: The reason for the status FAILED, or None.
    """

    def __init__(
        self,
        environment: Environment,
        collection: Collection,
        spec: Document,
        restart: Callable[..., None],
        *,
        is_new: bool,
        resumes: bool,
    ) -> None:
        self.spec = spec
        self.directory_name = directory_name(collection, spec)
        self._environment = environment
        self._collection = collection
        self._restart = restart
        clock = environment.engine.world.clock
        self._backlog = Backlog(clock, environment.delay_seconds)
        self._created = clock.monotonic() if is_new and environment.delay_seconds() else None
        self.opened: _Opened | None = None
        self.failure: str | None = None
        self._failed_rid: int | None = None
        self._indexing: dict[int, Record | None] = {}
        self.is_closed = False
        self._published: int | None = None  # `Backlog.taken` of the visible state, once built
        self._awaited: deque[int] = deque()  # the values of it that searches wait for
        self._changed, self._urgent, self._progressed = (asyncio.Event() for _ in range(3))
        self._tasks: list[asyncio.Task[None]] = []
        digest = environment.engine.checkpointer.digest_of(collection)
        self._spawn(partial(self._run, collection.next_rid, digest, resumes=resumes))
        collection.observers += (self._note_change,)

    def close(self) -> None:
        """Stop following the collection. Searches in progress keep their snapshots."""
        self.is_closed = True
        self._collection.unobserve(self._note_change)
        self._stop()

    def _stop(self) -> None:
        while self._tasks:
            self._tasks.pop().cancel()
        if self.opened is not None:
            self.opened.synonyms.close()
            self.opened.files.close()
            self.opened = None
        self._backlog.clear()
        self._indexing = {}
        self._progressed.set()

    @property
    def size_bytes(self) -> int:
        return 0 if self.opened is None else self.opened.contents.size_bytes

    @property
    def backlog_length(self) -> int:
        return len(self._backlog)

    @property
    def is_pending(self) -> bool:
        """Whether the visibility delay still hides the whole index."""
        if self._created is not None and self._backlog.is_due(self._created):
            self._created = None
        return self._created is not None

    @property
    def status(self) -> str:
        if self.is_pending:
            return "PENDING"
        if self.failure is not None:
            return "FAILED"
        return "BUILDING" if self._published is None else "READY"

    def _note_change(self, rid: int, record: Record | None) -> None:
        if self.failure is None:
            self._backlog.add(rid, record)
            self._changed.set()
        elif rid == self._failed_rid:
            self._restart(resumes=True)

    async def catch_up(self, pause: Callable[[], Awaitable[None]]) -> None:
        """Wait for the build and for the changes that are due now, or for a failure or `close`.

        `pause` is called regularly, so that it can raise an interruption.
        """
        self._environment.cache.ticks += 1
        target = self._backlog.end()
        if self._is_behind(target):
            self._awaited.append(target)
            self._urgent.set()
        while self._is_behind(target):
            progressed = self._progressed
            await wait_for(progressed, _INTERRUPT_SECONDS)
            if not progressed.is_set():
                await pause()

    def _is_behind(self, target: int) -> bool:
        has_ended = self.is_closed or self.failure is not None
        return not has_ended and (self._published is None or self._published < target)

    # -- the background tasks --------------------------------------------------------------------

    def _spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._tasks.append(self._environment.tasks.keep(self._guarded(work)))

    async def _guarded(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await hosted_for_all(work())
        except ExpansionError as error:
            self._reject_document(error)
        except MongoError as error:
            # The data file could not be read, which may be temporary.
            if not self.is_closed:
                self._fail(error.message)
                self._spawn(self._retry)
        except Exception as error:
            self._fail(f"Internal error: {error!r}")  # no search may wait forever
            raise

    async def _retry(self) -> None:
        await asyncio.sleep(_RETRY_SECONDS)
        self._restart(resumes=True)

    def _reject_document(self, error: ExpansionError) -> None:
        record = self._collection.get(error.key)
        if record is None or record is not self._indexing.get(error.key):
            self._restart(resumes=True)  # the document has changed meanwhile
            return
        self._failed_rid = error.key
        identifier = value_text(record.peek().get("_id"))[:_SHOWN_ID_CHARACTERS]
        self._fail(f"The document with _id {identifier} cannot be indexed: {error}")

    def _fail(self, reason: str) -> None:
        self.failure = reason
        self._environment.log.warning(
            7100060, "Search index failed", **self._log_fields(), reason=reason
        )
        self._stop()

    def _log_fields(self) -> dict[str, str]:
        return {"namespace": self._collection.ns, "index": self.spec["name"]}

    def _log_unusable(self, error: DerivedFileError) -> None:
        self._environment.log.warning(
            7100062,
            "Rebuilding a search index, because its files cannot be used",
            **self._log_fields(),
            error=str(error),
        )

    def _on_damage(self, error: DerivedFileError) -> None:
        if not self.is_closed:
            self._log_unusable(error)
            self._restart(resumes=False)

    async def _run(self, end_rid: int, digest: str | None, *, resumes: bool) -> None:
        """Build the index from the records before `end_rid`, then apply the backlog for ever."""
        collection, operations = self._collection, self._environment.operations
        op = operations.show(None, "createSearchIndexes", collection.db)
        op.ns = collection.ns
        op.command = {"createSearchIndexes": collection.name, "name": self.spec["name"]}
        try:
            opened = await self._open()
            saved_digest = await self._load(opened) if resumes else None
            if digest is None or digest != saved_digest:
                await self._build(opened, end_rid, op)
        finally:
            operations.end(op)
        self._spawn(opened.upkeep.run)
        while True:
            with awaited(lambda: self._awaited):  # by searches
                await self._apply_backlog(opened)
            if not self._backlog and not self._awaited:
                self._changed.clear()
                await self._changed.wait()
            if not self._awaited:
                self._urgent.clear()
                await wait_for(self._urgent, _BATCHING_SECONDS)

    @pausable
    async def _open(self) -> _Opened:
        environment = self._environment
        definition = parse_definition(self.spec["type"], self.spec["definition"])
        import_queries(self.spec["type"])
        contents = definition.create_contents()
        files = IndexFiles(
            environment.engine.world.disk,
            f"{environment.directory}/{self.directory_name}",
            definition.version,
            environment.cache,
            self._on_damage,
        )
        synonyms = SynonymSources(definition.synonym_sources, contents)
        upkeep = Upkeep(environment, contents, files, self._digest)
        self.opened = _Opened(contents, synonyms, files, upkeep)
        return self.opened

    def _digest(self) -> str | None:
        is_current = self._published == self._backlog.taken and not self._backlog
        checkpointer = self._environment.engine.checkpointer
        return checkpointer.digest_of(self._collection) if is_current else None

    async def _load(self, opened: _Opened) -> str | None:
        """Install the saved segments, and return the digest that they were saved with."""
        try:
            views, digest = await opened.files.load()
        except DerivedFileError as error:
            self._log_unusable(error)
            return None
        opened.contents.install(views)
        opened.upkeep.note_loaded(digest)
        return digest

    @pausable
    async def _build(self, opened: _Opened, end_rid: int, op: Operation) -> None:
        collection = self._collection
        for rids in opened.contents.key_batches():
            # A record from `end_rid` on, which the saved segments may also have, is in the backlog.
            gone = [rid for rid in rids if rid >= end_rid or collection.get(rid) is None]
            await self._apply(opened, dict.fromkeys(gone))
        after, done, total, limit = 0, 0, max(collection.count, 1), 16
        while records := [one for one in collection.scan(after, limit) if one.rid < end_rid]:
            changes = first_slice((record.rid, record) for record in records)
            after, done = max(changes), done + len(changes)
            limit = min(2 * len(changes), backlog.BATCH_DOCUMENTS)
            await self._apply(opened, changes)
            await opened.upkeep.step()
            message = f"Search Index Build: scanning collection: {done}/{total}"
            op.progress = {"msg": f"{message} {100 * done // total}%", "done": done, "total": total}
        opened.contents.publish()
        await opened.upkeep.step()

    @pausable
    async def _apply(self, opened: _Opened, changes: dict[int, Record | None]) -> None:
        self._indexing = changes
        remaining: Mapping[int, Encoded | None] = changes
        while remaining:
            remaining = opened.contents.apply(remaining)
            await opened.upkeep.limit_memory()
        self._indexing = {}
        await yield_point(len(changes) // 8)

    @pausable
    async def _apply_backlog(self, opened: _Opened) -> None:
        """Publish the changes that the oldest search waits for, or else all that are due."""
        self._environment.cache.ticks += 1
        target = self._awaited[0] if self._awaited else self._backlog.end()
        while self._backlog.taken < target:
            await self._apply(opened, self._backlog.take())
        opened.contents.publish()
        self._published = self._backlog.taken
        while self._awaited and self._awaited[0] <= self._published:
            self._awaited.popleft()
        self._progressed.set()
        self._progressed = asyncio.Event()
        opened.upkeep.note_change()
