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
import sys
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from msgspec.structs import replace
from pymongo.errors import ConnectionFailure, OperationFailure

from psdb.client.target import Target
from psdb.client.target_flags import flags_of
from psdb.directory.data_directory import DirectoryError
from psdb.recovery import archived, journal_listing
from psdb.recovery.journal_listing import MemberLog, Operation, Survey, latest_logs
from psdb.recovery.journals import Source
from psdb.recovery.times import Limit, wall_text
from psdb.recovery.undo import names, server
from psdb.recovery.undo.losses import Losses, read_backup, restore_origin_of
from psdb.recovery.undo.mistake import Mistake
from psdb.recovery.undo.plan import Plan
from psdb.recovery.undo.primaries import Caught
from psdb.recovery.undo.report import TITLE, Report, check_writable, say
from psdb.recovery.undo.selection import TimeRange, short_digest
from psdb.terminal.errors import CommandError
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import error_summary
from psdb.terminal.progress import Progress
from psdb_server.dispatch.error_labels import RETRYABLE_CODES


class Undo:
    """One undo, from reading the journals to its result."""

    def __init__(
        self, target: Target, sources: list[Source], options: argparse.Namespace, stack: ExitStack
    ) -> None:
        self._target, self._sources, self._options, self._stack = target, sources, options, stack
        self._client = stack.enter_context(server.client_of(target))
        backup = options.backup
        self._stored: list[Source] = []
        if history := archived.choose(backup, options.history):
            since = options.since or names.time_in(options.name)
            backup, self._stored = stack.enter_context(
                archived.fetched(history, TITLE, since, None)
            )
        self._backup = read_backup(backup)
        self._ignored = {tuple(field.split(".")) for field in options.ignoreField}
        self._range: TimeRange | None = None
        self._read()

    def _read(self) -> None:
        options, caught = self._options, Caught(self._target, self._client, self._sources)
        survey = Survey([one.journal.end for one in self._backup])
        if options.name is not None:
            survey = replace(survey, keeps=partial(names.may_begin, names.time_in(options.name)))
        with Progress(f"{TITLE}: reading", 0) as progress:
            sources = [*self._stored, *self._sources]
            self._logs = latest_logs(sources, replace(survey, on_read=progress.add))
            for gap in filter(None, (log.gap for log in self._logs)):
                raise CommandError(f"the journal cannot be read to its end: {gap}")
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

    def run(self) -> int:
        options, mistake, plan = self._options, self._mistake, self._plan()
        if self._range is not None and not (mistake.written or plan.shortfalls):
            journal_listing.report_reach(self._logs, TITLE)
            raise CommandError(
                f"the journal has no such write to {', '.join(options.namespace)} from "
                f"{options.since} until {self._range.until}; omit --since to list the operations"
            )
        for name in options.namespace:
            if not self._losses.has_namespace(name):
                raise CommandError(f"there is no database or collection {name}; check --namespace")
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
        report.print_results(flags_of(self._target))
        return EXIT_FAILED if report.obstacles or report.has_failures or plan.lacks_history else 0

    def _title(self) -> str:
        if (operation := self._mistake.operation) is None:
            assert self._range is not None
            return f"the writes from {self._range.since} until {self._range.until}"
        kind = "transaction" if self._mistake.transactions else operation.name
        return f"the {kind} of {wall_text(operation.wall_ms)}"

    def _apply(self, total: int) -> Report:
        caught = Caught(self._target, self._client, self._sources)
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
            raise CommandError(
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
        raise CommandError("nothing was changed; without a terminal, add --yes to agree")
    try:
        answer = input("Undo it? [y/N] ")
    except EOFError:
        answer = ""
    if answer.strip().lower() not in ("y", "yes"):
        say("Nothing was changed.")
        return False
    return True
