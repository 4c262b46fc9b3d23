"""What a mistake has destroyed: the earlier versions of documents, and dropped collections."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple

import orjson
from bson.objectid import ObjectId
from msgspec import Struct

from psdb.cli.progress import Progress
from psdb.recovery.journal_listing import AUTOMATIC, MemberLog
from psdb.recovery.undo import history
from psdb.recovery.undo.history import Step
from psdb.recovery.undo.mistake import CatalogEffect, Mistake
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.encoding.extjson import from_json
from psdb_shardsvr.sharding import documents as cached
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_store.files.manifest import read_manifest
from psdb_store.log.segments import START
from psdb_store.repair.salvage import Salvage

_OBJECT_ID_FIELD: Final = b"\x07_id\0"
_OWNERSHIP: Final = f"config.{cached.COLLECTIONS}"


def id_of(raw: bytes) -> object:
    """Return the `_id` of a BSON document, if possible without decoding its other fields."""
    if raw.startswith(_OBJECT_ID_FIELD, 4):
        return ObjectId(raw[9:21])
    return decode(raw).get("_id")  # a measurement need not have one


class Change(NamedTuple):
    """What a command did to one document.

    Attributes:
        collection: The UUID that the collection had.
        identity: The sort key of `_id`.
        key: The logged document key as JSON.
        versions: The document as BSON, before and after each effect. None if it did not exist.
        orders: The `Step.order` of each effect.
    """

    collection: bytes
    identity: bytes
    key: bytes
    versions: list[bytes | None]
    orders: list[bytes]

    @property
    def before(self) -> bytes | None:
        return self.versions[0]

    @property
    def after(self) -> bytes | None:
        return self.versions[-1]

    @property
    def id(self) -> object:
        return id_of(next(filter(None, self.versions)))

    @property
    def key_paths(self) -> list[str]:
        """The fields of the shard key, if any, and `_id`."""
        return list(from_json(orjson.loads(self.key))) if self.key else ["_id"]


class Dropped(Struct):
    """A dropped collection or view.

    Attributes:
        at: The cluster time of its drop on the first shard.
        options: The stored options; None if they are older than the journal.
        indexes: The specifications by name, as far as they are known.
        sharding: The arguments of `shardCollection`, if it was sharded.
    """

    ns: str
    uuid: bytes
    at: int
    options: Document | None
    indexes: dict[str, Document]
    sharding: Document | None = None


class Losses:
    """Replays the history of all that a mistake has changed.

    Args:
        bases: The states of a backup, by the logs that continue them.

    Attributes:
        unknown: The number of documents without a history, by the UUID of their collection.
        has_intermediate_versions: The command changed some document more than once.
    """

    def __init__(
        self, mistake: Mistake, bases: Mapping[MemberLog, Salvage], progress: Progress
    ) -> None:
        self._mistake, self._bases, self._progress = mistake, bases, progress
        self.unknown: Counter[bytes] = Counter()
        self.dropped = [self._definition(drops) for drops in mistake.drops.values()]
        self._only_deletes = True
        self._table = history.temporary_database()
        self._table.execute("CREATE TABLE steps (uuid, id, key, ord, old, new)")
        if mistake.written:
            self._add_writes()
        if mistake.drops:
            self._add_drops()
        self.has_intermediate_versions = self._sort()

    def close(self) -> None:
        self._table.close()

    def _sort(self) -> bool:
        """List the documents in the order in which to reverse them. Return whether any repeats.

        That is the newest first, since an older version may need a unique key that a newer one
        holds. Deleted documents cannot conflict with each other, and keep their natural order.
        """
        self._table.execute("CREATE INDEX by_document ON steps (uuid, id, ord)")
        self._table.execute(
            "CREATE TABLE documents AS SELECT uuid, id, count(*) AS steps FROM steps "  # noqa: S608
            f"GROUP BY uuid, id ORDER BY max(ord) {'ASC' if self._only_deletes else 'DESC'}"
        )
        return bool(self._table.execute("SELECT 1 FROM documents WHERE steps > 1").fetchone())

    def is_lost(self, dropped: Dropped) -> bool:
        """Return whether neither its definition nor any of its documents has a history."""
        return dropped.options is None and not any(self.changes([dropped.uuid]))

    def changes(self, collections: Iterable[bytes]) -> Iterator[Change]:
        """Yield the changes of some collections in the order in which to reverse them."""
        uuids = ", ".join(f"x'{uuid.hex()}'" for uuid in collections)
        rows = self._table.execute(
            "SELECT uuid, id, key, ord, old, new FROM documents CROSS JOIN steps "  # noqa: S608
            f"USING (uuid, id) WHERE documents.uuid IN ({uuids}) ORDER BY documents.rowid, ord"
        )
        for (uuid, identity), steps in groupby(rows, itemgetter(0, 1)):
            # Each shard can have a document with this `_id`, and one document can change shards.
            found: list[Change] = []
            for _, _, key, position, before, after in steps:
                change = next((one for one in found if one.after == before), None)
                if change is None:
                    found.append(change := Change(uuid, identity, key, [before], []))
                change.versions.append(after)
                change.orders.append(position)
            yield from found

    def _store(self, uuid: bytes, step: Step) -> None:
        identity = order.key(id_of(step.before or step.after or b""))
        row = uuid, identity, step.key, step.order, step.before, step.after
        self._table.execute("INSERT INTO steps VALUES (?, ?, ?, ?, ?, ?)", row)
        self._only_deletes &= step.after is None

    def _replay(
        self, log: MemberLog, wanted: history.Wanted
    ) -> Iterator[tuple[bytes, Iterator[Step]]]:
        renamed = {old: uuid for uuid in wanted for old in self._earlier_uuids(uuid)}
        end = max(self._mistake.parts[log].indexes)
        return self._progress.over(history.replay(log, self._bases.get(log), wanted, renamed, end))

    def _earlier_uuids(self, uuid: bytes) -> list[bytes]:
        """Before version 0.10.0, a rename to another database kept the records under a new UUID."""
        uuids = [uuid]
        for one in reversed(self._mistake.catalog):
            if one.verb == "renameCollection" and bytes(one.change.get("uuid", b"")) == uuids[-1]:
                uuids.append(one.effect.uuid)
        return uuids[1:]

    def _add_writes(self) -> None:
        for log, part in self._mistake.parts.items():
            for uuid, steps in self._replay(log, part.records):
                own = [one for one in steps if one.entry in part.indexes]
                if any(one.before is None and one.op != "i" for one in own):
                    self.unknown[uuid] += 1
                    continue
                for step in own:
                    self._store(uuid, step)

    # -- dropped collections -----------------------------------------------------------------------

    def _definition(self, drops: list[CatalogEffect]) -> Dropped:
        """Return the definition on the shard with the most documents, which has owned chunks."""
        drop = max(drops, key=lambda one: one.change.get("count", 0))
        uuids = [drop.effect.uuid, *self._earlier_uuids(drop.effect.uuid)]
        found = Dropped(drop.effect.ns, uuids[0], min(one.at for one in drops), None, {})
        base = self._bases.get(drop.log)
        for c in filter(None, map(base.catalog.by_uuid.get, uuids)) if base else ():
            found.options = c.stored_options
            found.indexes = {name: index.spec for name, index in c.indexes.items()}
        for one in self._mistake.catalog:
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

    def _add_drops(self) -> None:
        owners = {log: self._ownership(log) for log in self._mistake.parts}
        for dropped in self.dropped:
            for row in (one[dropped.uuid].row for one in owners.values() if dropped.uuid in one):
                if not row.get("unsplittable"):
                    dropped.sharding = {"key": row["key"], "unique": bool(row.get("unique"))}
        tracked = {uuid for one in owners.values() for uuid in one}
        for log, owned in owners.items():
            drops = [one for some in self._mistake.drops.values() for one in some if one.log is log]
            self.unknown.update({one.effect.uuid: one.change.get("count", 0) for one in drops})
            records = self._replay(log, dict.fromkeys(one.effect.uuid for one in drops))
            for number, (uuid, steps) in enumerate(records):
                (last,) = deque(steps, maxlen=1)
                if last.after is None:
                    continue
                self.unknown[uuid] -= 1
                if uuid in owned:
                    is_orphan = not owned[uuid].owns(decode(last.after))
                else:  # such as the recipient of a migration that failed
                    is_orphan = uuid in tracked and log.start == START and last.by in AUTOMATIC
                if not is_orphan:
                    self._store(uuid, Step(0, number.to_bytes(16), "d", "", b"", last.after, None))
        self.unknown = +self.unknown

    def _ownership(self, log: MemberLog) -> dict[bytes, Ownership]:
        """Return the last ranges that a shard owned, by the UUID of their collection.

        Its other documents are orphans, which may be outdated or deleted on their owner.
        """
        listed = read_manifest(log.source.disk, log.source.path)["collections"]
        uuids = {bytes.fromhex(row["uuid"]) for row in listed if row["ns"] == _OWNERSHIP}
        uuids |= {one.effect.uuid for one in self._mistake.catalog if one.effect.ns == _OWNERSHIP}
        latest: dict[bytes, tuple[int, Document]] = {}
        for _, steps in self._replay(log, dict.fromkeys(uuids)) if uuids else ():
            for index, row in ((one.entry, decode(one.after)) for one in steps if one.after):
                if index >= latest.get(uuid := bytes(row["uuid"]), (0, row))[0]:
                    latest[uuid] = index, row
        return {uuid: Ownership(row) for uuid, (_, row) in latest.items()}
