"""The command that is to be undone: its entries in the logs, and what they have changed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from msgspec import Struct, field

from psdb.recovery.catalog_log import CATALOG_CHANGES, outermost
from psdb.recovery.journal_listing import AUTOMATIC, Command, MemberLog, Operation, command_name
from psdb_base.collection_definitions import is_copied
from psdb_base.documents.values import Document
from psdb_server.arguments.namespaces import OUT_PREFIX
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times
from psdb_store.log.segments import START

_CATALOG_EFFECT: Final = b'{"op":"c"'
_STAGING: Final = f"{OUT_PREFIX}undo."
"""As a part of `$out`, even a time series can be renamed, and the listing omits the name."""


def staging_namespace(ns: str, uuid: bytes) -> str:
    """Return the name under which an undo rebuilds a dropped collection."""
    return f"{ns.partition('.')[0]}.{_STAGING}{uuid.hex()}"


def is_staging(ns: str) -> bool:
    return ns.partition(".")[2].startswith(_STAGING)


class CatalogEffect(Struct, frozen=True):
    """A catalog change in one log.

    Attributes:
        moved_to: If it drops the original of a rename that copied it, the name of the copy.
    """

    log: MemberLog
    index: int
    at: int
    effect: Effect
    moved_to: str = ""

    @property
    def change(self) -> Document:
        return self.effect.document or {}

    @property
    def verb(self) -> str:
        return next(iter(self.change))


class Part(Struct):
    """What the command has changed in one log.

    Attributes:
        indexes: Those of its entries.
        records: The ids of the records that it wrote, by the UUID of their collection.
    """

    indexes: set[int] = field(default_factory=set)
    records: defaultdict[bytes, set[int]] = field(default_factory=lambda: defaultdict(set))


class Mistake:
    """Reads the logs once, for the entries of one operation and for all catalog changes.

    Raises ValueError if the operation cannot be undone.

    Attributes:
        written: The names of the collections whose documents it changed, by UUID.
        drops: Its drops on each shard, by the UUID of the collection.
        dropped_indexes: Its drops of indexes, by the UUID of the collection and the index's name.
        catalog: The catalog changes of all commands, oldest first.
        is_partial: A log has been trimmed since the command began, and may lack some of it.
    """

    def __init__(self, logs: Sequence[MemberLog], operation: Operation) -> None:
        self.operation = operation
        self.parts: defaultdict[MemberLog, Part] = defaultdict(Part)
        self.written: dict[bytes, str] = {}
        self.drops: dict[bytes, list[CatalogEffect]] = {}
        self.dropped_indexes: dict[tuple[bytes, str], CatalogEffect] = {}
        self.catalog: list[CatalogEffect] = []
        self.is_transaction = False
        self.is_partial = any(map(self._may_lack_entries, logs))
        self._logs = logs
        self._coordinated = [change for log in logs for change in log.changes]
        for log in logs:
            self._read(log)
        self.catalog.sort(key=lambda one: one.at)
        self.drops = {uuid: some for uuid, some in self.drops.items() if _is_user_data(some)}
        if not (self.written or self.drops or self.dropped_indexes):
            raise ValueError(
                f"that {operation.name} has destroyed nothing that an undo restores. System "
                "collections are excluded, and another rename reverses a rename"
            )

    def _may_lack_entries(self, log: MemberLog) -> bool:
        kind, mark, scope = self.operation.command
        if kind != "local":
            return log.start != START and log.first_at > self.operation.at
        seconds, increment = map(int, mark.split(b":"))
        return scope == log.name and log.first_at > (seconds << 32 | increment)

    def has_continued(self) -> bool:
        """Return whether the command has logged more, as it does if it outlives its client."""
        return any(
            Command.of_entry(entry := LogEntry.parse(line), log) == self.operation.command
            and bool(entry.effects)
            for log in self._logs
            for line in filter(self._is_marked, log.later_lines())
        )

    def _is_marked(self, line: bytes) -> bool:
        mark = self.operation.command.mark
        return mark in line or mark == command_name(line)

    def _read(self, log: MemberLog) -> None:
        command, is_undecided = self.operation.command, False
        for line in log.lines():
            if not self._is_marked(line) and _CATALOG_EFFECT not in line:
                continue
            entry = LogEntry.parse(line)
            is_own = Command.of_entry(entry, log) == command
            if is_own:
                is_undecided = entry.kind == "prepare"
            if entry.kind != "prepare":
                self._add(log, entry, is_own=is_own)
        if is_undecided:
            raise ValueError(
                f"{log.source.path} has not logged the commit of that transaction; repeat the "
                "command when its server has"
            )

    def _add(self, log: MemberLog, entry: LogEntry, *, is_own: bool) -> None:
        # `$out` and some renames also write documents, but only to the copy that they publish.
        moved_to, is_write = "", self.operation.name not in CATALOG_CHANGES
        for effect in entry.effects:
            if effect.op == "c":
                one = CatalogEffect(log, entry.index, entry_times(entry.line)[0], effect, moved_to)
                moved_to = one.change["to"] if one.verb == "renameCollection" else moved_to
                self._add_catalog_effect(one, is_own=is_own)
            elif is_own and is_write and effect.by not in AUTOMATIC:
                _check_writable(effect)
                self.written[effect.uuid] = effect.ns
                self.parts[log].indexes.add(entry.index)
                self.parts[log].records[effect.uuid].add(effect.rid)
                self.is_transaction |= entry.kind == "commit" or effect.by == "commitTransaction"

    def _add_catalog_effect(self, one: CatalogEffect, *, is_own: bool) -> None:
        self.catalog.append(one)
        if change := outermost(self._coordinated, one.at, one.effect.ns):
            is_own = Command.of_change(change) == self.operation.command
        if is_own and one.verb == "drop" and not one.moved_to:
            self.drops.setdefault(one.effect.uuid, []).append(one)
            self.parts[one.log].indexes.add(one.index)
        elif is_own and one.verb == "dropIndexes":
            self.dropped_indexes[one.effect.uuid, one.change["index"]] = one

    def last_creation(self, ns: str) -> CatalogEffect | None:
        found = (one for one in reversed(self.catalog) if one.effect.ns == ns)
        return next((one for one in found if one.verb == "create"), None)

    def present_name(self, ns: str, since: int) -> str:
        """Return the name that a collection has now, given the one that it had at a cluster time.

        If it has been dropped, that is its staging name, until an undo of the drop renames it. The
        UUID cannot be followed instead, because that undo and a resharding both assign another.
        """
        for one in self.catalog:
            if one.at >= since and one.effect.ns == ns and one.effect.by not in AUTOMATIC:
                if one.verb == "renameCollection":
                    ns = one.change["to"]
                elif one.verb == "drop" and not (is_staging(ns) or self._has_migrated(one)):
                    ns = one.moved_to or staging_namespace(ns, one.effect.uuid)
        return ns

    def _has_migrated(self, drop: CatalogEffect) -> bool:
        """Return whether another shard keeps the collection, as after a `movePrimary`.

        Under `--mongodb-version 7.0`, that logs the drop of the original as a client's.
        """
        last_verbs = {
            one.log: one.verb
            for one in self.catalog
            if one.at < drop.at and one.effect.uuid == drop.effect.uuid and one.log is not drop.log
        }
        is_kept = any(verb != "drop" for verb in last_verbs.values())
        return is_kept and not outermost(self._coordinated, drop.at, drop.effect.ns)


def _check_writable(effect: Effect) -> None:
    db, _, name = effect.ns.partition(".")
    if effect.is_of_series:
        raise ValueError(f"writes to the time series {effect.ns} cannot be undone")
    if name.startswith("system.") or db in ("config", "local"):
        raise ValueError(f"writes to the system collection {effect.ns} cannot be undone")


def _is_user_data(drops: list[CatalogEffect]) -> bool:
    """Exclude system collections, and the empty parts that a failed migration has left."""
    name = drops[0].change["drop"]
    is_wanted = is_copied({"name": name}) and not name.startswith(OUT_PREFIX)
    return is_wanted and any(
        one.effect.by not in AUTOMATIC or one.change.get("count") for one in drops
    )
