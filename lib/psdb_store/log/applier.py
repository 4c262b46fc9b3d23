"""The log applier: the only code that replays log entries into the in-memory state.

It is used by recovery at startup, by followers, and by a newly elected leader, which also applies
the uncommitted end of its log. Invariants:

- Entries are applied once each, in log order. Undo information is kept until an entry is committed,
  exactly as for a leader's own writes (see `mvcc`).
- An entry's kind is checked first, so an entry of an unknown kind is rejected before any of its
  effects are applied.
- Catalog changes and the outcomes of prepared transactions take effect when their entry is
  committed, never earlier.
- The queue continues the applied entries without a gap, but the journal may have further ones.
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import itemgetter
from typing import Any, Final

import msgspec
from bson.timestamp import Timestamp

from psdb_base.encoding.extjson import from_json
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import (
    LARGE_BYTES,
    LONG_SCAN_BYTES,
    LargeDocuments,
    hosted_for_all,
    off_loop,
    pausable,
)
from psdb_base.scheduling.scheduler import awaited
from psdb_store.errors import unknown_kind
from psdb_store.indexes.builds import refill, refill_in_slices
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.indexes.kinds import make_index
from psdb_store.log.entry import parse_in_slices
from psdb_store.log.history import entry_times, position_at
from psdb_store.log.lines import line_hash
from psdb_store.log.record_effects import changes_of
from psdb_store.log.retry_images import RetryImages
from psdb_store.log.segments import Position, entry_commit, entry_previous, is_catalog
from psdb_store.log.spans import span_of
from psdb_store.records.catalog import Catalog, attach_index
from psdb_store.records.change_set import ChangeSet
from psdb_store.records.mvcc import TailEntry
from psdb_store.records.sessions import SessionTable, read_runs
from psdb_store.transactions.prepared import KINDS, PreparedTransactions
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

APPLICABLE: Final = frozenset({"catalogue", "config", "noop", "write"})
"""The kinds of entries that do not belong to prepared transactions.

The effects of a `prepare` wait for its `commit` or `abort`.
"""
LARGE_ENTRY_BYTES: Final = 1024 * 1024
"""A follower computes a larger entry in slices, and yields after this much of smaller ones."""
_READ_RECORD: Final = re.compile(
    rb'{"(?:op":"[ud]","ns":"(?:[^"\\]|\\.)*+"|versions":\[[a-z",]+\])'
    rb',"ui":"([0-9a-f]{32})","rid":(\d+)'
)
"""A record that an entry updates, deletes, or names as its retry image."""
_parse: Final = msgspec.json.Decoder(dict[str, Any]).decode


class Applier:
    """Queues log entries and applies them in order.

    Attributes:
        applied: Position of the last applied entry.
        last_time: Cluster time of the last entry that this applier applied.
        effects: Number of applied effects, by `op`.
        queued_bytes: Size of the queued entries.
        skips_effects: Entries only advance the position, as on a witness.
    """

    def __init__(
        self,
        catalog: Catalog,
        sessions: SessionTable,
        prepared: PreparedTransactions,
        applied: Position,
    ) -> None:
        self._catalog = catalog
        self._sessions = sessions
        self._prepared = prepared
        self.applied = applied
        self.last_time = Timestamp(0, 0)
        self._lines: deque[bytes] = deque()
        self._built: tuple[int, dict[bytes, Index]] = (0, {})
        self._computed: tuple[bytes, str, dict[str, Any], ChangeSet | None] | None = None
        self.effects: Counter[str] = Counter()
        self.queued_bytes = 0
        self.skips_effects = False

    def __len__(self) -> int:
        return len(self._lines)

    @property
    def next_line(self) -> bytes:
        """The line of the first queued entry."""
        return self._lines[0]

    @property
    def end(self) -> int:
        """Index of the last queued entry, or of the last applied one if the queue is empty."""
        return self.applied.index + len(self._lines)

    def add(self, line: bytes) -> None:
        """Queue the line of the next entry."""
        self._lines.append(line)
        self.queued_bytes += len(line)

    def rollback(self, undone: list[TailEntry]) -> None:
        """Requeue entries, oldest first, that were undone in memory but remain in the log."""
        if undone:
            self._lines.extendleft(reversed([entry.line for entry in undone]))
            self.queued_bytes += sum(len(entry.line) for entry in undone)
            self.applied = undone[0].before

    def next_to_precompute(self, index: int) -> int | None:
        """Return the position of the next queued entry up to `index` that needs `precompute`."""
        for position, line in enumerate(self._lines, self.applied.index + 1):
            if position > index or self.skips_effects:
                return None
            if _index_changes(_parse(line)) if is_catalog(line) else self._is_large(line):
                return position
        return None

    def _is_large(self, line: bytes) -> bool:
        """Return whether an entry is long, or reads documents of a large total size."""
        return len(line) >= LARGE_ENTRY_BYTES or self._read_bytes(line) >= LARGE_BYTES

    def _read_bytes(self, line: bytes) -> int:
        """Return the size of the documents that an entry reads, if it may matter."""
        if not LargeDocuments.seen or len(line) >= LARGE_ENTRY_BYTES:
            return 0
        size = 0
        for uuid, rid in _READ_RECORD.findall(line):
            c = self._catalog.by_uuid.get(bytes.fromhex(uuid.decode()))
            record = None if c is None else c.get(int(rid))
            if record is not None and len(record.raw) >= LONG_SCAN_BYTES:
                size += len(record.raw)
        return size

    def within_bytes(self, index: int) -> int:
        """Return the last queued position up to `index` that belongs in one batch of entries."""
        size = 0
        for position, line in enumerate(self._lines, self.applied.index + 1):
            size += len(line) + self._read_bytes(line)
            if position >= index or size >= LARGE_ENTRY_BYTES:
                return position
        return min(index, self.end)

    def written_until(self, index: int, wall_ms: int) -> int:
        """Return the last queued position up to `index` before any entry newer than a wall time."""
        for position, line in enumerate(self._lines, self.applied.index + 1):
            if position > index or entry_times(line)[1] > wall_ms:
                return position - 1
        return self.end

    async def precompute(self, slice_documents: int) -> None:
        """Do most of the next entry's work in slices: build its indexes or compute its changes.

        No entry may be applied until this returns.
        """
        with awaited():  # by all later entries
            if self._lines and is_catalog(self._lines[0]):
                await self._build_indexes(slice_documents)
            elif self._lines:
                await hosted_for_all(self._compute(self._lines[0]))

    @pausable
    async def _compute(self, line: bytes) -> None:
        def check() -> None:
            if not self._lines or self._lines[0] is not line:  # a new leader has applied it
                raise MongoError(Code.INTERRUPTED, "the entry has been applied")

        body, changes = parse_in_slices(line), None
        hashing = partial(line_hash, line)
        digest = (off_loop("hash", hashing) or hashing)()
        if body["kind"] in ("write", "prepare", "commit") and not self._prepared.has_computed(body):
            with suppress(MongoError):  # applying the entry reports the error
                changes = changes_of(self._catalog, body["effects"], check)
        self._computed = line, digest, body, changes

    async def _build_indexes(self, slice_documents: int) -> None:
        body = _parse(self._lines[0])
        built: dict[bytes, Index] = {}
        for effect in _index_changes(body):
            uuid, change = bytes.fromhex(effect["ui"]), from_json(effect["o"])
            if not self._catalog.adds_index(uuid, change):
                continue
            c = self._catalog.by_uuid[uuid]
            index = make_index(c, change["spec"], body["wall"])
            if isinstance(index, IdIndex):
                continue
            await refill_in_slices(c, index, slice_documents)
            built[bytes(c.uuid) + index.name.encode()] = index
        self._built = body["index"], built

    def drop_above(self, index: int) -> Position:
        """Discard the queued entries after `index`; return the position of the last one left."""
        while self._lines and self.end > index:
            self.queued_bytes -= len(self._lines.pop())
        return position_at(self._lines[-1]) if self._lines else self.applied

    def apply_to(self, index: int, commit_to: Callable[[int], None]) -> Iterator[TailEntry]:
        """Apply the entries up to `index`, yielding the undo information of each.

        Args:
            commit_to: Called before each entry with the commit index recorded in it. It must apply
                the catalog changes up to that index, because the entry may depend on them.
        """
        while self._lines and self.applied.index < index:
            line = self._lines.popleft()
            self.queued_bytes -= len(line)
            if self.skips_effects:
                yield self._skip(line, commit_to)
                continue
            computed, self._computed = self._computed, None
            if computed is not None and computed[0] is line:
                _, digest, body, changes = computed
            else:
                digest, body, changes = "", _parse(line), None
            commit_to(min(body["commit"], self.applied.index))
            entry = self._apply(line, body, changes)
            # The journal verified the hash chain, so this line's hash can be read from the next
            # line.
            link = entry_previous(self._lines[0]) if self._lines else digest or line_hash(line)
            self.applied = Position(body["index"], body["term"], link)
            yield entry

    def _skip(self, line: bytes, commit_to: Callable[[int], None]) -> TailEntry:
        commit_to(min(entry_commit(line), self.applied.index))
        at, wall_ms = entry_times(line)
        before, self.applied, self.last_time = self.applied, position_at(line), int_to_timestamp(at)
        return TailEntry(self.applied.index, before, line, wall_ms, at)

    def _apply(self, line: bytes, body: dict[str, Any], computed: ChangeSet | None) -> TailEntry:
        kind = body["kind"]
        if kind not in APPLICABLE and kind not in KINDS:
            raise unknown_kind(body["index"], kind)
        stamp = body["time"]["$timestamp"]
        time = self.last_time = Timestamp(stamp["t"], stamp["i"])
        at = timestamp_to_int(time)
        entry = TailEntry(body["index"], self.applied, line, body["wall"], at)
        if kind in KINDS:
            self._prepared.note(entry, body, computed)
            return entry
        effects = body["effects"]
        self.effects.update(map(itemgetter("op"), effects))
        changes = [effect for effect in effects if effect["op"] == "c"]
        if len(changes) < len(effects):
            if computed is None or not computed.is_current:
                computed = changes_of(self._catalog, [e for e in effects if e["op"] != "c"])
            entry.applied = computed.publish(span_of(line).first if "count" in body else at)
        if changes:
            entry.on_commit = lambda: self._apply_catalog_changes(changes, body["wall"])
            entry.changes_catalog = True
        if "lsid" in body:
            lsid = SessionId.from_json(body["lsid"])
            runs = read_runs(body["statements"])
            if has_images := "images" in body:
                images = RetryImages.from_json(body["images"], self._catalog)
                runs = images.added_to(runs, entry.applied)
            before = self._sessions.note(lsid, body["txnNumber"], runs, body["wall"], has_images)
            entry.session = (lsid, before)
        return entry

    def _apply_catalog_changes(self, changes: list[dict[str, Any]], wall_ms: int) -> None:
        """Apply catalog changes. A new index is built synchronously unless it was prebuilt."""
        for effect in changes:
            uuid = bytes.fromhex(effect["ui"])
            change = from_json(effect["o"])
            adds_index = self._catalog.adds_index(uuid, change)
            self._catalog.apply(effect["ns"], uuid, change, wall_ms)
            if adds_index:
                c = self._catalog.by_uuid[uuid]
                index = c.indexes[change["spec"]["name"]]
                at, built = self._built
                ready = built.get(uuid + index.name.encode())
                if ready is not None and at == self.applied.index:
                    attach_index(c, ready)
                elif not isinstance(index, IdIndex):
                    deque(refill(c, [index], YIELD_DOCUMENTS), maxlen=0)
        self._built = 0, {}


def _index_changes(body: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the effects of an entry that may need an index to be built."""
    changes = [effect for effect in body["effects"] if effect["op"] == "c"]
    return [one for one in changes if "spec" in one["o"] and "dropIndexes" not in one["o"]]
