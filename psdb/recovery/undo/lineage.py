"""Follows collections through the catalog changes in the logs.

A collection is identified by the name that it has now. Its UUID cannot serve, because a resharding,
a rename to another database and the undo of a drop all assign another.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from typing import Final

from msgspec import Struct

from psdb.recovery.catalog_log import CoordinatedChange, outermost
from psdb.recovery.journal_listing import AUTOMATIC, MemberLog
from psdb_base.collection_definitions import STORED_FUNCTIONS
from psdb_base.documents.values import Document
from psdb_server.arguments.namespaces import OUT_PREFIX, RENAME_SUFFIX
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times

type Part = tuple[str, bytes, int]
"""The records of a collection in one log: the log's name, the UUID, and its earlier drops there.

A collection that leaves a shard and returns has the same UUID, but none of its former records.
"""
CATALOG_EFFECT: Final = b'{"op":"c"'
_STAGING: Final = f"{OUT_PREFIX}undo."
"""As a part of `$out`, even a time series can be renamed, and the listing omits the name."""
_RESHARDING: Final = "system.resharding."


def staging_namespace(ns: str, uuid: bytes) -> str:
    """Return the name under which an undo rebuilds a dropped collection."""
    return f"{ns.partition('.')[0]}.{_STAGING}{uuid.hex()}"


def is_staging(ns: str) -> bool:
    return ns.partition(".")[2].startswith(_STAGING)


@cache
def is_temporary(ns: str) -> bool:
    """Return whether a collection is being filled, and will then be renamed."""
    name = ns.partition(".")[2]
    return name.startswith((OUT_PREFIX, _RESHARDING)) or name.endswith(RENAME_SUFFIX)


class CatalogEffect(Struct, frozen=True, dict=True):
    """A catalog change in one log.

    Attributes:
        moved_to: If it drops the original of a rename that copied it, the name of the copy.
    """

    log: MemberLog
    index: int
    at: int
    wall_ms: int
    effect: Effect
    moved_to: str = ""

    @cached_property
    def change(self) -> Document:
        return self.effect.document or {}

    @property
    def verb(self) -> str:
        return next(iter(self.change))

    @property
    def is_rename(self) -> bool:
        return self.verb == "renameCollection" or bool(self.moved_to)

    @property
    def new_name(self) -> str:
        return self.moved_to or str(self.change["to"])

    @property
    def is_automatic(self) -> bool:
        return self.effect.by in AUTOMATIC


def catalog_effects(log: MemberLog, line: bytes) -> Iterator[CatalogEffect]:
    entry, moved_to = LogEntry.parse(line), ""
    for effect in entry.effects if entry.kind != "prepare" else ():
        if effect.op == "c":
            yield (one := CatalogEffect(log, entry.index, *entry_times(line), effect, moved_to))
            moved_to = one.change["to"] if one.verb == "renameCollection" else moved_to


class Lineage:
    """The catalog changes of a deployment.

    Attributes:
        effects: All of them, oldest first.
    """

    def __init__(
        self, effects: Sequence[CatalogEffect], coordinated: Sequence[CoordinatedChange]
    ) -> None:
        self.effects = sorted(effects, key=lambda one: one.at)
        self._coordinated = coordinated
        self._by_name: defaultdict[str, list[CatalogEffect]] = defaultdict(list)
        self._by_uuid: defaultdict[bytes, list[CatalogEffect]] = defaultdict(list)
        self._drops: defaultdict[tuple[str, bytes], list[int]] = defaultdict(list)
        self._former_uuids: dict[bytes, bytes] = {}
        self._collections: dict[tuple[bytes, str], str] = {}
        for one in self.effects:
            uuid = one.effect.uuid
            self._by_name[one.effect.ns].append(one)
            self._by_uuid[uuid].append(one)
            if one.verb == "drop":
                self._drops[one.log.name, uuid].append(one.index)
            elif one.verb == "renameCollection" and one.change.get("uuid", uuid) != uuid:
                self._former_uuids[bytes(one.change["uuid"])] = uuid

    def uuids(self, uuid: bytes) -> list[bytes]:
        """Return the UUIDs that a collection's records have had, newest first.

        Before version 0.10.0, a rename to another database kept the records under a new UUID.
        """
        found = [uuid]
        while (former := self._former_uuids.get(found[-1])) and former not in found:
            found.append(former)
        return found

    def part(self, log: MemberLog, uuid: bytes, index: int) -> Part:
        """Return the records that the entry with an index finds under a UUID."""
        drops = bisect_left(self._drops.get((log.name, uuid), ()), index)
        return log.name, self.uuids(uuid)[-1], drops

    def collection(self, uuid: bytes, ns: str, at: int) -> str:
        """Return the present name of the collection that an effect has written to."""
        if (uuid, ns) not in self._collections:
            name, since = ns, at
            # The rename that completes a resharding is logged as a migration.
            for one in self._by_uuid[uuid] if f".{_RESHARDING}" in ns else ():
                if one.verb == "renameCollection" and one.effect.ns == ns:
                    name, since = one.change["to"], one.at
            self._collections[uuid, ns] = self.present_name(name, since)
        return self._collections[uuid, ns]

    def present_name(self, ns: str, since: int) -> str:
        """Return the name that a collection has now, given the one that it had at a cluster time.

        If it has been dropped, that is its staging name, until an undo of the drop renames it.
        Stored functions return directly to their only possible name.
        """
        while ns.partition(".")[2] != STORED_FUNCTIONS:
            later = (one for one in self._by_name[ns] if one.at >= since)
            if (one := next(filter(self._ends_name, later), None)) is None:
                break
            is_dropped = one.verb == "drop" and not one.moved_to
            ns = staging_namespace(ns, one.effect.uuid) if is_dropped else one.new_name
            since = one.at + 1  # the same entry may drop the collection that had the new name
        return ns

    def _ends_name(self, one: CatalogEffect) -> bool:
        return self.is_drop(one) or (one.verb == "renameCollection" and not one.is_automatic)

    def is_drop(self, one: CatalogEffect) -> bool:
        """Return whether a client has dropped a collection."""
        is_asked = one.verb == "drop" and not (one.is_automatic or is_staging(one.effect.ns))
        return is_asked and not self._has_migrated(one)

    def _has_migrated(self, drop: CatalogEffect) -> bool:
        """Return whether another shard keeps the collection, as after a `movePrimary`.

        Under `--mongodb-version 7.0`, that logs the drop of the original as a client's.
        """
        last_verbs = {
            one.log: one.verb
            for one in self._by_uuid[drop.effect.uuid]
            if one.at < drop.at and one.log is not drop.log
        }
        is_kept = any(verb != "drop" for verb in last_verbs.values())
        return is_kept and not outermost(self._coordinated, drop.at, drop.effect.ns)

    def last_creation(self, ns: str) -> CatalogEffect | None:
        return next((one for one in reversed(self._by_name[ns]) if one.verb == "create"), None)

    def changes_of(self, collection: str, after: int) -> list[CatalogEffect]:
        """Return the catalog changes after a cluster time, given a present name."""
        return [
            one
            for one in self.effects
            if one.at > after and not is_staging(one.effect.ns)
            if self.collection(one.effect.uuid, one.effect.ns, one.at) == collection
        ]
