"""Prepared transactions: the participant's side of two-phase commit.

Three kinds of log entries are involved. `prepare` holds the effects, which are not applied yet.
`commit` repeats them with the commit timestamp shared by all shards. `abort` has no effects. Every
member builds the table of prepared transactions from the log, so a new primary already has it. The
manifest stores it for restarts. Invariants:

- On every member, a prepared transaction holds write intents on its records and unique keys, and
  reserves its new record ids, until the decision is committed.
- Like a catalog change, a decision takes effect only when its entry is committed. The commit
  timestamp precedes the entry's own time, and a view between the two must not see writes that could
  be undone.
- Only the coordinator's decision ends a prepared transaction; its client, a timeout and session
  cleanup cannot.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import filterfalse, repeat, takewhile
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

import orjson
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line, from_json
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, pausable
from psdb_store.log.record_effects import Effects, changes_of
from psdb_store.records.mvcc import Applied, TailEntry, purge_superseded
from psdb_store.records.sessions import Run, pack_statements
from psdb_store.transactions.prepared_versions import PreparedVersions
from psdb_store.transactions.write_intents import WriteIntents
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

if TYPE_CHECKING:
    from psdb_store.records.catalog import Catalog
    from psdb_store.records.change_set import ChangeSet
    from psdb_store.records.changes import Changes
    from psdb_store.records.collection import Collection
    from psdb_store.records.sessions import SessionTable

OUTCOME: Final = -1
"""A reserved statement id that marks the transaction of a session record as committed."""
COMMITTED: Final[list[Run]] = pack_statements({OUTCOME: {"committed": True}})
"""The statement results of a committed transaction."""
KINDS: Final = frozenset({"abort", "commit", "prepare"})
"""The kinds of log entries that belong to prepared transactions."""
_DECISION_SECONDS: Final = 30.0


class Writes(Struct):
    """The writes of a prepared transaction.

    Attributes:
        changes: The effects as changes that are ready to publish, once they have been computed.
        lines: The encoded effects, if this member has encoded them.
    """

    effects: Effects
    changes: ChangeSet | None = None
    lines: list[bytes] | None = None

    def encoded(self) -> list[bytes]:
        return self.lines or list(map(orjson.dumps, self.effects))

    @property
    def is_large(self) -> bool:
        return self.changes is not None and self.changes.is_large

    def current_changes(self, catalog: Catalog) -> ChangeSet:
        if self.changes is None or not self.changes.is_current:
            self.changes = changes_of(catalog, self.effects)
        return self.changes


@pausable
def writes_of(created: Iterable[Collection], changes: ChangeSet, times: list[int]) -> Writes:
    """Return the writes to log for a transaction, given the time at which each was staged."""
    lines = [
        b"%b%b}" % (c.log_catalog, document_line(encode(change), change))
        for c in created
        for change in _creation(c)
    ]
    parsed = list(map(orjson.loads, lines))
    for effect, at in zip(changes.effects, times, strict=True):
        lines.append(b'%b,"operation":%d}' % (effect[:-1], at))
        parsed.append(orjson.loads(lines[-1]))
        pace(2 + len(effect) // BYTES_PER_STEP)
    return Writes(parsed, changes, lines)


def _creation(c: Collection) -> list[Document]:
    """Return the catalog changes that create a collection and its indexes."""
    create: Document = {"create": c.name, "options": c.options, "idIndex": c.indexes["_id_"].spec}
    return [create, *({"createIndexes": c.name, "spec": index.spec} for index in c.secondary)]


class PreparedTransaction:
    """A transaction that is waiting for its decision, or for that decision to be committed.

    Attributes:
        lsid, number: Its session id and `txnNumber`.
        at: The prepare timestamp as an integer. The commit timestamp is never earlier.
        writes: Its writes.
        effects: Their log effects, in order.
        namespaces: The collections that it writes.
        index: Log index of its latest entry: the `prepare` or the decision.
        decided: 0 while undecided, the commit timestamp if committed, None if aborted.
        ended: Opens when the decision has taken effect.
        is_committed: Whether it ended by committing.
        known_since: The monotonic time at which this process learned of it.
    """

    def __init__(self, lsid: SessionId, number: int, at: int, writes: Writes, index: int) -> None:
        self.lsid = lsid
        self.number = number
        self.at = at
        self.writes = writes
        self.effects = writes.effects
        self.index = index
        self.decided: int | None = 0
        self.ended = asyncio.Event()
        self.is_committed = False
        self.known_since = 0.0
        self.namespaces = set(map(itemgetter("ns"), writes.effects))
        self._held: list[tuple[Collection, list[int], list[tuple[str, bytes]]]] = []

    @property
    def is_prepared(self) -> bool:
        """Always true: a write that meets its intents must wait for the decision."""
        return True

    def may_commit_by(self, at: int) -> bool:
        return self.at <= at

    def concerns(self, name: str) -> bool:
        """Return whether it writes to the named collection or database."""
        return any(name in (ns, ns.partition(".")[0]) for ns in self.namespaces)

    def end(self) -> None:
        """Do nothing: only the coordinator can end a prepared transaction."""

    # -- write intents ---------------------------------------------------------------------------

    def acquire_intents(self, catalog: Catalog) -> None:
        """Acquire write intents on the records and unique keys that the effects touch."""
        for changes in self.writes.current_changes(catalog):
            if bytes(changes.collection.uuid) in catalog.by_uuid:  # or else it is still private
                self._acquire(changes)

    def _acquire(self, changes: Changes) -> None:
        c, rids, keys = changes.collection, changes.rids(), changes.unique_keys()
        c.next_rid = max(c.next_rid, max(rids) + 1)
        intents = c.intents = c.intents or WriteIntents()
        rids = list(filterfalse(intents.records.__contains__, rids))
        keys = list(filterfalse(intents.keys.__contains__, keys))
        intents.records.update(zip(rids, repeat(self)))
        intents.keys.update(zip(keys, repeat(self)))
        intents.prepared[self] = PreparedVersions(changes.versions, self.ended)
        self._held.append((c, rids, keys))

    def retained_versions(self) -> dict[str, PreparedVersions]:
        """Return its versions in each existing collection; see `PreparedVersions.retained`."""
        held = (c for c, _, _ in self._held)
        return {c.ns: c.intents.prepared[self].retained() for c in held if c.intents is not None}

    def release(self) -> None:
        """Release all write intents."""
        held, self._held = self._held, []
        for c, rids, keys in held:
            if (intents := c.intents) is None:
                continue
            intents.prepared.pop(self, None)
            for rid in rids:
                intents.records.pop(rid, None)
            for key in keys:
                intents.keys.pop(key, None)
            if not intents.records and not intents.keys:
                c.intents = None


class PreparedTransactions:
    """The prepared transactions of an engine, oldest first, as derived from the log."""

    def __init__(self, catalog: Catalog, sessions: SessionTable, now: Callable[[], float]) -> None:
        self._now = now
        self._catalog = catalog
        self._sessions = sessions
        self.known: dict[tuple[SessionId, int], PreparedTransaction] = {}

    def __len__(self) -> int:
        return len(self.known)

    def __iter__(self) -> Iterator[PreparedTransaction]:
        return iter(list(self.known.values()))

    def get(self, lsid: SessionId, number: int) -> PreparedTransaction | None:
        """Return a prepared transaction, or None if it has ended or never existed."""
        return self.known.get((lsid, number))

    def of_session(self, lsid: SessionId) -> PreparedTransaction | None:
        """Return the first prepared transaction of a session."""
        return next((prepared for prepared in self.known.values() if prepared.lsid == lsid), None)

    # -- log entries -----------------------------------------------------------------------------

    def has_computed(self, body: dict[str, Any]) -> bool:
        """Return whether an entry commits a transaction whose changes were computed in slices."""
        if body["kind"] != "commit":
            return False
        prepared = self.get(SessionId.from_json(body["lsid"]), int(body["txnNumber"]))
        return prepared is not None and prepared.writes.is_large

    def note(self, entry: TailEntry, body: dict[str, Any], changes: ChangeSet | None) -> None:
        """Apply a `prepare`, `commit` or `abort` entry, and set its undo and commit callbacks."""
        lsid, number = SessionId.from_json(body["lsid"]), int(body["txnNumber"])
        writes = Writes(body["effects"], changes)
        if body["kind"] == "prepare":
            self.prepare(entry, lsid, number, writes)
            return
        at = None
        if body["kind"] == "commit":
            stamp = body["commitTime"]["$timestamp"]
            at = timestamp_to_int(Timestamp(stamp["t"], stamp["i"]))
        self.decide(entry, lsid, number, at, writes)

    def prepare(
        self, entry: TailEntry, lsid: SessionId, number: int, writes: Writes
    ) -> PreparedTransaction:
        """Register a transaction for its `prepare` entry."""
        prepared = PreparedTransaction(lsid, number, entry.at, writes, entry.index)
        self._register(prepared)

        def undo() -> None:
            if self.known.get((lsid, number)) is prepared:
                self._unregister(prepared)

        entry.on_undo = undo
        return prepared

    def decide(
        self, entry: TailEntry, lsid: SessionId, number: int, at: int | None, writes: Writes
    ) -> None:
        """Register a decision: commit at timestamp `at`, or abort if `at` is None.

        A transaction on this shard alone can be prepared and committed by the same entry.
        """
        prepared = self.known.get((lsid, number))
        before = 0 if prepared is None else prepared.index
        if prepared is None:
            prepared = PreparedTransaction(lsid, number, entry.at, writes, entry.index)
            self._register(prepared)
        prepared.decided, prepared.index = at, entry.index
        prepared.writes.changes = writes.changes or prepared.writes.changes

        def undo() -> None:
            prepared.decided, prepared.index = 0, before
            if not before and self.known.get((lsid, number)) is prepared:
                self._unregister(prepared)

        def take_effect() -> None:
            entry.applied = self._finish(prepared, entry.wall)

        entry.on_undo, entry.on_commit = undo, take_effect

    def _register(self, prepared: PreparedTransaction) -> None:
        self.known[prepared.lsid, prepared.number] = prepared
        prepared.known_since = self._now()
        prepared.acquire_intents(self._catalog)

    def _unregister(self, prepared: PreparedTransaction) -> None:
        del self.known[prepared.lsid, prepared.number]
        prepared.release()
        prepared.ended.set()

    def _finish(self, prepared: PreparedTransaction, wall_ms: int) -> list[Applied]:
        """Apply a decision; return the effects on records."""
        at = prepared.decided
        applied: list[Applied] = []
        if at is not None:
            applied = self._apply(prepared.writes, at, wall_ms)
            record = self._sessions.get(prepared.lsid)
            if record is None or record.txn_number <= prepared.number:
                self._sessions.note(prepared.lsid, prepared.number, COMMITTED, wall_ms)
        prepared.is_committed = at is not None
        self._unregister(prepared)
        return applied

    def _apply(self, writes: Writes, at: int, wall_ms: int) -> list[Applied]:
        catalog, changes = self._catalog, writes.current_changes(self._catalog)
        for effect in takewhile(lambda effect: effect["op"] == "c", writes.effects):
            uuid = bytes.fromhex(effect["ui"])
            catalog.apply(effect["ns"], uuid, from_json(effect["o"]), wall_ms, at)
        changes.adopt(catalog.by_uuid)
        return changes.publish(at)

    # -- checkpoints -----------------------------------------------------------------------------

    def rows(self) -> list[dict[str, Any]]:
        """Return the value of the manifest's `prepared` field."""
        return [
            {
                "lsid": orjson.Fragment(one.lsid.json_bytes()),
                "txnNumber": one.number,
                "time": _stamp(one.at),
                "effects": one.effects,
                "decided": one.decided != 0,
                **({"commitTime": _stamp(one.decided)} if one.decided else {}),
            }
            for one in self.known.values()
        ]

    def load(self, rows: list[dict[str, Any]], index: int, wall_ms: int) -> None:
        """Initialize from the manifest, and apply the decisions that it already contains."""
        for row in rows:
            at = _number(row["time"])
            lsid = SessionId.from_json(row["lsid"])
            prepared = PreparedTransaction(
                lsid, row["txnNumber"], at, Writes(row["effects"]), index
            )
            self._register(prepared)
            if row["decided"]:
                prepared.decided = _number(row["commitTime"]) if "commitTime" in row else None
                purge_superseded(self._finish(prepared, wall_ms))

    # -- waiting ---------------------------------------------------------------------------------

    def undecided(
        self, name: str | None = None, at: int | None = None
    ) -> PreparedTransaction | None:
        """Return a prepared transaction whose outcome has not taken effect yet, if any.

        Args:
            name: Consider only transactions that write to this collection or database.
            at: Consider only transactions that could commit at or before this time.
        """
        for prepared in self.known.values():
            if (at is None or prepared.at <= at) and (name is None or prepared.concerns(name)):
                return prepared
        return None

    def oldest_undecided(self) -> int:
        """Return the oldest prepare timestamp that has no decision in the log; 0 if none."""
        return min(
            (prepared.at for prepared in self.known.values() if prepared.decided == 0), default=0
        )

    async def settled(self, name: str | None = None, at: int | None = None) -> None:
        """Wait until `undecided(name, at)` finds no transaction."""
        while (prepared := self.undecided(name, at)) is not None:
            await prepared.ended.wait()

    async def large_ones_settled(self) -> None:
        """Wait briefly for large transactions to end, so that a manifest need not contain them."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_DECISION_SECONDS):
                for prepared in self:
                    if prepared.writes.is_large:
                        await prepared.ended.wait()


def _stamp(at: int) -> dict[str, Any]:
    time = int_to_timestamp(at)
    return {"$timestamp": {"t": time.time, "i": time.inc}}


def _number(stamp: dict[str, Any]) -> int:
    parts = stamp["$timestamp"]
    return timestamp_to_int(Timestamp(parts["t"], parts["i"]))
