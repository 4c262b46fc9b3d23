"""The list of the operations that can be undone.

A script's loop, and a TTL index, write one document at a time. Such writes are joined into a run if
they change the same fields of one collection in quick succession. Its row has the range that
reverses it, in place of a name.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from heapq import merge
from typing import Final, NamedTuple

import orjson
from msgspec import Struct

from psdb.recovery import journal_listing
from psdb.recovery.journal_listing import Command, Filter, MemberLog, Operation, printable
from psdb.recovery.orphans import may_concern_orphans
from psdb.recovery.times import cluster_text, wall_text
from psdb.recovery.undo.entries import Entry, RawEffect
from psdb.recovery.undo.names import name_of
from psdb.terminal.columns import columns
from psdb.terminal.messages import print_line
from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import EXACT, from_json
from psdb_store.log import commands
from psdb_store.log.history import entry_times
from psdb_store.log.segments import WITH_COMMANDS, entry_format, is_catalog

_RUN_WRITES_MIN: Final = 10
_PAUSE_MS_MAX: Final = 5000
_TTL_PAUSE_MS_MAX: Final = 120_000
"""Twice the default interval of the TTL monitor."""
_FIELDS_SHOWN: Final = 5
_REPLACED: Final = "(all)"


class Row(NamedTuple):
    at: int
    name: str
    wall_ms: int
    operation: str
    documents: int
    namespace: str
    fields: frozenset[str] | set[str]
    is_run: bool = False


class _Similar(NamedTuple):
    """What the writes of a run have in common."""

    ns: str
    kind: str
    fields: frozenset[str]


class _Run(Struct):
    """Similar writes. `commands` has those of single writes that would otherwise have rows."""

    similar: _Similar
    first_at: int
    first_ms: int
    last_at: int = 0
    last_ms: int = 0
    writes: int = 0
    commands: list[Command] = []

    @property
    def is_listed(self) -> bool:
        return self.similar.kind == "ttl" or self.writes >= _RUN_WRITES_MIN

    def matches(self, wanted: Filter) -> bool:
        ns, kind, _ = self.similar
        kinds = (kind, "delete") if kind == "ttl" else (kind,)
        operation = Operation(Command("local", b""), 0, 0, Counter({(one, ns): 1 for one in kinds}))
        return wanted.matches(operation) and self.writes >= (wanted.documents_min or 0)

    def row(self) -> Row:
        name = f"--since {cluster_text(self.first_at)} --until {cluster_text(self.last_at + 1)}"
        ns, kind, fields = self.similar
        return Row(
            self.first_at, name, self.first_ms, kind, self.writes, printable(ns), fields, True
        )


class _Survey:
    """Reads the logs side by side, for their runs and for the fields that each command changes."""

    def __init__(self, logs: Sequence[MemberLog], *, joins: bool) -> None:
        self._logs, self._joins = logs, joins
        self._open: dict[_Similar, _Run] = {}
        self.runs: list[_Run] = []
        self.fields: defaultdict[Command, set[str]] = defaultdict(set)
        for _, log, line in merge(*map(_record_changes, logs), key=lambda row: row[0]):
            if (entry := Entry(log, line)).kind != "prepare":
                self._add(entry)
        self.runs += [one for one in self._open.values() if one.is_listed]

    def _add(self, entry: Entry) -> None:
        may_join = self._joins and self._is_single(entry)
        for position, effect in enumerate(entry.effects):
            if effect.op == "i" or not entry.is_write(effect) or effect.ns.startswith("config."):
                continue
            kind = "delete" if effect.op == "d" else "update"
            if entry.origin(effect) == "ttl":
                self._extend(_Similar(effect.ns, "ttl", frozenset()), entry, position)
            elif may_join:
                run = self._extend(_Similar(effect.ns, kind, _fields_of(effect)), entry, position)
                if kind == "delete":
                    run.commands.append(entry.command)
            elif kind == "update":
                self.fields[entry.command].update(_fields_of(effect))

    def _is_single(self, entry: Entry) -> bool:
        """Return whether an entry has one effect, and its command no other entry."""
        if len(entry.effects) != 1 or entry.kind == "commit":
            return False
        if entry_format(entry.line) < WITH_COMMANDS:
            return False
        if commands.is_local(name := journal_listing.command_name(entry.line)):
            return name not in entry.log.continued
        return sum(log.continued[name] for log in self._logs) == 1

    def _extend(self, similar: _Similar, entry: Entry, position: int) -> _Run:
        at, run = entry.span.time_of(position), self._open.get(similar)
        pause_ms_max = _TTL_PAUSE_MS_MAX if similar.kind == "ttl" else _PAUSE_MS_MAX
        if run is None or entry.wall_ms - run.last_ms > pause_ms_max:
            if run is not None and run.is_listed:
                self.runs.append(run)
            run = self._open[similar] = _Run(similar, at, entry.wall_ms)
        run.first_at, run.last_at = min(run.first_at, at), max(run.last_at, at)
        run.last_ms = entry.wall_ms
        run.writes += 1
        return run


def _record_changes(log: MemberLog) -> Iterator[tuple[int, MemberLog, bytes]]:
    return ((entry_times(line)[0], log, line) for line in log.lines() if _changes_records(line))


def _changes_records(line: bytes) -> bool:
    return b'{"op":"u"' in line or b'{"op":"d"' in line


def _fields_of(effect: RawEffect) -> frozenset[str]:
    if effect.op == "d":
        return frozenset()
    if not effect.diff:
        return frozenset([_REPLACED])
    diff = orjson.loads(bytes(effect.diff))
    return frozenset(_diff_paths(from_json(diff) if EXACT in diff else diff))


def _diff_paths(diff: Document) -> Iterator[str]:
    """Yield the paths that a diff changes; see `psdb_base.documents.diff`."""
    for section in "dui":
        yield from diff.get(section, ())
    for name, inner in diff.get("s", {}).items():
        yield from [name] if "a" in inner else (f"{name}.{path}" for path in _diff_paths(inner))


def _may_destroy(line: bytes) -> bool:
    return _changes_records(line) or is_catalog(line) or may_concern_orphans(line)


def rows_of(logs: Sequence[MemberLog], wanted: Filter) -> list[Row]:
    """Return what matches a filter and may have destroyed something, oldest first."""
    lists_each = wanted.documents_min is not None and wanted.documents_min <= 1
    survey = _Survey(logs, joins=not lists_each)
    if lists_each:
        found = journal_listing.operations_among(
            logs, lambda log: filter(_may_destroy, log.lines())
        )
    else:
        found = journal_listing.operations_in(logs)
    joined = {command for run in survey.runs for command in run.commands}
    rows = [
        Row(
            one.at, name_of(one), one.wall_ms, one.name, one.documents, one.namespace_text,
            survey.fields[one.command],
        )
        for one in found
        if wanted.matches(one) and wanted.is_large(one) and not one.is_approximate
        if any(name != "renameCollection" for name, _ in one.changes)
        if one.command not in joined or one.documents > 1
    ]  # fmt: skip
    rows += [run.row() for run in survey.runs if run.matches(wanted)]
    return sorted(rows, key=lambda row: row.at)


def print_table(rows: Sequence[Row]) -> None:
    head = ("name", "time", "operation", "documents", "namespace", "fields")
    cells = [
        (
            row.name, wall_text(row.wall_ms), row.operation, row.documents or "", row.namespace,
            ",".join(sorted(row.fields)[:_FIELDS_SHOWN]) + ",…" * (len(row.fields) > _FIELDS_SHOWN),
        )
        for row in rows
    ]  # fmt: skip
    for line in columns(head, cells, align="<", truncate=False):
        print_line(line)
