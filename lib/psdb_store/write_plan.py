"""Write plans: large writes whose log effects and index entries are computed before their unit.

Planning has pause points, so other requests run meanwhile. `WriteUnit.apply` therefore accepts a
plan only if it is still current. Otherwise the caller writes in the ordinary way, which also
reports any error.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.bson_codec import is_plain
from psdb_base.diff import WrittenPathsGetter
from psdb_base.extjson import document_line
from psdb_base.pausing import pausable
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_store.log import effects
from psdb_store.records.change_set import ChangeSet, NotPlannableError, Version
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.log.log_writer import LogWriter

EXACT_PREFIX: Final = b'{"$psdbExact"'


class WritePlan:
    """The writes of one unit. Its methods take the arguments of those of `WriteUnit`.

    They raise like `ChangeSet.add`. After the last one, call `changes.finish`.

    Attributes:
        effects: The encoded log effects.
    """

    def __init__(self, writer: LogWriter) -> None:
        self.changes = ChangeSet()
        self.effects: list[bytes] = []
        self._writer = writer
        self._settings: dict[Collection, tuple[KeyPattern | None, Document, bytes]] = {}

    @pausable
    def insert(self, c: Collection, raw: bytes, doc: Document, *, upsert: bool = False) -> int:
        """Plan an insert, and return the record id that is now reserved for it."""
        pattern, rid = self._shard_key(c), c.next_rid
        c.next_rid += 1
        line = document_line(raw, doc)
        self.changes.add(c, rid, None, Version(raw, doc, not line.startswith(EXACT_PREFIX), line))
        self.effects.append(effects.inserted(c, rid, line, pattern, doc, upsert=upsert))
        return rid

    @pausable
    def update(
        self,
        c: Collection,
        rid: int,
        new: tuple[bytes, Document],
        old: Version,
        kind: str,
        along: WrittenPathsGetter | None,
    ) -> None:
        raw, doc = new
        key = effects.key_line(self._shard_key(c), old.document)
        line, effect = effects.updated(c, rid, key, raw, doc, old.document, kind, along)
        plain = not line.startswith(EXACT_PREFIX) and (old.is_plain or is_plain(raw, doc))
        self.changes.add(c, rid, old.document, Version(raw, doc, plain))
        self._log(c, effect, old)

    @pausable
    def delete(self, c: Collection, rid: int, old: Version) -> None:
        key = effects.key_line(self._shard_key(c), old.document)
        self.changes.add(c, rid, old.document, None)
        self._log(c, effects.deleted(c, rid, key), old)

    @pausable
    def _log(self, c: Collection, effect: bytes, old: Version) -> None:
        if c.keeps_pre_images:
            effect = effects.with_pre_image(effect, old.raw, old.document)
        self.effects.append(effect)

    @property
    def collections(self) -> list[Collection]:
        return list(self._settings)

    @property
    def is_current(self) -> bool:
        """Whether the collections' names, options, shard keys and indexes are unchanged."""
        return self.changes.is_current and all(
            self._settings_of(c) == known for c, known in self._settings.items()
        )

    def _shard_key(self, c: Collection) -> KeyPattern | None:
        if c not in self._settings:
            if self._writer.entry_format == 1 or c.virtual:
                raise NotPlannableError
            self._settings[c] = self._settings_of(c)
        return self._settings[c][0]

    def _settings_of(self, c: Collection) -> tuple[KeyPattern | None, Document, bytes]:
        return self._writer.shard_key(c), c.options, c.log_insert
