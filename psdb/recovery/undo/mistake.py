"""What is to be undone: the selected entries in the logs, and what they have changed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from psdb.recovery.catalog_log import CATALOG_CHANGES, END_OF_TIME, outermost
from psdb.recovery.journal_listing import Command, MemberLog, Operation, command_name
from psdb.recovery.times import cluster_text
from psdb.recovery.undo.entries import Entry, RawEffect
from psdb.recovery.undo.external_stays import NEVER, Stay, external_stays
from psdb.recovery.undo.lineage import (
    CATALOG_EFFECT,
    CatalogEffect,
    Lineage,
    Part,
    catalog_effects,
    is_staging,
    is_temporary,
)
from psdb.recovery.undo.selection import OneCommand, Selection, TimeRange, Write, digest_of
from psdb.terminal.errors import CommandError
from psdb_base.collection_definitions import is_copied
from psdb_server.arguments.namespaces import OUT_PREFIX, RENAME_SUFFIX
from psdb_store.log import commands
from psdb_store.log.history import entry_times
from psdb_store.log.spans import span_of


class Mistake:
    """Reads the logs once, for the selected entries and for all catalog changes.

    Raises CommandError if they cannot be undone. A collection is identified by its present name.

    Attributes:
        operation: The command, unless a range of time is selected.
        written: The former names of the collections whose documents it changed.
        identities: The sort keys of the `_id` of those documents, by collection.
        records: The same keys, by record id.
        transactions: The commit times of its transactions, by their digests.
        prepared: Those of them that may span shards.
        drops: The command's drops on each shard, by the UUID of the collection.
        dropped_indexes: Its drops of indexes, by the UUID of the collection and the index's name.
        first_indexes: The index of its first entry in each log that has one.
        start: The cluster time of its first effect.
        began: A cluster time that precedes even the entries of the command that are trimmed.
        may_span_shards: The command may have entries in any log.
    """

    def __init__(self, logs: Sequence[MemberLog], subject: Operation | TimeRange) -> None:
        self.operation = subject if isinstance(subject, Operation) else None
        self.selection: Selection = (
            OneCommand(digest_of(subject.command)) if isinstance(subject, Operation) else subject
        )
        self.written: dict[str, str] = {}
        self.identities: defaultdict[str, set[bytes]] = defaultdict(set)
        self.records: defaultdict[Part, dict[int, bytes]] = defaultdict(dict)
        self.transactions: dict[str, int] = {}
        self.prepared: set[str] = set()
        self.drops: dict[bytes, list[CatalogEffect]] = {}
        self.dropped_indexes: dict[tuple[bytes, str], CatalogEffect] = {}
        self.first_indexes: dict[MemberLog, int] = {}
        self.start = self.began = END_OF_TIME
        # `$out` and some renames also write documents, but only to the copy that they publish.
        self._is_catalog_change = bool(self.operation and self.operation.name in CATALOG_CHANGES)
        self.may_span_shards = self._is_catalog_change
        self._coordinated = [change for log in logs for change in log.changes]
        self._catalog: list[CatalogEffect] = []
        self._runs: list[_Run] = []
        for log in logs:
            self._read(log)
        self.lineage = Lineage(self._catalog, self._coordinated)
        self._resolve_runs()
        for log in (one for one in logs if one.source.is_config_server):
            for stay in filter(self._overlaps, external_stays(log.lines())):
                raise CommandError(_external_refusal(stay))
        self.drops = {uuid: some for uuid, some in self.drops.items() if _is_user_data(some)}
        if self.operation and not (self.written or self.drops or self.dropped_indexes):
            raise CommandError(
                f"that {self.operation.name} has destroyed nothing that an undo restores. System "
                "collections are excluded, and another rename reverses a rename"
            )

    def selects(self, entry: Entry, position: int) -> bool:
        """Return whether an effect is one of the writes to reverse."""
        return entry.is_write(entry.effects[position]) and self.includes(entry.write(position))

    def includes(self, write: Write) -> bool:
        return not self._is_catalog_change and self.selection.includes(write)

    def is_continued_by(self, log: MemberLog, line: bytes) -> bool:
        """Return whether a later entry belongs to it. A command can outlive its client."""
        if not self._may_select(line):
            return False
        if (entry := Entry(log, line)).mark == self.selection.mark:
            return False  # the undo's own write, on a shard whose clock is behind the range's end
        return any(self.selects(entry, position) for position in range(len(entry.effects)))

    def drops_in_range(self) -> list[CatalogEffect]:
        """Return the drops of collections and indexes in a range that is not narrowed."""
        return [
            one
            for one in self._catalog_changes_in_range()
            if not (one.is_rename or is_temporary(one.effect.ns))
            if one.verb == "dropIndexes" or self.lineage.is_drop(one)
        ]

    def renames_in_range(self) -> dict[str, CatalogEffect]:
        """Return the first such rename of each collection, by its present name.

        That includes the publication of the result of `$out`, but not that of an undo.
        """
        found: dict[str, CatalogEffect] = {}
        for one in self._catalog_changes_in_range():
            ns = one.effect.ns
            if one.is_rename and not (is_staging(ns) or ns.endswith(RENAME_SUFFIX)):
                found.setdefault(self.lineage.present_name(one.new_name, one.at + 1), one)
        return found

    def redefinitions_in_range(self) -> dict[tuple[str, str], CatalogEffect]:
        """Return the first such change of each index, and of the options, of older collections.

        A key is the present name of the collection, and that of the index or an empty string.
        """
        found: dict[tuple[str, str], CatalogEffect] = {}
        created: set[bytes] = set()
        for one in self._catalog_changes_in_range():
            uuid, change = one.effect.uuid, one.change
            if one.verb == "create":
                created.add(uuid)
            elif uuid not in created and ("spec" in change or "before" in change):
                index = change["spec"]["name"] if "spec" in change else ""
                found.setdefault((self.lineage.collection(uuid, one.effect.ns, one.at), index), one)
        return found

    def _catalog_changes_in_range(self) -> list[CatalogEffect]:
        if not isinstance(chosen := self.selection, TimeRange) or chosen.kinds:
            return []
        return [
            one
            for one in self.lineage.effects
            if chosen.has_time(one.at, one.wall_ms) and not one.is_automatic
            if chosen.has_namespace(one.effect.ns)
            or (one.is_rename and chosen.has_namespace(one.new_name))
        ]

    def _overlaps(self, stay: Stay) -> bool:
        """Return whether it selects writes to a database while that was on an external shard."""
        names = set(self.written.values())
        if isinstance(chosen := self.selection, TimeRange):
            known = (stay.db, *(one.effect.ns for one in self.lineage.effects))
            names.update(filter(chosen.has_namespace, known))
            meets = chosen.since.excludes(*stay.ended) and not chosen.until.excludes(*stay.began)
        else:
            meets = stay.began[0] <= self.start <= stay.ended[0]
        return meets and any(ns.partition(".")[0] == stay.db for ns in names)

    def _may_select(self, line: bytes) -> bool:
        if self.operation is not None:
            mark = self.operation.command.mark
            return mark in line or mark == command_name(line)
        assert isinstance(self.selection, TimeRange)
        at, wall_ms = entry_times(line)
        is_late = self.selection.until.excludes(span_of(line).first, wall_ms)
        return self.selection.since.excludes(at, wall_ms) and (
            not is_late or b'"commitTime"' in line
        )

    def _read(self, log: MemberLog) -> None:
        undecided: set[str] = set()
        for line in log.lines():
            entry = Entry(log, line) if self._may_select(line) else None
            if entry is not None and entry.kind != "prepare":
                self._add_writes(entry)
            if CATALOG_EFFECT in line:
                is_own = entry is not None and entry.digest == self.selection.mark
                for one in catalog_effects(log, line):
                    self._add_catalog_effect(one, is_own=is_own)
            if entry is not None and entry.kind == "prepare":
                if any(self.selects(entry, position) for position in range(len(entry.effects))):
                    undecided.add(entry.digest)
            elif undecided and (b'"kind":"commit"' in line or b'"kind":"abort"' in line):
                undecided.discard(Entry(log, line).digest)
        if undecided:
            raise CommandError(
                f"{log.source.path} has not logged the commit of a selected transaction; repeat "
                "the command when its server has"
            )

    def _add_writes(self, entry: Entry) -> None:
        runs: dict[str, _Run] = {}
        for position, effect in enumerate(entry.effects):
            if self.selects(entry, position):
                if effect.ui not in runs:
                    _check_writable(effect)
                    runs[effect.ui] = _Run(entry, effect)
                runs[effect.ui].identities[effect.rid] = effect.identity
                self.start = min(self.start, entry.written_at(position))
        if not runs:
            return
        self._runs += runs.values()
        self.first_indexes.setdefault(entry.log, entry.index)
        self.began = min(self.began, commands.began_by(name := command_name(entry.line)))
        self.may_span_shards |= entry.kind == "commit" or not commands.is_local(name)
        if entry.is_transaction:
            self.transactions[entry.digest] = entry.span.last
        if entry.kind == "commit":
            self.began = min(self.began, entry.span.last)
            self.prepared.add(entry.digest)

    def _resolve_runs(self) -> None:
        """Assign the documents to their collections, now that all catalog changes are known."""
        while self._runs:
            run = self._runs.pop()
            collection = self.lineage.collection(run.uuid, run.ns, run.at)
            self.written.setdefault(collection, run.ns)
            self.identities[collection].update(run.identities.values())
            self.records[self.lineage.part(run.log, run.uuid, run.index)].update(run.identities)

    def _add_catalog_effect(self, one: CatalogEffect, *, is_own: bool) -> None:
        self._catalog.append(one)
        if self.operation is None:
            return
        if change := outermost(self._coordinated, one.at, one.effect.ns):
            is_own = Command.of_change(change) == self.operation.command
        if is_own and one.verb == "drop" and not one.moved_to:
            self.drops.setdefault(one.effect.uuid, []).append(one)
        elif is_own and one.verb == "dropIndexes":
            key = one.effect.uuid, one.change["index"]
            if key not in self.dropped_indexes or self.dropped_indexes[key].at < one.at:
                self.dropped_indexes[key] = one
        else:
            return
        self.first_indexes.setdefault(one.log, one.index)
        self.start, self.began = min(self.start, one.at), min(self.began, one.at)


class _Run:
    """The selected writes of one entry to one collection."""

    __slots__ = ("at", "identities", "index", "log", "ns", "uuid")

    def __init__(self, entry: Entry, first: RawEffect) -> None:
        self.log, self.index, self.at = entry.log, entry.index, entry.span.first
        self.uuid, self.ns = bytes.fromhex(first.ui), first.ns
        self.identities: dict[int, bytes] = {}


def _check_writable(effect: RawEffect) -> None:
    db, _, name = effect.ns.partition(".")
    if effect.series:
        raise CommandError(f"writes to the time series {effect.ns} cannot be undone")
    if name.startswith("system.") or db in ("config", "local"):
        raise CommandError(f"writes to the system collection {effect.ns} cannot be undone")


def _external_refusal(stay: Stay) -> str:
    until = "" if stay.ended == NEVER else f" until {cluster_text(stay.ended[0])}"
    return (
        f"the database {stay.db} was on an external shard{until}, and no journal has the writes of "
        "that period; select only writes outside it"
    )


def _is_user_data(drops: list[CatalogEffect]) -> bool:
    """Exclude system collections, and the empty parts that a failed migration has left."""
    name = drops[0].change["drop"]
    is_wanted = is_copied({"name": name}) and not name.startswith(OUT_PREFIX)
    return is_wanted and any(not one.is_automatic or one.change.get("count") for one in drops)
