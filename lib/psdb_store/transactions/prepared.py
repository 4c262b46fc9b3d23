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

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import orjson
from bson.timestamp import Timestamp

from psdb_base import diff as differences
from psdb_base.extjson import from_json
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_store.latch import Latch
from psdb_store.log.record_effects import apply_effect
from psdb_store.records.mvcc import Applied, TailEntry, purge_superseded
from psdb_store.records.sessions import Run, pack_statements
from psdb_store.transactions.write_intents import WriteIntents
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

if TYPE_CHECKING:
    from psdb_store.records.catalog import Catalog
    from psdb_store.records.collection import Collection
    from psdb_store.records.sessions import SessionTable

OUTCOME: Final = -1
"""A reserved statement id that marks the transaction of a session record as committed."""
COMMITTED: Final[list[Run]] = pack_statements({OUTCOME: {"committed": True}})
"""The statement results of a committed transaction."""
KINDS: Final = frozenset({"abort", "commit", "prepare"})
"""The kinds of log entries that belong to prepared transactions."""

Effects: TypeAlias = list[dict[str, Any]]
"""Log effects as parsed JSON."""


class PreparedTransaction:
    """A transaction that is waiting for its decision, or for that decision to be committed.

    Attributes:
        lsid, number: Its session id and `txnNumber`.
        at: The prepare timestamp as an integer. The commit timestamp is never earlier.
        effects: Its writes, in order.
        index: Log index of its latest entry: the `prepare` or the decision.
        decided: 0 while undecided, the commit timestamp if committed, None if aborted.
        ended: Opens when the decision has taken effect.
        is_committed: Whether it ended by committing.
    """

    def __init__(self, lsid: SessionId, number: int, at: int, effects: Effects, index: int) -> None:
        self.lsid = lsid
        self.number = number
        self.at = at
        self.effects = effects
        self.index = index
        self.decided: int | None = 0
        self.ended = Latch()
        self.is_committed = False
        self._records: list[tuple[Collection, int]] = []
        self._keys: list[tuple[Collection, tuple[str, bytes]]] = []

    @property
    def is_prepared(self) -> bool:
        """Always true: a write that meets its intents must wait for the decision."""
        return True

    def concerns(self, name: str) -> bool:
        """Return whether it writes to the named collection or database."""
        return any(name in (e["ns"], e["ns"].partition(".")[0]) for e in self.effects)

    def end(self) -> None:
        """Do nothing: only the coordinator can end a prepared transaction."""

    # -- write intents ---------------------------------------------------------------------------

    def acquire_intents(self, catalog: Catalog) -> None:
        """Acquire write intents on the records and unique keys that the effects touch."""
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
            c.next_rid = max(c.next_rid, rid + 1)
            if c.intents is None:
                c.intents = WriteIntents()
            if rid not in c.intents.records:
                c.intents.records[rid] = self
                self._records.append((c, rid))
            if document is not None:
                self._acquire_key_intents(c, c.intents, document, rid)

    def _acquire_key_intents(
        self, c: Collection, intents: WriteIntents, document: Document, rid: int
    ) -> None:
        keys = [("_id_", c.key_of(document, rid))]
        for index in c.secondary:
            if index.ready and (index.unique or index.prepare_unique):
                keys += [(index.name, key) for key in index.keys_of(document)]
        for key in keys:
            if key not in intents.keys:
                intents.keys[key] = self
                self._keys.append((c, key))

    def release(self) -> None:
        """Release all write intents."""
        for c, rid in self._records:
            if c.intents is not None:
                c.intents.records.pop(rid, None)
        for c, key in self._keys:
            if c.intents is not None:
                c.intents.keys.pop(key, None)
        for c in dict.fromkeys(held[0] for held in self._records):
            if c.intents is not None and not c.intents.records and not c.intents.keys:
                c.intents = None
        self._records, self._keys = [], []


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

    def note(self, entry: TailEntry, body: dict[str, Any]) -> None:
        """Apply a `prepare`, `commit` or `abort` entry, and set its undo and commit callbacks."""
        lsid, number = SessionId.from_json(body["lsid"]), int(body["txnNumber"])
        if body["kind"] == "prepare":
            self.prepare(entry, lsid, number, body["effects"])
            return
        at = None
        if body["kind"] == "commit":
            stamp = body["commitTime"]["$timestamp"]
            at = timestamp_to_int(Timestamp(stamp["t"], stamp["i"]))
        self.decide(entry, lsid, number, at, body["effects"])

    def prepare(
        self, entry: TailEntry, lsid: SessionId, number: int, effects: Effects
    ) -> PreparedTransaction:
        """Register a transaction for its `prepare` entry."""
        prepared = PreparedTransaction(lsid, number, entry.at, effects, entry.index)
        self._register(prepared)

        def undo() -> None:
            if self.known.get((lsid, number)) is prepared:
                self._unregister(prepared)

        entry.on_undo = undo
        return prepared

    def decide(
        self, entry: TailEntry, lsid: SessionId, number: int, at: int | None, effects: Effects
    ) -> None:
        """Register a decision: commit at timestamp `at`, or abort if `at` is None.

        A transaction on this shard alone can be prepared and committed by the same entry.
        """
        prepared = self.known.get((lsid, number))
        before = 0 if prepared is None else prepared.index
        if prepared is None:
            prepared = PreparedTransaction(lsid, number, entry.at, effects, entry.index)
            self._register(prepared)
        prepared.decided, prepared.index = at, entry.index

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
            for effect in prepared.effects:
                uuid = bytes.fromhex(effect["ui"])
                if effect["op"] == "c":
                    change = from_json(effect["o"])
                    self._catalog.apply(effect["ns"], uuid, change, wall_ms, at)
                else:
                    applied.append(apply_effect(self._catalog.by_uuid[uuid], effect, at))
            record = self._sessions.get(prepared.lsid)
            if record is None or record.txn_number <= prepared.number:
                self._sessions.note(prepared.lsid, prepared.number, COMMITTED, wall_ms)
        prepared.is_committed = at is not None
        self._unregister(prepared)
        return applied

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
            prepared = PreparedTransaction(lsid, row["txnNumber"], at, row["effects"], index)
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


def _stamp(at: int) -> dict[str, Any]:
    time = int_to_timestamp(at)
    return {"$timestamp": {"t": time.time, "i": time.inc}}


def _number(stamp: dict[str, Any]) -> int:
    parts = stamp["$timestamp"]
    return timestamp_to_int(Timestamp(parts["t"], parts["i"]))
