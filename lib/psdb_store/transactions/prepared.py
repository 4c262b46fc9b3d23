"""Prepared transactions: their effects are in the log, and another server decides what they become.

Three kinds of entries tell of one. `prepare` has its effects, of which nothing is in the state yet;
`commit` repeats them, with the time at which they count on all shards; `abort` has none. Every
member keeps the table of what is prepared, as the log says it, so that whoever becomes primary has
taken all of it over. So has a start: the manifest holds the table as well. What must stay true:

- who is prepared keeps its records, its unique keys and the numbers of its new records, on every
  member, until the decision is committed;
- a decision takes effect when its entry is committed, as changes of the catalog do: its time lies
  before its entry's, and a view in between must not see what may be undone;
- nobody else ends a prepared transaction: neither its client nor its time, nor what ends sessions.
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
from psdb_store.records.mvcc import Applied, TailEntry, forget_superseded
from psdb_store.records.sessions import Run, pack_statements
from psdb_store.transactions.write_intents import WriteIntents
from psdb_world.hybrid_clock import number_of, time_of

if TYPE_CHECKING:
    from psdb_store.records.catalog import Catalog
    from psdb_store.records.collection import Collection
    from psdb_store.records.sessions import SessionTable

OUTCOME: Final = -1
"""Stands for a statement's number in a session's record: it says that the transaction with the
record's number was committed."""
COMMITTED: Final[list[Run]] = pack_statements({OUTCOME: {"committed": True}})
"""What the record says then."""
KINDS: Final = frozenset({"abort", "commit", "prepare"})
"""The kinds of entries that tell of prepared transactions."""

Effects: TypeAlias = list[dict[str, Any]]
"""Effects as the log has them, parsed."""


class Prepared:
    """One transaction that waits for its decision, or for that to be committed.

    Attributes:
        lsid, number: Whose, and its `txnNumber`.
        at: The time of its `prepare`, as a number: it is committed at that time or later.
        effects: What it does, in order.
        index: Where the log has its last entry: the `prepare`, or the decision.
        decided: 0 before that; the time at which it counts; None where it was aborted.
        ended: Opens when the decision has taken effect.
        is_committed: It has ended well.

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
        """It is: what meets its claims waits for the decision."""
        return True

    def concerns(self, name: str) -> bool:
        """Tell whether it changes a collection, or something of a database."""
        return any(name in (e["ns"], e["ns"].partition(".")[0]) for e in self.effects)

    def end(self) -> None:
        """Do nothing: it is not for others to end it."""

    # -- claims ----------------------------------------------------------------------------------

    def claim(self, catalog: Catalog) -> None:
        """Keep others from what it changes, as the state is now."""
        latest: dict[tuple[str, int], Document | None] = {}
        for effect in self.effects:
            c = catalog.by_uuid.get(bytes.fromhex(effect["ui"]))
            if c is None:
                continue  # it makes the collection itself, and nobody else knows that
            rid = effect["rid"]
            place = effect["ui"], rid
            document = None
            if effect["op"] != "d":
                if "diff" in effect:
                    before = latest[place] if place in latest else c.records[rid].document()
                    assert before is not None, "what is deleted is not updated"
                    document = differences.apply(before, from_json(effect["diff"]))
                else:
                    document = from_json(effect["o"])
            latest[place] = document
            c.next_rid = max(c.next_rid, rid + 1)
            if c.claims is None:
                c.claims = WriteIntents()
            if rid not in c.claims.records:
                c.claims.records[rid] = self
                self._records.append((c, rid))
            if document is not None:
                self._claim_keys(c, c.claims, document, rid)

    def _claim_keys(
        self, c: Collection, claims: WriteIntents, document: Document, rid: int
    ) -> None:
        keys = [("_id_", c.key_of(document, rid))]
        for index in c.secondary:
            if index.ready and (index.unique or index.prepare_unique):
                keys += [(index.name, key) for key in index.keys_of(document)]
        for key in keys:
            if key not in claims.keys:
                claims.keys[key] = self
                self._keys.append((c, key))

    def release(self) -> None:
        """Give up all claims."""
        for c, rid in self._records:
            if c.claims is not None:
                c.claims.records.pop(rid, None)
        for c, key in self._keys:
            if c.claims is not None:
                c.claims.keys.pop(key, None)
        for c in dict.fromkeys(one[0] for one in self._records):
            if c.claims is not None and not c.claims.records and not c.claims.keys:
                c.claims = None
        self._records, self._keys = [], []


class PreparedTransactions:
    """The table of one store, as its log has made it; oldest first."""

    def __init__(self, catalog: Catalog, sessions: SessionTable) -> None:
        self._catalog = catalog
        self._sessions = sessions
        self.known: dict[tuple[SessionId, int], Prepared] = {}

    def __len__(self) -> int:
        return len(self.known)

    def __iter__(self) -> Iterator[Prepared]:
        return iter(list(self.known.values()))

    def get(self, lsid: SessionId, number: int) -> Prepared | None:
        """Return a session's prepared transaction, None when it has ended, or never was."""
        return self.known.get((lsid, number))

    def of_session(self, lsid: SessionId) -> Prepared | None:
        """Return the first prepared transaction of a session."""
        return next((one for one in self.known.values() if one.lsid == lsid), None)

    # -- entries of the log ----------------------------------------------------------------------

    def note(self, entry: TailEntry, body: dict[str, Any]) -> None:
        """Take in an entry that tells of one; it is undone, and takes effect, with the entry."""
        lsid, number = SessionId.from_json(body["lsid"]), int(body["txnNumber"])
        if body["kind"] == "prepare":
            self.prepare(entry, lsid, number, body["effects"])
            return
        at = None
        if body["kind"] == "commit":
            stamp = body["commitTime"]["$timestamp"]
            at = number_of(Timestamp(stamp["t"], stamp["i"]))
        self.decide(entry, lsid, number, at, body["effects"])

    def prepare(self, entry: TailEntry, lsid: SessionId, number: int, effects: Effects) -> Prepared:
        """Enter one, with the entry that prepares it."""
        prepared = Prepared(lsid, number, entry.at, effects, entry.index)
        self._enter(prepared)

        def undo() -> None:
            if self.known.get((lsid, number)) is prepared:
                self._leave(prepared)

        entry.on_undo = undo
        return prepared

    def decide(
        self, entry: TailEntry, lsid: SessionId, number: int, at: int | None, effects: Effects
    ) -> None:
        """Note what becomes of one: committed at a time, or aborted (None).

        One that concerns this store alone is prepared and committed by the same entry.
        """
        prepared = self.known.get((lsid, number))
        before = 0 if prepared is None else prepared.index
        if prepared is None:
            prepared = Prepared(lsid, number, entry.at, effects, entry.index)
            self._enter(prepared)
        prepared.decided, prepared.index = at, entry.index

        def undo() -> None:
            prepared.decided, prepared.index = 0, before
            if not before and self.known.get((lsid, number)) is prepared:
                self._leave(prepared)

        def take_effect() -> None:
            entry.applied = self._finish(prepared, entry.wall)

        entry.on_undo, entry.on_commit = undo, take_effect

    def _enter(self, prepared: Prepared) -> None:
        self.known[prepared.lsid, prepared.number] = prepared
        prepared.claim(self._catalog)

    def _leave(self, prepared: Prepared) -> None:
        del self.known[prepared.lsid, prepared.number]
        prepared.release()
        prepared.ended.open()

    def _finish(self, prepared: Prepared, wall_ms: int) -> list[Applied]:
        """Carry a decision out; return what it did to the records."""
        at = prepared.decided
        applied: list[Applied] = []
        if at is not None:
            for effect in prepared.effects:
                uuid = bytes.fromhex(effect["ui"])
                if effect["op"] == "c":
                    change = from_json(effect["o"])
                    self._catalog.apply(effect["ns"], uuid, change, wall_ms)
                else:
                    applied.append(apply_effect(self._catalog.by_uuid[uuid], effect, at))
            record = self._sessions.get(prepared.lsid)
            if record is None or record.txn_number <= prepared.number:
                self._sessions.note(prepared.lsid, prepared.number, COMMITTED, wall_ms)
        prepared.is_committed = at is not None
        self._leave(prepared)
        return applied

    # -- checkpoints -----------------------------------------------------------------------------

    def rows(self) -> list[dict[str, Any]]:
        """Return the table as the manifest holds it."""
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
        """Begin with what the manifest holds; what was decided before it takes effect now."""
        for row in rows:
            at = _number(row["time"])
            lsid = SessionId.from_json(row["lsid"])
            prepared = Prepared(lsid, row["txnNumber"], at, row["effects"], index)
            self._enter(prepared)
            if row["decided"]:
                prepared.decided = _number(row["commitTime"]) if "commitTime" in row else None
                forget_superseded(self._finish(prepared, wall_ms))

    # -- waiting ---------------------------------------------------------------------------------

    def undecided(self, name: str | None = None, at: int | None = None) -> Prepared | None:
        """Return one that has not taken effect.

        Args:
            name: It changes this collection, or something of this database; None: anything.
            at: It may be committed at this time or before; None: at any time.

        """
        for one in self.known.values():
            if (at is None or one.at <= at) and (name is None or one.concerns(name)):
                return one
        return None

    def oldest_undecided(self) -> int:
        """Return the time of the oldest `prepare` that the log has no decision of, 0 for none."""
        return min((one.at for one in self.known.values() if one.decided == 0), default=0)

    async def settled(self, name: str | None = None, at: int | None = None) -> None:
        """Return when there is none such any more."""
        while (one := self.undecided(name, at)) is not None:
            await one.ended


def _stamp(at: int) -> dict[str, Any]:
    time = time_of(at)
    return {"$timestamp": {"t": time.time, "i": time.inc}}


def _number(stamp: dict[str, Any]) -> int:
    parts = stamp["$timestamp"]
    return number_of(Timestamp(parts["t"], parts["i"]))
