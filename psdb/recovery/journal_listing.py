"""`psdb journal`: the destructive commands in the retained journals, with their times.

A command has one row, however many entries and shards it wrote to. The row has the latest time at
which a restore has none of its effects, and does not complete it either:

| Command | Its entries are recognized by | Its time |
|---|---|---|
| A write | `command` (see `psdb_store.log.commands`) | that of its first entry on any shard |
| A retryable write | its session and number | the same |
| A transaction | its session and number | its commit time, which precedes the decision |
| A coordinated drop or rename | the config server's record | that of the record |

Entries before format 4 have no `command`. They are grouped by their closeness in time, and their
rows are labeled as approximate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final, Literal, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from psdb.recovery import catalog_log
from psdb.recovery.catalog_log import CATALOG_CHANGES, CoordinatedChange, outermost
from psdb.recovery.journals import Source, oldest_first, repeated_pass, sources_in
from psdb.recovery.orphans import Orphans, may_concern_orphans
from psdb.recovery.times import cluster_text, wall_text
from psdb.terminal.messages import print_error, print_line
from psdb_server.arguments.namespaces import OUT_PREFIX, RENAME_SUFFIX
from psdb_store.errors import StorageDamagedError
from psdb_store.log import commands, history
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times
from psdb_store.log.segments import (
    START,
    WITH_COMMANDS,
    Position,
    entry_format,
    entry_index,
    is_catalog,
)

AUTOMATIC: Final = ("capped", "migration", "rangeDeletion", "ttl")
"""The origins of the effects that no client has asked for."""
_RECORD_CHANGES: Final = {"d": "delete", "u": "update"}
_SAME_COMMAND_MS: Final = 1000
_BULK_UPDATES_MIN: Final = 10
"""A transaction with fewer updates is an application's routine work, such as a transfer."""


class Command(NamedTuple):
    """What the entries of one command have in common.

    Attributes:
        mark: The value of `command`, a session's UUID, or the start of a coordinated change.
        scope: Tells commands with one mark apart: by their log, or by their number in a session.
    """

    kind: Literal["coordinated", "local", "routed", "session"]
    mark: bytes
    scope: str = ""

    @classmethod
    def of_change(cls, change: CoordinatedChange) -> Command:
        return cls("coordinated", commands.local_name(change.began))

    @classmethod
    def of_entry(cls, entry: LogEntry, log: MemberLog) -> Command:
        if entry.lsid is not None:  # which also covers the retries of a write
            lsid = entry.body["lsid"]
            uuid = lsid if type(lsid) is str else lsid["id"]
            return cls("session", uuid.encode(), f"{lsid}/{entry.txn_number}")
        name = command_name(entry.line)
        return cls("local", name, log.name) if commands.is_local(name) else cls("routed", name)


def command_name(line: bytes) -> bytes:
    """Return the value of `command` in an entry, or the one that would continue the entry."""
    return commands.command_of(line) or commands.local_name(entry_times(line)[0])


class Operation(Struct):
    """A destructive command.

    Attributes:
        at, wall_ms: The time that stops just before it.
        changes: The number of documents that it affected, by kind of change and namespace.
    """

    command: Command
    at: int
    wall_ms: int
    changes: Counter[tuple[str, str]] = field(default_factory=Counter)
    is_approximate: bool = False
    is_transaction: bool = False

    @property
    def name(self) -> str:
        names = {name for name, _ in self.changes}
        return next((one for one in CATALOG_CHANGES if one in names), "+".join(sorted(names)))

    @property
    def namespaces(self) -> list[str]:
        names = self.name.split("+")
        return sorted({ns for name, ns in self.changes if name in names})

    @property
    def documents(self) -> int:
        return self.changes.total()

    @property
    def namespace_text(self) -> str:
        return ",".join(map(printable, self.namespaces))


def printable(ns: str) -> str:
    return ns if ns.isprintable() else ascii(ns)


class Filter(Struct, frozen=True):
    """Selects the operations to list.

    Attributes:
        names, namespaces: If given, an operation must match one of each. A database matches its
            collections.
        documents_min: The least size of an update or delete. None omits only small transactions.
    """

    names: Sequence[str] = ()
    namespaces: Sequence[str] = ()
    documents_min: int | None = None

    def matches(self, one: Operation) -> bool:
        in_namespace = (
            wanted in (ns, ns.partition(".")[0]) or ns == wanted.partition(".")[0]
            for wanted in self.namespaces
            for _, ns in one.changes
        )
        has_name = any(name in self.names for name, _ in one.changes)
        return (has_name or not self.names) and (any(in_namespace) or not self.namespaces)

    def is_large(self, one: Operation) -> bool:
        if self.documents_min is not None:
            return one.name in CATALOG_CHANGES or one.documents >= self.documents_min
        return not one.is_transaction or one.name != "update" or one.documents >= _BULK_UPDATES_MIN


def list_operations(directories: Sequence[str], wanted: Filter) -> int:
    """Print the operations, oldest first. Return the exit code, which is 1 after a gap."""
    with sources_in(directories) as sources:
        logs = latest_logs(sources)
        matching = list(filter(wanted.matches, operations_in(logs)))
    print_line(f"{'--until':<18}{'time':<26}{'operation':<18}{'documents':>9}  namespace")
    operations = list(filter(wanted.is_large, matching))
    for one in operations:
        names = one.namespace_text
        print_line(
            f"{cluster_text(one.at):<18}{wall_text(one.wall_ms):<26}{one.name:<18}"
            f"{one.documents or '':>9}  {names}{'  (approximate)' if one.is_approximate else ''}"
        )
    if omitted := len(matching) - len(operations):
        print_line(f"Omitted as small: {omitted}. --minDocuments 1 lists them.")
    if any(one.is_approximate for one in operations):
        print_line(
            "Approximate rows come from entries that do not record their command. Such a row may "
            "be several commands, or a part of one."
        )
    return report_reach(logs, "psdb journal")


def report_reach(logs: Sequence[MemberLog], program: str) -> int:
    """Print how far back the logs reach, and their gaps. Return the exit code of a listing."""
    if since := max((log.first_ms for log in logs), default=0):
        print_line(f"The journal reaches back to {wall_text(since)}.")
    gaps = [log.gap for log in logs if log.gap]
    for gap in gaps:
        print_error(f"later operations are not listed: {gap}", program)
    return 1 if gaps else 0


class Survey(Struct, frozen=True):
    """What a caller wants of the first pass over a log, which saves it one of its own.

    Attributes:
        positions: A log notes which of these it has `reached`.
        keeps: Selects the entries that a log has `kept`.
        on_read: Receives the size of each segment that is read, also in later passes.
    """

    positions: Sequence[Position] = ()
    keeps: Callable[[bytes], bool] = lambda _: False
    on_read: Callable[[int], None] = lambda _: None


def log_name(source: Source) -> str:
    return source.set_name or source.member_id or source.path


class MemberLog:
    """The retained log of one member, which is read once here and again for its operations.

    All passes see the same entries, even if a server is running.

    Args:
        earlier: The log of another member, which supplies the entries that this one has trimmed.

    Attributes:
        name: That of its replica set, or else the id of its server.
        first_source: The member that has its first entry.
        start: The position before its first entry.
        first_at, first_ms: The times of that entry.
        continued: The number of entries with each value of `command`.
        changes: The drops and renames that it coordinates, if it is a config server.
        reached, kept: See `Survey`.
        gap: The reason why it cannot be read to its end.
    """

    def __init__(self, source: Source, earlier: MemberLog | None, survey: Survey) -> None:
        self.source, self._earlier, self._on_read = source, earlier, survey.on_read
        self.name = log_name(source)
        self.first_source: Source = earlier.first_source if earlier else source
        self.start: Position = earlier.start if earlier else source.start or START
        self.reached: list[Position] = []
        self.kept: list[bytes] = []
        self.continued: Counter[bytes] = Counter()
        self.first_at, self.first_ms, self.gap = 0, 0, ""
        self.end: Position = START
        self.size, self._last = 0, b""
        self.changes = catalog_log.coordinated_changes(self._survey(survey))

    def _survey(self, survey: Survey) -> Iterator[bytes]:
        line, indexes = b"", {one.index for one in survey.positions}
        for line in self._until_gap():
            if not self.size:
                self.first_at, self.first_ms = entry_times(line)
            self.size += 1
            if survey.keeps(line):
                self.kept.append(line)
            if entry_index(line) in indexes:
                self.reached.append(history.position_at(line))
            if name := commands.command_of(line):
                self.continued[name] += 1
            yield line
        self.end, self._last = history.position_at(line) if line else START, line

    def _until_gap(self) -> Iterator[bytes]:
        try:
            yield from self._read()
        except StorageDamagedError as error:
            self.gap = error.message

    @property
    def last_times(self) -> tuple[int, int]:
        return entry_times(self._last) if self._last else (0, 0)

    def lines(self) -> Iterator[bytes]:
        return repeated_pass(self._read(), self.size, self._last)

    def later_lines(self) -> Iterator[bytes]:
        """Yield the entries that a running server has appended since, as far as it has them."""
        with suppress(StorageDamagedError):
            yield from history.entries_after(self.source.disk, self.source.path, self.end)

    def _read(self) -> Iterator[bytes]:
        start = self.source.start if self._earlier else None
        if self._earlier and start:
            yield from takewhile(lambda one: entry_index(one) <= start.index, self._earlier.lines())
        yield from history.entries_after(self.source.disk, self.source.path, start, self._on_read)


def latest_logs(sources: Iterable[Source], survey: Survey | None = None) -> list[MemberLog]:
    """Return one log of each replica set: the most recent, which has no rolled-back entries.

    A stored log only supplies the entries that a member has trimmed.
    """
    sets: dict[str | Source, list[MemberLog]] = {}
    stored: list[MemberLog] = []
    starts = {source: source.start or START for source in oldest_first(sources)}
    survey = survey or Survey()
    survey = replace(survey, positions=[*starts.values(), *survey.positions])
    for source, start in starts.items():
        logs = stored if source.is_stored else sets.setdefault(source.set_name or source, [])
        earlier = next((log for log in (*stored, *logs) if start in log.reached), None)
        logs.append(MemberLog(source, earlier, survey))
    return [
        max(logs, key=lambda log: (not log.gap, log.end.term, log.end.index, log.size))
        for logs in sets.values()
    ]


def operations_in(logs: Sequence[MemberLog]) -> list[Operation]:
    """Return the destructive commands of a deployment but its single updates, oldest first."""
    found = operations_among(
        logs, lambda log: (one for one in log.lines() if _may_be_listed(one, log))
    )
    return [one for one in found if one.name != "update" or one.documents > 1]


def operations_among(
    logs: Sequence[MemberLog], selected: Callable[[MemberLog], Iterable[bytes]]
) -> list[Operation]:
    """Return the destructive commands that the selected entries show, oldest first."""
    listing = _Listing([change for log in logs for change in log.changes])
    for log in logs:
        for line in selected(log):
            listing.add(LogEntry.parse(line), log)
    listing.omit_orphans()
    return sorted(listing.operations.values(), key=lambda one: one.at)


def _may_be_listed(line: bytes, log: MemberLog) -> bool:
    """Return False for most entries that are not destructive, without parsing them."""
    if may_concern_orphans(line):
        return True
    updates = line.count(b'{"op":"u"')
    if updates == 1:  # it counts only as a part of something larger
        is_old = entry_format(line) < WITH_COMMANDS
        is_continued = command_name(line) in log.continued
        return is_continued or is_old or b'{"op":"d"' in line or b'"commitTime"' in line
    return updates > 1 or b'{"op":"d"' in line or is_catalog(line)


class _Listing:
    """Adds up the entries of each command."""

    def __init__(self, coordinated: list[CoordinatedChange]) -> None:
        self.operations: dict[Command, Operation] = {}
        self._coordinated = coordinated
        self._recent: dict[Hashable, tuple[int, Command]] = {}
        self._orphans = Orphans()
        self._drops: dict[bytes, tuple[Operation, str]] = {}
        for change in coordinated:
            if not change.may_fail:
                self._note(outermost(coordinated, change.began + 1, change.ns) or change)

    def _note(self, change: CoordinatedChange) -> Operation:
        operation = Operation(Command.of_change(change), change.began, change.wall_ms)
        if not change.may_fail:
            operation.changes[change.name, change.ns] = 0
        return self.operations.setdefault(operation.command, operation)

    def add(self, entry: LogEntry, log: MemberLog) -> None:
        at, effects = entry.span.first, entry.effects
        changes: Counter[tuple[str, str]] = Counter()
        for effect in effects if entry.kind != "prepare" else ():
            coordinated = outermost(self._coordinated, at, effect.ns) if effect.op == "c" else None
            self._orphans.add(log, effect, is_coordinated=coordinated is not None)
            if (found := _change_of(effect)) is None:
                continue
            name, ns, count = found
            if coordinated:
                # The other shards log their parts as migrations, so that change streams skip them.
                self._note(coordinated).changes[name, ns] += count
                if name == "drop":
                    self._drops[bytes(effect.uuid)] = self._note(coordinated), ns
            elif effect.by not in AUTOMATIC:
                changes[name, ns] += count
        if not changes:
            return
        command = Command.of_entry(entry, log)
        if entry.lsid is None and entry.format < WITH_COMMANDS:
            command = self._guess_command(entry, command, log, changes)
        operation = self.operations.setdefault(command, Operation(command, at, entry.wall))
        operation.at, operation.wall_ms = min(operation.at, at), min(operation.wall_ms, entry.wall)
        operation.changes.update(changes)
        operation.is_transaction |= effects[0].by == "commitTransaction" or entry.kind == "commit"
        operation.is_approximate |= entry.format < WITH_COMMANDS

    def omit_orphans(self) -> None:
        """Correct the sizes of the drops, once all logs are added."""
        for uuid, (operation, ns) in self._drops.items():
            operation.changes["drop", ns] -= self._orphans.count(uuid)

    def _guess_command(
        self, entry: LogEntry, command: Command, log: MemberLog, changes: Iterable[Hashable]
    ) -> Command:
        """Take an entry as continuing the last of its kind, if that was a moment ago."""
        kind = log, *changes
        last_ms, last = self._recent.get(kind, (0, command))
        if entry.kind == "write" and entry.wall - last_ms < _SAME_COMMAND_MS:
            command = last
        self._recent[kind] = entry.wall, command
        return command


def _change_of(effect: Effect) -> tuple[str, str, int] | None:
    """Return the kind, namespace and number of documents of a destructive effect."""
    if effect.ns.startswith(("config.", "local.")) or effect.op == "i":
        return None
    if effect.op != "c":
        return _RECORD_CHANGES[effect.op], effect.ns, 1
    change = effect.document or {}
    verb = next(iter(change))
    if verb not in CATALOG_CHANGES:
        return None
    ns = effect.ns.partition(".")[0] if verb == "dropDatabase" else effect.ns
    if f".{OUT_PREFIX}" in ns or ns.endswith(RENAME_SUFFIX):  # only its final name is of interest
        return (verb, change["to"], 0) if verb == "renameCollection" else None
    return verb, ns, change.get("count", 0)
