"""What a drop has destroyed: the definitions of collections, and their documents."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Final

from msgspec import Struct, msgpack

from psdb.recovery.journal_listing import MemberLog
from psdb.recovery.undo.changes import Changes, Step, id_of
from psdb.recovery.undo.entries import Entry
from psdb.recovery.undo.lineage import CatalogEffect, staging_namespace
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.replay import Replay
from psdb.recovery.undo.selection import Write
from psdb.terminal.errors import CommandError
from psdb.terminal.progress import Progress
from psdb_base.collection_definitions import STORED_FUNCTIONS
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_shardsvr.sharding import documents as cached
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_store.files.manifest import read_manifest
from psdb_store.log.segments import START, entry_index
from psdb_store.repair.salvage import Salvage

_OWNERSHIP: Final = f"config.{cached.COLLECTIONS}"
_decode_note: Final = msgpack.Decoder(tuple[int, bool]).decode


class Dropped(Struct):
    """A dropped collection or view.

    Attributes:
        at: The cluster time of its drop on the last shard.
        collection: Its present name, which is a staging name unless an undo has returned it.
        options: The stored options; None if they are older than the journal.
        indexes: The specifications by name, as far as they are known.
        sharding: The arguments of `shardCollection`, if it was sharded.
        identities: The sort keys of the `_id` of its documents.
        unknown: The number of its documents without a history.
    """

    ns: str
    uuid: bytes
    at: int
    collection: str
    options: Document | None = None
    indexes: dict[str, Document] = {}
    sharding: Document | None = None
    identities: set[bytes] = set()
    unknown: int = 0

    @property
    def is_lost(self) -> bool:
        """Whether neither its definition nor any of its documents has a history."""
        return self.options is None and not self.identities


class _Version(Struct):
    """A version of a record, the index of its entry, and whether a migration wrote it."""

    raw: bytes | None
    index: int = 0
    is_copy: bool = False


class Drops:
    """Replays the collections that a mistake has dropped, and adds their documents to `changes`.

    Args:
        bases: The states of a backup, by the logs that continue them.
    """

    def __init__(
        self,
        mistake: Mistake,
        bases: Mapping[MemberLog, Salvage],
        changes: Changes,
        progress: Progress,
    ) -> None:
        self._mistake, self._lineage, self._bases = mistake, mistake.lineage, bases
        self._changes, self._progress = changes, progress
        self.dropped = {uuid: self._definition(drops) for uuid, drops in mistake.drops.items()}
        by_log: dict[MemberLog, list[CatalogEffect]] = {}
        for one in (one for some in mistake.drops.values() for one in some):
            by_log.setdefault(one.log, []).append(one)
        owners = {log: self._ownership(log, drops[-1].index) for log, drops in by_log.items()}
        self._tracked = {uuid for owned in owners.values() for uuid in owned}
        for log, drops in by_log.items():
            self._add_documents(log, drops, owners[log])

    def _definition(self, drops: list[CatalogEffect]) -> Dropped:
        """Return the definition on the shard with the most documents, which has owned chunks."""
        drop = max(drops, key=lambda one: one.change.get("count", 0))
        ns, uuids = drop.effect.ns, self._lineage.uuids(drop.effect.uuid)
        at, staging = max(one.at for one in drops), staging_namespace(ns, uuids[0])
        created = self._lineage.last_creation(staging)
        present = self._lineage.present_name(staging, created.at if created else at)
        found = Dropped(
            ns, uuids[0], at, ns if drop.change["drop"] == STORED_FUNCTIONS else present
        )
        base = self._bases.get(drop.log)
        for c in filter(None, map(base.catalog.by_uuid.get, uuids)) if base else ():
            found.options = c.stored_options
            found.indexes = {name: index.spec for name, index in c.indexes.items()}
        for one in self._lineage.effects:
            is_new = one.log is drop.log and (base.index if base else 0) < one.index < drop.index
            if not is_new or one.effect.uuid not in uuids:
                continue
            if one.verb == "create":
                found.options, found.indexes = one.change["options"], {}
            elif one.verb == "dropIndexes":
                found.indexes.pop(one.change["index"], None)
            elif "spec" in one.change:
                found.indexes[one.change["spec"]["name"]] = one.change["spec"]
            elif one.verb == "collMod" and found.options is not None:
                found.options = one.change["options"]
        return found

    def _add_documents(
        self, log: MemberLog, drops: list[CatalogEffect], owned: Mapping[bytes, Ownership]
    ) -> None:
        missing = {one.effect.uuid: one.change.get("count", 0) for one in drops}
        ends = {one.effect.uuid: one.index for one in drops}
        for number, (uuid, versions) in enumerate(self._replay(log, ends)):
            (last,) = deque(versions, maxlen=1)
            if last.raw is None:
                continue
            missing[uuid] -= 1
            if uuid in owned:
                is_orphan = not owned[uuid].owns(decode(last.raw))
            else:  # such as the recipient of a migration that failed
                is_orphan = uuid in self._tracked and log.start == START and last.is_copy
            if not is_orphan:
                self._add_document(self.dropped[uuid], log, number, last.raw)
        for drop in drops:
            dropped, count = self.dropped[drop.effect.uuid], missing[drop.effect.uuid]
            if count < 0 and "count" in drop.change:
                raise CommandError(
                    f"the journal of {log.source.path} has more documents of {dropped.ns} than "
                    "were dropped, so those to return cannot be identified; use psdb restore"
                )
            dropped.unknown += max(0, count)
            if dropped.uuid in owned and not (row := owned[dropped.uuid].row).get("unsplittable"):
                dropped.sharding = {"key": row["key"], "unique": bool(row.get("unique"))}

    def _add_document(self, dropped: Dropped, log: MemberLog, number: int, raw: bytes) -> None:
        dropped.identities.add(identity := order.key(id_of(raw)))
        write = Write(self._mistake.selection.mark, dropped.at, 0, dropped.ns, "delete")
        step = Step(write, number.to_bytes(16), log.name, before=raw)
        self._changes.add(dropped.collection, identity, step)

    def _ownership(self, log: MemberLog, end: int) -> dict[bytes, Ownership]:
        """Return the last ranges that a shard owned, by the UUID of their collection.

        Its other documents are orphans, which may be outdated or deleted on their owner.
        """
        listed = read_manifest(log.source.disk, log.source.path)["collections"]
        uuids = {bytes.fromhex(row["uuid"]) for row in listed if row["ns"] == _OWNERSHIP}
        uuids |= {one.effect.uuid for one in self._lineage.effects if one.effect.ns == _OWNERSHIP}
        latest: dict[bytes, tuple[int, Document]] = {}
        for _, versions in self._replay(log, dict.fromkeys(uuids, end)) if uuids else ():
            for index, row in ((one.index, decode(one.raw)) for one in versions if one.raw):
                if index >= latest.get(uuid := bytes(row["uuid"]), (0, row))[0]:
                    latest[uuid] = index, row
        return {uuid: Ownership(row) for uuid, (_, row) in latest.items()}

    def _replay(
        self, log: MemberLog, ends: Mapping[bytes, int]
    ) -> Iterator[tuple[bytes, Iterator[_Version]]]:
        """Yield the versions of each record that some collections had, each up to an index."""
        lineage, base, uuids = self._lineage, self._bases.get(log), list(ends)
        parts = {lineage.part(log, uuid, ends[uuid]): number for number, uuid in enumerate(uuids)}
        stored = {one.hex(): one for uuid in uuids for one in lineage.uuids(uuid)}
        start, end = base.index if base else 0, max(ends.values())
        with closing(Replay()) as replay:
            for uuid in stored.values() if base else ():
                if base and (part := parts.get(lineage.part(log, uuid, start + 1))) is not None:
                    replay.add_backup(part, base, [uuid], None)
            for line in log.lines():
                if (index := entry_index(line)) > end:
                    break
                if index <= start or (entry := Entry(log, line)).kind == "prepare":
                    continue
                for effect in entry.effects:
                    if effect.op != "c" and effect.ui in stored:
                        part = parts.get(lineage.part(log, stored[effect.ui], index))
                        if part is not None:
                            replay.add(part, effect, msgpack.encode((index, entry.is_move(effect))))
            for part, transitions in self._progress.over(replay.records()):
                yield (
                    uuids[part],
                    (
                        _Version(after, *_decode_note(note)) if note else _Version(after)
                        for note, _, after in transitions
                    ),
                )
