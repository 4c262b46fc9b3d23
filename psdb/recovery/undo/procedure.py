"""`psdb undo`: reverses a command or a range of writes, and keeps everything written since.

1. `server` connects to the directory's own server, or starts one, and `primaries` waits until the
   directory has the primary's last entry.
2. `names` finds the operation in the journal, and `mistake` collects the selected entries.
3. `losses` recomputes what they have destroyed, and collects every later write to those documents.
4. `reversal` decides each document by that history. The user sees the counts of the `plan`, and
   agrees. The entries that were logged meanwhile are then added.
5. `writer` decides again and writes, and `rebuilding` returns what was dropped. Whatever cannot
   return goes to the `report`.

The directory is only read, and every change is a client's request. Editing the log instead would
bypass privileges, replication and change streams, and would need a stopped server. Rolling back to
an earlier time, as `psdb restore` does, would discard the later writes.

An undo stores no progress. Its writes are marked in the journal, so repeating the command finishes
an interrupted undo, and changes nothing after a finished one.
"""

from __future__ import annotations

import argparse
import sqlite3
import sys
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure

from psdb.directory.data_directory import DirectoryError
from psdb.recovery import journal_listing
from psdb.recovery.journal_listing import Filter, MemberLog, Operation, Survey, latest_logs
from psdb.recovery.journals import Source, sources_in
from psdb.recovery.times import Limit, wall_text
from psdb.recovery.undo import listing, names, server
from psdb.recovery.undo.losses import Losses, read_backup, restore_origin_of
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.plan import Plan
from psdb.recovery.undo.primaries import Caught
from psdb.recovery.undo.report import TITLE, Report, check_writable, say
from psdb.recovery.undo.selection import KINDS, TimeRange, short_digest
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import error_summary
from psdb.terminal.progress import Progress
from psdb_server.dispatch.error_labels import RETRYABLE_CODES

_LISTED: Final = 20
_LISTING_FLAGS: Final = ("last", "minDocuments")
_FILTER_FLAGS: Final = ("namespace", "operation")
_UNDO_FLAGS: Final = ("backup", "ignoreField", "out", "uri", "yes")


def run(options: argparse.Namespace) -> int:
    """List the operations, or undo some. Return the exit code."""
    options.dbpath = options.dbpath or ["psdb-data"]
    _check_flags(options)
    try:
        with sources_in(options.dbpath) as sources:
            if options.name is None and options.since is None:
                return _list(sources, options)
            with server.connected(options, sources) as (client, connection), ExitStack() as stack:
                return _Undo(client, sources, options, stack).run(connection)
    except sqlite3.OperationalError as error:
        raise ValueError(
            f"a temporary file has failed ({error}); set TMPDIR to a directory with more room"
        ) from error


def _check_flags(options: argparse.Namespace) -> None:
    def refuse(flags: Sequence[str], reason: str) -> None:
        for flag in flags:
            if getattr(options, flag) not in (None, []):
                raise ValueError(f"--{flag} {reason}")

    if options.name is not None:
        refuse(("since", "until"), "selects a range of writes; omit it, or the NAME")
        refuse(_LISTING_FLAGS, "applies only to the list; omit it, or the NAME")
        refuse(_FILTER_FLAGS, "applies only to the list and to --since; omit it, or the NAME")
        names.time_in(options.name)
    elif options.since is not None:
        refuse(_LISTING_FLAGS, "applies only to the list; omit it, or --since")
        if not options.namespace:
            raise ValueError("--since needs --namespace, the database or collection to reverse")
        for kind in set(options.operation).difference(KINDS):
            raise ValueError(f"a range does not reverse a {kind}; undo that by its NAME")
    else:
        refuse(["until"], "needs --since")
        refuse(_UNDO_FLAGS, "needs the NAME of an operation, or --since")
        if "insert" in options.operation:
            raise ValueError("the list has no inserts; --operation insert needs --since")
    for field in options.ignoreField:
        if "" in field.split(".") or field.partition(".")[0] == "_id":
            raise ValueError(f"--ignoreField needs the path of a field besides _id, not {field!r}")


def _list(sources: list[Source], options: argparse.Namespace) -> int:
    last = _LISTED if options.last is None else options.last
    if last < 0:
        raise ValueError("--last cannot be negative")
    wanted = Filter(options.operation, options.namespace, options.minDocuments)
    with Progress(f"{TITLE}: reading", 0) as progress:
        logs = latest_logs(sources, Survey(on_read=progress.add))
        found = listing.rows_of(logs, wanted)
    listing.print_table(found[-last:])
    if 0 < last < len(found):
        say(f"Omitted as older: {len(found) - last}. --last 0 lists them.")
    if options.minDocuments is None:
        say("--minDocuments 1 also lists updates of single documents.")
    code = journal_listing.report_reach(logs, TITLE)
    if found:
        say("Add a NAME to see what would return. Nothing changes until you agree.")
    if any(row.is_run for row in found[-last:]):
        say("For a range, add its --since and --until, with its --namespace and --operation.")
    return code


class _Undo:
    """One undo, from reading the journals to its result."""

    def __init__(
        self,
        client: MongoClient[Any],
        sources: list[Source],
        options: argparse.Namespace,
        stack: ExitStack,
    ) -> None:
        self._client, self._sources, self._options, self._stack = client, sources, options, stack
        self._backup = read_backup(options.backup)
        self._ignored = {tuple(field.split(".")) for field in options.ignoreField}
        self._range: TimeRange | None = None
        self._read()

    def _read(self) -> None:
        options, caught = self._options, Caught(self._client, self._sources)
        survey = Survey([one.journal.end for one in self._backup])
        if options.name is not None:
            survey = replace(survey, keeps=partial(names.may_begin, names.time_in(options.name)))
        with Progress(f"{TITLE}: reading", 0) as progress:
            self._logs = latest_logs(self._sources, replace(survey, on_read=progress.add))
            for gap in filter(None, (log.gap for log in self._logs)):
                raise ValueError(f"the journal cannot be read to its end: {gap}")
            self._mistake = Mistake(self._logs, self._subject(caught))
            with Progress(TITLE, 0, "documents replayed") as replaying:
                self._losses = Losses(self._logs, self._mistake, self._backup, replaying)
        self._stack.enter_context(closing(self._losses))
        self._check_primaries(caught)

    def _subject(self, caught: Caught) -> Operation | TimeRange:
        options = self._options
        if options.name is not None:
            return names.find(self._logs, options.name)
        if self._range is None:
            # A range that is open, or ends in the future, would select more at each repetition.
            until, ends = options.until, [log.last_times for log in self._logs]
            if until is None or not any(until.excludes(*one) for one in ends):
                until = Limit(caught.last_at + 1, is_wall=False)
            self._range = TimeRange.of(options.since, until, options.namespace, options.operation)
        return self._range

    def _check_primaries(self, caught: Caught) -> None:
        for log in self._losses.concerned:
            if log.name in caught.without_primary:
                raise DirectoryError(
                    f"the primary of {log.name} cannot be reached, so the journal of "
                    f"{log.source.path} may lag, and nothing was changed; repeat the command when "
                    "psdb status shows that primary"
                )

    def _plan(self) -> Plan:
        return Plan(self._client, self._mistake, self._losses, self._ignored)

    def run(self, connection: list[str]) -> int:
        """`connection` has the flags with which `psdb import` reaches the server."""
        options, mistake, plan = self._options, self._mistake, self._plan()
        if self._range is not None and not (mistake.written or plan.shortfalls):
            journal_listing.report_reach(self._logs, TITLE)
            raise ValueError(
                f"the journal has no such write to {', '.join(options.namespace)} from "
                f"{options.since} until {self._range.until}; omit --since to list the operations"
            )
        for name in options.namespace:
            if not self._losses.has_namespace(name):
                raise ValueError(f"there is no database or collection {name}; check --namespace")
        say(f"Undoing {self._title()} would have this result:")
        has_work = plan.preview()
        if plan.lacks_history:
            _explain_history(self._logs, has_backup=bool(self._backup))
        if self._range is not None and self._range.until != options.until:
            say(f"To repeat or continue this undo, give --until {self._range.until}")
        if not has_work:
            say("Nothing to do.")
            return EXIT_FAILED if plan.lacks_history or plan.shortfalls else 0
        check_writable(Path(options.out or "."))
        if not (options.yes or _is_confirmed()):
            return EXIT_FAILED
        report = self._apply(plan.total)
        report.print_results(connection)
        return EXIT_FAILED if report.obstacles or report.has_failures or plan.lacks_history else 0

    def _title(self) -> str:
        if (operation := self._mistake.operation) is None:
            assert self._range is not None
            return f"the writes from {self._range.since} until {self._range.until}"
        kind = "transaction" if self._mistake.transactions else operation.name
        return f"the {kind} of {wall_text(operation.wall_ms)}"

    def _apply(self, total: int) -> Report:
        caught = Caught(self._client, self._sources)
        self._check_primaries(caught)
        with Progress(TITLE, 0, "documents replayed") as progress:
            if not self._losses.catch_up(caught.sources, progress):
                self._read()
        operation, mark = self._mistake.operation, self._mistake.selection.mark
        name = names.name_of(operation) if operation else f"range-{short_digest(mark)}"
        try:
            return self._plan().apply(Path(self._options.out or "", f"psdb-undo-{name}"), total)
        except (ConnectionFailure, OperationFailure) as error:
            if isinstance(error, OperationFailure) and error.code not in RETRYABLE_CODES:
                raise
            until = f", with --until {self._range.until}," if self._range else ""
            raise ValueError(
                f"a server has stepped down or stopped ({error_summary(error)}); repeat the "
                f"command{until} to finish the undo"
            ) from error


def _explain_history(logs: list[MemberLog], *, has_backup: bool) -> None:
    journal_listing.report_reach(logs, TITLE)
    if has_backup:
        return
    origins = list(filter(None, map(restore_origin_of, logs)))
    if origins and all(one.backup_end for one in origins):
        say("The backup that was restored has the rest, as has a later one: add --backup DIR.")
    else:
        say("A backup from between then and the operation has the rest: add --backup DIR.")


def _is_confirmed() -> bool:
    if not (sys.stdin and sys.stdin.isatty()):
        raise ValueError("nothing was changed; without a terminal, add --yes to agree")
    try:
        answer = input("Undo it? [y/N] ")
    except EOFError:
        answer = ""
    if answer.strip().lower() not in ("y", "yes"):
        say("Nothing was changed.")
        return False
    return True
