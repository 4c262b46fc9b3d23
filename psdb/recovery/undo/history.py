"""Collects the writes to the documents of a mistake, from its beginning to the end of the logs.

The mistake names its records. A later write can be to another record with the same `_id`: a new
insert, or the copy that a migration, a resharding or a rebuilding has made. Such a copy is no write
itself, but the replay of later ones starts from it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import count
from typing import Final

from msgspec import msgpack

from psdb.recovery.journal_listing import MemberLog
from psdb.recovery.undo.changes import Changes, Step
from psdb.recovery.undo.collated_ids import CollatedIds
from psdb.recovery.undo.entries import Entry
from psdb.recovery.undo.lineage import Part, is_staging
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.replay import Replay
from psdb.recovery.undo.selection import REBUILDING
from psdb.terminal.progress import Progress
from psdb_store.log.segments import entry_index
from psdb_store.repair.salvage import Salvage

_decode_note: Final = msgpack.Decoder(tuple[str, bytes, Step]).decode
_NO_STEP: Final = b""


class History:
    """Adds the steps in the logs to `changes`.

    Args:
        identities: The documents of interest, by the present name of their collection.
        bases: The states of a backup, by the logs that continue them.

    Attributes:
        partly_selected: The selected transactions that have other writes too.
        has_moves: Some document of these collections has changed shards since the mistake.
    """

    def __init__(
        self,
        mistake: Mistake,
        identities: Mapping[str, set[bytes]],
        bases: Mapping[MemberLog, Salvage],
        changes: Changes,
        collated: CollatedIds,
    ) -> None:
        self._mistake, self._identities, self._changes = mistake, identities, changes
        self._bases, self._lineage, self._collated = bases, mistake.lineage, collated
        self._replay = Replay()
        self._numbers: defaultdict[Part, int] = defaultdict(count().__next__)
        self._wanted = defaultdict(dict, {part: {**ids} for part, ids in mistake.records.items()})
        self._prepared_marks: dict[str, str] = {}
        self._sequence = count()
        self.partly_selected: set[str] = set()
        self.has_moves = False
        for log, base in bases.items():
            for uuid in list(base.records):
                if rids := self._wanted.get(part := self._lineage.part(log, uuid, base.index + 1)):
                    self._replay.add_backup(self._numbers[part], base, [uuid], rids)

    def close(self) -> None:
        self._replay.close()

    def read(self, log: MemberLog, lines: Iterable[bytes]) -> None:
        """Take the next entries of a log."""
        start = self._bases[log].index if log in self._bases else 0
        for line in lines:
            if entry_index(line) <= start:
                continue
            entry = Entry(log, line)
            if entry.kind == "prepare":  # the decision may come from another primary
                if entry.mark:
                    self._prepared_marks[entry.digest] = entry.mark
                continue
            if entry.kind == "commit":
                entry.mark = entry.mark or self._prepared_marks.get(entry.digest, "")
            self._add(entry)

    def _add(self, entry: Entry) -> None:
        mistake, ui, collection = self._mistake, "", ""
        is_own = entry.is_transaction and entry.digest in mistake.transactions
        is_recent = entry.span.last >= mistake.start
        for position, effect in enumerate(entry.effects):
            if effect.op == "c":
                continue
            if is_own and not (effect.ns.startswith("config.") or mistake.selects(entry, position)):
                self.partly_selected.add(entry.digest)
            if effect.ui != ui:
                uuid = bytes.fromhex(ui := effect.ui)
                collection = self._lineage.collection(uuid, effect.ns, entry.span.first)
                part = self._lineage.part(entry.log, uuid, entry.index)
                is_affected = collection in self._identities and uuid not in mistake.drops
                wanted, is_collated = self._wanted[part], uuid in self._collated
            if not is_affected:
                continue
            is_move = entry.is_move(effect)
            self.has_moves |= is_recent and is_move
            if is_recent and is_collated and not mistake.selects(entry, position):
                self._collated.add(collection, entry, position)
            if effect.rid not in wanted:
                # A migration can copy a document before the mistake, and commit after it.
                if not (is_recent or is_move):
                    continue
                if (identity := effect.identity) not in self._identities[collection]:
                    continue
                wanted[effect.rid] = identity
            step = self._step(entry, position) if is_recent else None
            note = msgpack.encode((collection, wanted[effect.rid], step)) if step else _NO_STEP
            self._replay.add(self._numbers[part], effect, note)

    def _step(self, entry: Entry, position: int) -> Step | None:
        effect, mistake, mark = entry.effects[position], self._mistake, entry.mark
        if mark == REBUILDING or is_staging(effect.ns):
            # For the undo of the drop, that is the reversal. For any other it is a copy.
            if not mistake.drops or entry.is_move(effect):
                return None
            mark = mistake.selection.mark
        elif not entry.is_write(effect):
            return None
        return Step(
            write := entry.write(position),
            (entry.written_at(position) << 64 | next(self._sequence)).to_bytes(16),
            entry.log.name,
            mistake.includes(write),
            entry.is_transaction,
            mark,
            bytes(effect.k),
        )

    def replay(self, progress: Progress) -> None:
        """Compute the steps of the entries that were read since the last call."""
        for _, transitions in progress.over(self._replay.records()):
            held: tuple[str, bytes, Step] | None = None
            for note, before, after in transitions:
                if note:
                    if held is not None:
                        self._store(*held, is_last=False)
                    held = _decode_note(note)
                    held[2].before, held[2].after = before, after
            if held is not None:
                self._store(*held, is_last=True)

    def _store(self, collection: str, identity: bytes, step: Step, *, is_last: bool) -> None:
        if not step.is_selected:
            step.condense(is_last=is_last)
        self._changes.add(collection, identity, step)
