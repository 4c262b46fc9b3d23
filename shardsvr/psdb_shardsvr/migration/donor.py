"""The donor side of a chunk migration, which drives the recipient and the config server.

The coordinator has two phases, each committed to the log before it starts:

- `cloning`: the recipient stores copies under a pending range deletion. A donor that recovers in
  this phase writes the fence (see `outcomes`), which aborts the migration.
- `section`: the critical section blocks writes and versioned reads of the collection, and the
  commit may have been sent. A donor that recovers re-enters the critical section, writes the fence
  and applies the outcome.

Invariants: the config server decides each migration id once, as either a commit or a fence. The new
ownership, the range deletion and the removal of the state document are one log entry. The recipient
owns nothing before the commit, and its pending range deletion covers all copies.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import accumulate
from typing import Any, Final

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import paced, pausable
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_server.declarations.table import declared
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import Kind, Phase, PrimaryOnlyService
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.migration import outcomes, stranded
from psdb_shardsvr.migration.cloning import records_in, size_of
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.definitions import secondary_indexes
from psdb_shardsvr.migration.recipient import UNKNOWN_MIGRATION
from psdb_shardsvr.migration.section_holder import SectionHolder
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.orphan_counts import RECORDED
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_store.log.entry import LogEntry
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.sessions import Run

_BATCH_BYTES: Final = 4 * 1024 * 1024
_BATCH_DOCUMENTS: Final = 4096
_MESSAGE_ENTRIES_MAX: Final = 1000
_CATCH_UP_ENTRIES: Final = 200
_CATCH_UP_ROUNDS: Final = 50
_RETRY_SECONDS: Final = 0.5
_WRITERS_SECONDS: Final = 5.0
"""How long the critical section waits for running multi-document writes."""
_ALTERATION_POLLS: Final = 100


type _SessionRow = tuple[SessionId, int, list[Run]]
"""A session id, its transaction number and the results of its statements."""


class MigratingRange:
    """The shard key range that is being migrated.

    Attributes:
        own: The shard's ownership of the collection when the range was looked up.
        low: The inclusive lower bound.
        high: The exclusive upper bound.
    """

    __slots__ = ("collection", "high", "low", "own")

    def __init__(self, collection: Collection, own: Ownership, bounds: Document) -> None:
        self.collection = collection
        self.own = own
        self.low, self.high = (own.pattern.bound_key(bounds[side]) for side in ("min", "max"))

    def holds(self, document: Document) -> bool:
        """Return whether a document lies in the range."""
        return self.low <= self.own.pattern.key(document) < self.high

    def current_versions(self, ids: dict[bytes, Any]) -> tuple[list[Record], list[Any]]:
        """Return the records in the range that have some `_id` keys, and the other identifiers."""
        copies: list[Record] = []
        removed: list[Any] = []
        for id_key, identifier in ids.items():
            record: Record | None = self.collection.by_id(id_key)
            if record is not None and self.holds(record.document()):
                copies.append(record)
            else:
                removed.append(identifier)
        return copies, removed

    def keeps(self, identifier: Any) -> bool:
        """Return whether an `_id` is in the range, and no transaction may be moving it away."""
        record = self.collection.by_id(self.collection.id_key(identifier))
        if record is None or not self.holds(record.document()):
            return False
        return not self.collection.has_write_intent(record.rid)


class MigrationSource(SectionHolder):
    """The coordinator of one outgoing chunk migration.

    Its state document is the config server's request: `_id` (the migration id), `ns`, `range`,
    `toShard`, `toHost` and options.
    """

    def __init__(
        self,
        service: PrimaryOnlyService,
        context: Migrations,
        kind: Kind,
        document: Document,
        *,
        is_new: bool,
    ) -> None:
        super().__init__(service, context, kind, document, is_new=is_new)
        self.id: Binary = document["_id"]
        self.counts = {"cloned": 0, "clonedBytes": 0, "catchup": 0}
        self.result = {"counts": self.counts}
        self._part: MigratingRange
        self._at = 0
        self._definition = b""
        self._deferred: dict[bytes, Any] = {}  # the `_id` values of rejected copies, by key
        self._duplicate: MongoError | None = None
        self._unpin: Callable[[], None] | None = None

    async def run(self) -> None:
        """Run the migration, or resolve one that an earlier primary started."""
        try:
            await super().run()
        finally:
            if self._unpin is not None:
                self._unpin()

    def describe(self) -> Document:
        copied = {"documentsCopied": "cloned", "bytesCopied": "clonedBytes"}
        return super().describe() | {name: Int64(self.counts[key]) for name, key in copied.items()}

    def fail(self, error: Exception) -> None:
        """Log the error and report it to the waiting clients."""
        if not self.answer.done():
            self.context.sharding.log.warning(
                23899, "Migration failed", namespace=self.ns, error=str(error)
            )
        super().fail(error)

    # -- phases ------------------------------------------------------------------------------------

    async def look_up(self) -> bool:
        """Check that this shard owns the range and that the range is small enough to move."""
        self._part = await self._look_up()
        await self._check_size(self._part)
        return True

    async def clone(self) -> None:
        """Copy the range and catch up on recent changes, then enter the critical section."""
        engine, part = self.context.storage.engine, self._part
        self._at = engine.commit_index
        self._unpin = engine.log_reader.pin(self._at)
        await self._start_recipient(part)
        await self._clone(part)
        await self._catch_up(part)
        await self._wait_for_alterations(part)
        self.close_section()
        with self._opened_on_error():
            await self.wait_for_writers(_WRITERS_SECONDS)
            if self.context.sharding.ownership(self.ns) is not part.own:
                self._check()
            self.op.check()  # the last point at which `killOp` aborts the migration

    async def hand_over(self) -> None:
        """Send the last changes, commit on the config server and apply the new ownership.

        Writes to the collection are blocked throughout.
        """
        with self._opened_on_error():  # safe: only this coordinator can send the commit
            await self._send_changes(self._part, self.context.storage.engine.log_end)
            if self._duplicate is not None:  # no copy is outdated now
                raise self._duplicate
            await self._commit()
        await self._apply_commit()

    async def resolve_outcome(self) -> None:
        """Write the fence, which aborts the migration unless it has already committed."""
        committed = (
            await outcomes.fence(self.context, self.id) == "committed"
            if self.is_new
            else await is_committed(self.context, self.document)
        )
        if committed:
            await self._apply_commit()
            return
        self.open_section()
        self.context.coordinators.spawn(
            notify_recipient(self.context, self.document, committed=False)
        )

    async def _apply_commit(self) -> None:
        """Apply the committed ownership, leave the critical section and notify the recipient."""
        await finish(self.context, self.document)
        self.open_section()
        await notify_recipient(self.context, self.document, committed=True)

    @contextmanager
    def _opened_on_error(self) -> Iterator[None]:
        try:
            yield
        except MongoError:
            self.open_section()
            raise

    # -- range checks ------------------------------------------------------------------------------

    async def _look_up(self) -> MigratingRange:
        """Look up the range, refreshing the metadata if this shard does not yet know it owns it."""
        try:
            return self._check()
        except MongoError:
            await self.context.sharding.refresh(self.ns)
            return self._check()

    def _check(self) -> MigratingRange:
        db, _, name = self.ns.partition(".")
        own = self.context.sharding.ownership(self.ns)
        collection = self.context.storage.engine.collection(db, name)
        if own is None or collection is None or bytes(own.row["uuid"]) != self.document["uuid"]:
            raise MongoError(Code.NAMESPACE_NOT_SHARDED, f"Namespace {self.ns} is not sharded here")
        part = MigratingRange(collection, own, self.document["range"])
        if not own.ranges.covers(part.low, part.high):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                f"this shard does not own all of the range to be moved of {self.ns}",
            )
        return part

    async def _check_size(self, part: MigratingRange) -> None:
        """Raise ChunkTooBig (153) if the range exceeds the size limit."""
        limit = self.document.get("bytesMax")
        if limit is None or self.document.get("forceJumbo"):
            return
        if part.collection.data_size_bytes <= limit:
            return
        size, _count = await size_of(
            part.collection,
            part.own.pattern,
            part.low,
            part.high,
            self.op.yield_point,
            enough=limit,
        )
        if size > limit:
            raise MongoError(
                Code.CHUNK_TOO_BIG,
                f"Cannot move chunk: the maximum number of bytes for a chunk is {limit}",
            )

    # -- copying -----------------------------------------------------------------------------------

    async def _to_recipient(self, command: Document) -> Document:
        try:
            return await self.context.peers.hand_over(self.document["toHost"], command)
        except MongoError as error:
            # A retryable code from the recipient would be mistaken for a failure of this shard.
            lost = error.code in RETRYABLE_CODES or error.code == UNKNOWN_MIGRATION
            raise MongoError(
                Code.OPERATION_FAILED if lost else error.code,
                f"moveChunk failed to engage TO-shard in the data transfer: {error}",
                extra={"recipientLost": True} if lost else error.extra,
            ) from error

    async def _start_recipient(self, part: MigratingRange) -> None:
        collection, own = part.collection, part.own
        self._definition = _definition_of(collection)
        await self._to_recipient(
            {
                "_shardsvrReceiveStart": 1,
                "id": self.id,
                "ns": self.ns,
                "uuid": collection.uuid,
                "options": collection.stored_options,
                "indexes": secondary_indexes(collection),
                "key": own.pattern.spec,
                "range": self.document["range"],
                "fromShard": self.context.identity.shard_name,
                "epoch": own.version.epoch,
                "timestamp": own.version.timestamp,
            }
        )
        async for rows in session_parts(self.context.storage):
            await self._send_one(sessions=rows)

    async def _send(
        self, records: list[Record], removed: list[Any], sessions: list[_SessionRow]
    ) -> None:
        """Send changes, split into messages of bounded size.

        The recipient serves none of them before the commit. Removals go first only because they
        free unique keys.
        """
        removals = [{"_id": key} for key in removed]
        for removal in _by_size(removals, lambda key: len(bson_codec.encode(key))):
            await self._send_one(removed=removal)
        for batch in _by_size(records, lambda record: len(record.raw)):
            await self._send_copies(batch)
        for rows in _by_size(sessions, _session_bytes):
            await self._send_one(sessions=[_session_document(*row) for row in rows])

    @pausable
    async def _send_copies(self, records: list[Record]) -> None:
        """Send one batch, or defer it if an outdated copy may hold one of its unique keys."""
        collection = self._part.collection
        fields: Document = {"documents": Binary(b"".join([record.raw for record in records]))}
        if collection.is_timeseries:  # measurements are identified by record id
            fields["origins"] = [record.rid for record in records]
        try:
            await self._send_one(**fields)
        except MongoError as error:
            if error.code != Code.DUPLICATE_KEY:
                raise
            key = error.extra.get("keyValue", {})
            if key.keys() == {"_id"} and self._part.keeps(key["_id"]):
                raise  # both shards own that `_id`, so a retry would only block writes
            self._duplicate = error.copy()
            for record in paced(records, 5):
                identifier = record.excerpt({"_id"})["_id"]
                self._deferred[collection.id_key(identifier)] = identifier

    async def _send_deferred(self) -> None:
        """Replace the deferred copies. All are removed first, as they may have exchanged keys."""
        deferred, self._deferred, self._duplicate = self._deferred, {}, None
        await self._send(self._part.current_versions(deferred)[0], list(deferred.values()), [])

    async def _send_one(self, **fields: Any) -> None:
        nothing: Document = {"documents": Binary(b""), "removed": [], "sessions": []}
        await self._to_recipient({"_shardsvrReceiveBatch": 1, "id": self.id, **nothing, **fields})

    async def _clone(self, part: MigratingRange) -> None:
        copies: list[Record] = []
        size = 0
        async for records in records_in(
            part.collection, part.own.pattern, part.low, part.high, self.op.yield_point, peeks=True
        ):
            copies += records
            size += sum([len(record.raw) for record in records])
            if size > _BATCH_BYTES or len(copies) >= _BATCH_DOCUMENTS:
                await self._send_clones(copies, size)
                copies, size = [], 0
        if copies:
            await self._send_clones(copies, size)

    async def _send_clones(self, copies: list[Record], size: int) -> None:
        await self._send(copies, [], [])
        self.counts["cloned"] += len(copies)
        self.counts["clonedBytes"] += size
        self.op.check()

    async def _catch_up(self, part: MigratingRange) -> None:
        """Send the changes made during cloning until the remaining backlog is small."""
        for _ in range(_CATCH_UP_ROUNDS):
            end = self.context.storage.engine.log_end
            sent = end - self._at
            await self._send_changes(part, end)
            if sent < _CATCH_UP_ENTRIES:
                return

    async def _send_changes(self, part: MigratingRange, end: int) -> None:
        """Send the changes in the log entries up to index `end`."""
        engine = self.context.storage.engine
        await engine.committed(end)
        while self._at < end:
            entries = await engine.log_reader.read(
                self._at, min(_MESSAGE_ENTRIES_MAX, end - self._at)
            )
            if not entries:
                break
            self._at = entries[-1].index
            copies, removed, sessions = self._changes(part, entries)
            if copies or removed or sessions:
                await self._send(copies, removed, sessions)
                self.counts["catchup"] += len(copies) + len(removed)
            # The log lacks retry images. If a session has moved on, no retry can ask for them.
            lsids = [entry.lsid for entry in entries if entry.has_images and entry.lsid]
            async for rows in session_parts(self.context.storage, dict.fromkeys(lsids)):
                await self._send_one(sessions=rows)
            await self.op.yield_point(len(entries))
        await self._send_deferred()
        if _definition_of(part.collection) != self._definition:
            raise self._altered()

    def _altered(self) -> MongoError:
        return MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"the indexes or options of {self.ns} changed during the migration",
        )

    async def _wait_for_alterations(self, part: MigratingRange) -> None:
        """Wait until no command is changing the definition. The critical section stops new ones.

        Such a command has passed its version check, so it would never reach the recipient.
        """
        running = self.service.operations.running
        for _ in range(_ALTERATION_POLLS):
            if not part.collection.building and not any(
                declared(op.name).delays_migration and op.ns == self.ns for op in running.values()
            ):
                return
            await asyncio.sleep(_WRITERS_SECONDS / _ALTERATION_POLLS)
        raise self._altered()

    def _changes(
        self, part: MigratingRange, entries: list[LogEntry]
    ) -> tuple[list[Record], list[Any], list[_SessionRow]]:
        """Return the current versions, removals and session records for some log entries."""
        touched: dict[bytes, Any] = {}
        sessions: list[_SessionRow] = []
        collection = part.collection
        uuid = bytes(collection.uuid)
        for entry in entries:
            if entry.kind == "prepare":
                continue  # its effects appear again in the commit entry
            lsid, number = entry.lsid, entry.txn_number
            if lsid is not None and number is not None and not entry.has_images:
                sessions.append((lsid, number, entry.runs))
            for effect in entry.effects:
                if effect.uuid == uuid and effect.op in "iud":
                    key = effect.document_key
                    touched[collection.key_of(key, effect.rid)] = (
                        effect.rid if collection.is_timeseries else key.get("_id")
                    )
        return *part.current_versions(touched), sessions

    # -- commit ------------------------------------------------------------------------------------

    async def _commit(self) -> None:
        """Commit on the config server. If the reply is lost, the fence reveals the outcome."""
        try:
            await self.context.peers.config.command(
                "admin",
                {
                    "_configsvrCommitMigration": 1,
                    "id": self.id,
                    "ns": self.ns,
                    "uuid": Binary(self.document["uuid"], 4),
                    "range": self.document["range"],
                    "fromShard": self.context.identity.shard_name,
                    "toShard": self.document["toShard"],
                },
            )
        except MongoError as error:
            if await outcomes.fence(self.context, self.id) == "aborted":
                raise MongoError(
                    Code.OPERATION_FAILED, f"the migration was not committed: {error}"
                ) from error


def _definition_of(collection: Collection) -> bytes:
    return bson_codec.encode({"o": collection.stored_options, "i": secondary_indexes(collection)})


async def session_parts(
    storage: Storage, only: Iterable[SessionId] | None = None
) -> AsyncIterator[list[Document]]:
    """Yield the retryable-write records of all or some sessions, in batches that are committed.

    The recipient keeps them even if the migration fails, and answers retries from them. Without the
    wait, it could acknowledge a write that was rolled back here.

    Each batch reads the current records, because their results may not fit in memory together.
    """
    engine = storage.engine
    lsids = deque(engine.sessions.snapshot() if only is None else only)
    while lsids:
        rows, size = list[_SessionRow](), 0
        while lsids and len(rows) < _BATCH_DOCUMENTS:
            if (record := engine.sessions.get(lsids[0])) is not None:
                row = lsids[0], record.txn_number, record.runs
                size += _session_bytes(row)
                if rows and size > _BATCH_BYTES:
                    break
                rows.append(row)
            lsids.popleft()
        await engine.committed(engine.log_end)
        yield [_session_document(*row) for row in rows]


def _session_bytes(row: _SessionRow) -> int:
    return sum(len(run[2]) for run in row[2])


def _session_document(lsid: SessionId, number: int, runs: list[Run]) -> Document:
    return {
        "lsid": lsid.value,
        "txnNumber": Int64(number),
        "statements": [
            {"first": first, "last": last, "result": bson_codec.decode(raw)}
            for first, last, raw in runs
        ],
    }


def _by_size[T](items: list[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Split items into batches of about `_BATCH_BYTES`."""
    sums, start = list(accumulate(map(size_of, items), initial=0)), 0
    while start < len(items):
        end = max(start + 1, bisect_right(sums, sums[start] + _BATCH_BYTES) - 1)
        yield items[start:end]
        start = end


async def is_committed(migrations: Migrations, spec: Document) -> bool:
    """Return the final outcome of a migration that an earlier primary started.

    The config server may have pruned the outcome record. Ownership cannot change after the fence,
    so it serves as a second source: the migration committed if the range is no longer owned.
    """
    if await outcomes.fence(migrations, spec["_id"]) == "committed":
        return True
    while True:
        try:
            row = (await migrations.sharding.fetch_metadata(spec["ns"])).get("ownership")
            break
        except MongoError:
            await asyncio.sleep(_RETRY_SECONDS)
    if row is None:
        return False
    own = Ownership(row)
    low, high = (own.pattern.bound_key(spec["range"][side]) for side in ("min", "max"))
    return bytes(own.row["uuid"]) == spec["uuid"] and not own.ranges.covers(low, high)


async def finish(migrations: Migrations, spec: Document) -> None:
    """Apply a committed migration in one log entry: new ownership and a range deletion."""
    ns = spec["ns"]
    while True:
        try:
            reply = await migrations.sharding.fetch_metadata(ns)
            break
        except MongoError:
            await asyncio.sleep(_RETRY_SECONDS)
    await migrations.sharding.records.ready()
    task: Document = {
        "_id": spec["_id"],
        "nss": ns,
        "collectionUuid": Binary(spec["uuid"], 4),
        "donorShardId": migrations.identity.shard_name,
        "range": spec["range"],
        "keyPattern": spec["keyPattern"],
        "whenToClean": "now" if spec.get("waitForDelete") else "delayed",
        "timestamp": migrations.clock.tick(),
        stranded.ONLY_COPIES: spec.get(stranded.ONLY_COPIES, False),
        stranded.FIRST_VALUES: spec.get(stranded.FIRST_VALUES, False),
    }
    engine = migrations.storage.engine
    collection = engine.catalog.by_uuid.get(bytes(spec["uuid"]))
    pattern = KeyPattern(spec["keyPattern"])
    # Without an index the range deleter counts, because a scan must not hold the critical section.
    if collection is not None and (index := shard_index(collection, pattern)) is not None:
        task[RECORDED] = Int64(index.exact_count(*pattern.range_of(spec["range"])))
    with engine.unit() as unit:
        migrations.sharding.store_ownership(unit, ns, reply.get("ownership"))
        migrations.sharding.records.put(unit, names.DELETIONS, task)
        migrations.sharding.records.remove(unit, names.COORDINATORS, spec["_id"])
        unit.commit()
    await engine.committed(engine.log_end)
    migrations.wake.set()


async def notify_recipient(migrations: Migrations, spec: Document, *, committed: bool) -> None:
    """Send the outcome to the recipient. If the message is lost, the recipient resolves it."""
    try:
        await migrations.peers.hand_over(
            spec["toHost"],
            {"_shardsvrReceiveEnd": 1, "id": spec["_id"], "ns": spec["ns"], "committed": committed},
        )
    except MongoError as error:
        migrations.sharding.log.warning(
            5899113, "Failed to send the migration outcome to the recipient", error=str(error)
        )


MOVE_RANGE = Kind(
    "moveRange",
    "MoveChunk",
    names.COORDINATORS,
    (
        Phase("cloning", MigrationSource.clone, undo=MigrationSource.resolve_outcome, attempts=1),
        Phase(
            "section", MigrationSource.hand_over, undo=MigrationSource.resolve_outcome, attempts=1
        ),
    ),
    begin=MigrationSource.look_up,
    make=MigrationSource,
)
