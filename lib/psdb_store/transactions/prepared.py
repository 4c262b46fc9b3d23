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
from collections.abc import Iterator
from contextlib import suppress
from itertools import filterfalse, repeat, takewhile
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import orjson
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents import diff as differences
from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import from_json
from psdb_base.identifiers.session_id import SessionId
from psdb_store.latch import Latch
from psdb_store.log.record_effects import apply_effect
from psdb_store.records.mvcc import Applied, TailEntry, purge_superseded
from psdb_store.records.sessions import Run, pack_statements
from psdb_store.transactions.write_intents import WriteIntents
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

if TYPE_CHECKING:
    from psdb_store.records.catalog import Catalog
    from psdb_store.records.change_set import ChangeSet
    from psdb_store.records.collection import Collection
    from psdb_store.records.sessions import SessionTable

OUTCOME: Final = -1
"""A reserved statement id that marks the transaction of a session record as committed."""
COMMITTED: Final[list[Run]] = pack_statements({OUTCOME: {"committed": True}})
"""The statement results of a committed transaction."""
KINDS: Final = frozenset({"abort", "commit", "prepare"})
"""The kinds of log entries that belong to prepared transactions."""
_DECISION_SECONDS: Final = 30.0

Effects: TypeAlias = list[dict[str, Any]]
"""Log effects as parsed JSON."""


class Writes(Struct):
    """The writes of a prepared transaction.

    Attributes:
        changes: The effects as changes that are ready to publish; only for a large transaction.
        lines: The encoded effects, if this member has encoded them.
    """

    effects: Effects
    changes: ChangeSet | None = None
    lines: list[bytes] | None = None

    def encoded(self) -> list[bytes]:
        return self.lines or list(map(orjson.dumps, self.effects))


class PreparedTransaction:
    """A transaction that is waiting for its decision, or for that decision to be committed.

    Attributes:
        lsid, number: Its session id and `txnNumber`.
        at: The prepare timestamp as an integer. The commit timestamp is never earlier.
        writes: Its writes.
        effects: Their log effects, in order.
        index: Log index of its latest entry: the `prepare` or the decision.
        decided: 0 while undecided, the commit timestamp if committed, None if aborted.
        ended: Opens when the decision has taken effect.
        is_committed: Whether it ended by committing.
    """

    def __init__(self, lsid: SessionId, number: int, at: int, writes: Writes, index: int) -> None:
        self.lsid = lsid
        self.number = number
        self.at = at
        self.writes = writes
        self.effects = writes.effects
        self.index = index
        self.decided: int | None = 0
        self.ended = Latch()
        self.is_committed = False
        self._namespaces = set(map(itemgetter("ns"), writes.effects))
        self._held: list[tuple[Collection, list[int], list[tuple[str, bytes]]]] = []

    @property
    def is_prepared(self) -> bool:
        """Always true: a write that meets its intents must wait for the decision."""
        return True

    def concerns(self, name: str) -> bool:
        """Return whether it writes to the named collection or database."""
        return any(name in (ns, ns.partition(".")[0]) for ns in self._namespaces)

    def end(self) -> None:
        """Do nothing: only the coordinator can end a prepared transaction."""

    # -- write intents ---------------------------------------------------------------------------

    def acquire_intents(self, catalog: Catalog) -> None:
        """Acquire write intents on the records and unique keys that the effects touch."""
        changes = self.writes.changes
        if changes is not None and changes.is_current:
            for part in changes:
                if bytes(part.collection.uuid) in catalog.by_uuid:
                    self._acquire(part.collection, part.rids, part.unique_keys())
            return
        latest: dict[tuple[str, int], Document | None] = {}
        for effect in self.effects:
            c = catalog.by_uuid.get(bytes.fromhex(effect["ui"]))
            if c is None:
                continue  # the transaction creates this collection, so it is private
            rid = effect["rid"]
            record_key = effect["ui"], rid
            document = None
            if effect["op"] != "d":
                if "diff" in effect:
                    before = (
                        latest[record_key] if record_key in latest else c.records[rid].document()
                    )
                    assert before is not None, "an update follows a delete of the record"
                    document = differences.apply(before, from_json(effect["diff"]))
                else:
                    document = from_json(effect["o"])
            latest[record_key] = document
            self._acquire(c, [rid], [] if document is None else _unique_keys(c, document, rid))

    def _acquire(self, c: Collection, rids: list[int], keys: list[tuple[str, bytes]]) -> None:
        c.next_rid = max(c.next_rid, max(rids) + 1)
        intents = c.intents = c.intents or WriteIntents()
        rids = list(filterfalse(intents.records.__contains__, rids))
        keys = list(filterfalse(intents.keys.__contains__, keys))
        intents.records.update(zip(rids, repeat(self)))
        intents.keys.update(zip(keys, repeat(self)))
        self._held.append((c, rids, keys))

    def release(self) -> None:
        """Release all write intents."""
        held, self._held = self._held, []
        for c, rids, keys in held:
            if (intents := c.intents) is None:
                continue
            for rid in rids:
                intents.records.pop(rid, None)
            for key in keys:
                intents.keys.pop(key, None)
            if not intents.records and not intents.keys:
                c.intents = None


def _unique_keys(c: Collection, document: Document, rid: int) -> list[tuple[str, bytes]]:
    keys = [("_id_", c.key_of(document, rid))]
    for index in c.secondary:
        if index.ready and index.rejects_duplicates:
            keys += [(index.name, key) for key in index.keys_of(document)]
    return keys


class PreparedTransactions:
    """The prepared transactions of an engine, oldest first, as derived from the log."""

    def __init__(self, catalog: Catalog, sessions: SessionTable) -> None:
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

    def has_planned(self, body: dict[str, Any]) -> bool:
        """Return whether an entry commits a transaction whose changes are ready to publish."""
        if body["kind"] != "commit":
            return False
        prepared = self.get(SessionId.from_json(body["lsid"]), int(body["txnNumber"]))
        return prepared is not None and prepared.writes.changes is not None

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
        prepared.acquire_intents(self._catalog)

    def _unregister(self, prepared: PreparedTransaction) -> None:
        del self.known[prepared.lsid, prepared.number]
        prepared.release()
        prepared.ended.open()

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
        catalog, changes = self._catalog, writes.changes
        creations = list(takewhile(lambda effect: effect["op"] == "c", writes.effects))
        for effect in creations:
            uuid = bytes.fromhex(effect["ui"])
            catalog.apply(effect["ns"], uuid, from_json(effect["o"]), wall_ms, at)
        if changes is not None and changes.is_current:
            changes.adopt(catalog.by_uuid)
            return changes.publish(at)
        return [
            apply_effect(catalog.by_uuid[bytes.fromhex(effect["ui"])], effect, at)
            for effect in writes.effects[len(creations) :]
        ]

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
            await prepared.ended

    async def large_ones_settled(self) -> None:
        """Wait briefly for large transactions to end, so that a manifest need not contain them."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_DECISION_SECONDS):
                for prepared in self:
                    if prepared.writes.changes is not None:
                        await prepared.ended


def _stamp(at: int) -> dict[str, Any]:
    time = int_to_timestamp(at)
    return {"$timestamp": {"t": time.time, "i": time.inc}}


def _number(stamp: dict[str, Any]) -> int:
    parts = stamp["$timestamp"]
    return timestamp_to_int(Timestamp(parts["t"], parts["i"]))
