"""Write plans: large writes whose log effects and index entries are computed before their unit.

Planning has pause points, so other requests run meanwhile. `WriteUnit.apply` therefore accepts a
plan only if it is still current. Otherwise the caller plans again, or writes in the ordinary way.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import document_line
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.indexes.index import indexed_fields
from psdb_store.log import effects
from psdb_store.records.change_set import ChangeSet, NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.log.log_writer import LogWriter

PLAN_ATTEMPTS_MAX: Final = 4
"""After this many plans have become stale, a write takes the ordinary path so that it completes."""


class WritePlan:
    """The writes of one unit. Its methods take the arguments of those of `WriteUnit`.

    They raise like `ChangeSet.add`. After the last one, call `changes.finish`, or `finish` if
    the plan writes a single document.

    Attributes:
        effects: The encoded log effects.
    """

    def __init__(self, writer: LogWriter) -> None:
        self.changes = ChangeSet()
        self.effects: list[bytes] = []
        self._writer = writer
        self._settings: dict[Collection, tuple[object, Document, bytes]] = {}
        self._shard_keys: dict[Collection, KeyPattern | None] = {}
        self._capped: dict[Collection, tuple[int, int, int]] = {}
        self._evicted: list[tuple[Collection, Record]] = []

    def key_fields(self, c: Collection) -> list[str] | None:
        """Return the collection's `key_fields`. The plan depends on its indexes from now on."""
        self.changes.of(c)
        return key_fields(self._writer, c, self._shard_key(c))

    @pausable
    def insert(
        self,
        c: Collection,
        raw: bytes,
        doc: Document,
        *,
        upsert: bool = False,
        line: bytes | None = None,
    ) -> int:
        """Plan an insert, and return the record id that is now reserved for it."""
        pattern, rid = self._shard_key(c), c.next_rid
        c.next_rid += 1
        if c.is_capped:
            assert c not in self._capped, "a plan inserts one document into a capped collection"
            self._capped[c] = _extent(c)
        line = line or document_line(raw, doc)
        self.changes.add(c, rid, None, effects.whole_version(raw, doc, line))
        self.effects.append(effects.inserted(c, rid, line, pattern, doc, upsert=upsert))
        if c.is_capped:
            self._evict(c, c.data_size_bytes + len(raw), c.count + 1)
        return rid

    @pausable
    def _evict(self, c: Collection, size_bytes: int, count: int) -> None:
        """Plan the deletion of the oldest documents, given the totals after an insert."""
        for record in chain.from_iterable(c.batches(YIELD_DOCUMENTS)):
            if not c.exceeds_cap(size_bytes, count):
                return
            size_bytes, count = size_bytes - len(record.raw), count - 1
            self._evicted.append((c, record))
            self.delete(c, record.rid, Version.of(record, record.peek()), "capped")

    @pausable
    def replace(self, c: Collection, rid: int, new: Version, old: Version) -> None:
        key = effects.key_line(self._shard_key(c), old.document)
        self.changes.add(c, rid, old.document, new)
        self._log(c, effects.updated(c, rid, key, new), old)

    @pausable
    def delete(self, c: Collection, rid: int, old: Version, by: str = "") -> None:
        key = effects.key_line(self._shard_key(c), old.document)
        self.changes.add(c, rid, old.document, None)
        self._log(c, effects.deleted(c, rid, key, by), old)

    @pausable
    def _log(self, c: Collection, effect: bytes, old: Version) -> None:
        if c.keeps_pre_images:
            effect = effects.with_pre_image(effect, old.raw, old.document)
        self.effects.append(effect)

    @pausable
    def finish(self, document: Document) -> None:
        """Finish the plan of one document. Raises DuplicateKey (11000) if one of its keys is taken.

        The unit then only needs to check the keys that other writes add in the meantime.
        """
        self.changes.finish()
        for part in self.changes:
            part.check_unique(document)

    @property
    def collections(self) -> list[Collection]:
        return list(self._settings)

    @property
    def is_current(self) -> bool:
        """Whether the collections' names, options, shard keys and indexes are unchanged.

        A capped collection must also be unchanged in the order of its inserts and its evictions.
        """
        return (
            self.changes.is_current
            and all(self._settings_of(c) == known for c, known in self._settings.items())
            and all(_extent(c) == known for c, known in self._capped.items())
            and all(c.get(record.rid) is record for c, record in self._evicted)
        )

    def _shard_key(self, c: Collection) -> KeyPattern | None:
        if c not in self._settings:
            if self._writer.entry_format == 1 or c.virtual:
                raise NotPlannableError
            self._settings[c] = self._settings_of(c)
            self._shard_keys[c] = self._writer.shard_key(c)
        return self._shard_keys[c]

    def _settings_of(self, c: Collection) -> tuple[object, Document, bytes]:
        pattern = self._writer.shard_key(c)  # possibly a new object each time
        return None if pattern is None else list(pattern.spec.items()), c.options, c.log_insert


def key_fields(
    writer: LogWriter,
    c: Collection,
    shard_key: KeyPattern | None,
    changed: frozenset[str] | None = None,
) -> list[str] | None:
    """Return the top-level fields that a write needs besides its JSON, or None if it needs all.

    They are those of the document key, and of the indexes that depend on the `changed` fields.
    """
    indexed = indexed_fields([index for index in c.secondary if index.depends_on(changed)])
    if indexed is None or logs_old_documents(writer, c):
        return None
    sharded = [path.partition(".")[0] for path in (shard_key.names if shard_key else ())]
    return ["_id", *sharded, *indexed]


def logs_old_documents(writer: LogWriter, c: Collection) -> bool:
    """Return whether the log effect of an update or a delete may need the whole old document."""
    return c.keeps_pre_images or writer.entry_format == 1


def _extent(c: Collection) -> tuple[int, int, int]:
    return c.next_rid, c.count, c.data_size_bytes
