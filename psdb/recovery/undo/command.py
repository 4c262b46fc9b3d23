"""`psdb undo`: reverses one command or transaction, and keeps everything that was written since.

1. `names` finds the operation in the journal's listing, and `mistake` collects its entries.
2. `losses` recomputes what it has destroyed, by a replay of only the affected records (`history`).
3. `server` connects to the directory's own server, or starts one.
4. `reversal` compares each document with its present version. The user sees the counts, and agrees.
5. `writer` repeats the comparison and writes, and `rebuilding` returns what was dropped. Whatever
   cannot return goes to the `report`.

The directory is only read, and every change is a client's request. Editing the log instead would
bypass privileges, replication and change streams, and would need a stopped server. Rolling back to
an earlier time, as `psdb restore` does, would discard the later writes.

An undo stores no progress. Every step is conditional on the present data, so repeating the command
finishes an interrupted undo, and changes nothing after a finished one.
"""

from __future__ import annotations

import argparse
import sqlite3
import sys
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient

from psdb.cli.exit_codes import EXIT_FAILED
from psdb.cli.progress import Progress
from psdb.recovery import backup_files, journal_listing
from psdb.recovery.journal_listing import Filter, MemberLog, Survey, latest_logs
from psdb.recovery.journals import Source, sources_in
from psdb.recovery.times import wall_text
from psdb.recovery.undo import names, rebuilding, server, targets
from psdb.recovery.undo.losses import Losses
from psdb.recovery.undo.mistake import Mistake, is_staging
from psdb.recovery.undo.rebuilding import Rebuilding
from psdb.recovery.undo.report import Report, Tally, counted, say
from psdb.recovery.undo.reversal import Reversal
from psdb.recovery.undo.writer import Writer
from psdb_store.files.inventory import Inventory
from psdb_store.repair.salvage import Salvage
from psdb_world.real import real_world

_TITLE: Final = "psdb undo"
_LISTED: Final = 20
_LISTING_FLAGS: Final = ("last", "minDocuments", "namespace", "operation")
_UNDO_FLAGS: Final = ("backup", "out", "uri", "yes")


def run(options: argparse.Namespace) -> int:
    """List the operations, or undo one. Return the exit code."""
    options.dbpath = options.dbpath or ["psdb-data"]
    if options.name is None:
        _refuse_flags(options, _UNDO_FLAGS, "needs the NAME of an operation")
        with sources_in(options.dbpath) as sources:
            return _list(sources, options)
    _refuse_flags(options, _LISTING_FLAGS, "applies only to the list; omit it, or the NAME")
    names.time_in(options.name)
    try:
        with sources_in(options.dbpath) as sources:
            return _undo(sources, options)
    except sqlite3.OperationalError as error:
        raise ValueError(
            f"a temporary file has failed ({error}); set TMPDIR to a directory with more room"
        ) from error


def _undo(sources: list[Source], options: argparse.Namespace) -> int:
    with server.connected(options, sources) as (client, connection):
        logs, mistake, losses = _read(sources, options.name, options.backup)
        with closing(losses):
            undo = _Undo(client, mistake, losses, has_backup=options.backup is not None)
            has_work = undo.preview()
            if undo.lacks_history:
                _explain_history(logs, has_backup=options.backup is not None)
            if not has_work:
                say("Nothing to do.")
                return EXIT_FAILED if undo.lacks_history else 0
            if not (options.yes or _is_confirmed()):
                return EXIT_FAILED
            prefix = Path(options.out or "", f"psdb-undo-{names.name_of(mistake.operation)}")
            report = undo.apply(prefix)
    report.print_results(connection)
    return EXIT_FAILED if report.obstacles or report.has_failures or undo.lacks_history else 0


def _refuse_flags(options: argparse.Namespace, flags: Sequence[str], reason: str) -> None:
    for flag in flags:
        if getattr(options, flag) not in (None, []):
            raise ValueError(f"--{flag} {reason}")


def _list(sources: list[Source], options: argparse.Namespace) -> int:
    last = _LISTED if options.last is None else options.last
    if last < 0:
        raise ValueError("--last cannot be negative")
    with Progress(f"{_TITLE}: reading", 0) as progress:
        logs = latest_logs(sources, Survey(on_read=progress.add))
        found = names.listed(
            logs, Filter(options.operation, options.namespace, options.minDocuments)
        )
    names.print_table(found[-last:])
    if 0 < last < len(found):
        say(f"Omitted as older: {len(found) - last}. --last 0 lists them.")
    if options.minDocuments is None:
        say("--minDocuments 1 also lists updates of single documents.")
    code = journal_listing.report_reach(logs, _TITLE)
    if found:
        say("Add a NAME to see what would return. Nothing changes until you agree.")
    return code


def _read(
    sources: list[Source], name: str, backup: str | None
) -> tuple[list[MemberLog], Mistake, Losses]:
    members: list[Inventory] = []
    if backup is not None:
        index = backup_files.read_index(backup)
        members = [backup_files.read_member(Path(backup), index, one) for one in index.members]
    with Progress(f"{_TITLE}: reading", 0) as progress:
        ends, keeps = (
            [one.journal.end for one in members],
            partial(names.may_begin, names.time_in(name)),
        )
        logs = latest_logs(sources, Survey(ends, keeps, progress.add))
        for gap in filter(None, (log.gap for log in logs)):
            raise ValueError(f"the journal cannot be read to its end: {gap}")
        mistake = Mistake(logs, names.find(logs, name))
        with Progress(_TITLE, 0, "documents replayed") as replaying:
            return logs, mistake, Losses(mistake, _bases(mistake, members), replaying)


def _bases(mistake: Mistake, members: list[Inventory]) -> dict[MemberLog, Salvage]:
    """Return the members of a backup that the affected logs continue."""
    bases = {}
    for log, part in mistake.parts.items() if members else ():
        fitting = [one for one in members if one.journal.end in (log.start, *log.reached)]
        member = max(fitting, key=lambda one: one.recency, default=None)
        if member is None and log.start.index:
            raise ValueError(
                f"the journal of {log.source.path} does not continue the backup: that is from "
                f"before {wall_text(log.first_ms)}, or of another deployment"
            )
        if member is not None and member.journal.end.index >= min(part.indexes):
            raise ValueError("the backup was made after that operation began; use an earlier one")
        if member is not None:
            bases[log] = Salvage(real_world(), member.dbpath)
    return bases


def _explain_history(logs: list[MemberLog], *, has_backup: bool) -> None:
    journal_listing.report_reach(logs, _TITLE)
    if not has_backup:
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


class _Undo:
    """The preview and the writes of one undo. Raises ValueError if it is refused as a whole."""

    def __init__(
        self, client: MongoClient[Any], mistake: Mistake, losses: Losses, *, has_backup: bool
    ) -> None:
        self._client, self._mistake, self._losses = client, mistake, losses
        # An empty collection in their place would only take the name from an undo with a backup.
        self._lost = list(filter(losses.is_lost, losses.dropped))
        self._rebuilt = [
            Rebuilding(client, mistake, one) for one in losses.dropped if one not in self._lost
        ]
        at = mistake.operation.at
        present = {uuid: mistake.present_name(ns, at) for uuid, ns in mistake.written.items()}
        self._indexes = [
            (mistake.present_name(one.effect.ns, one.at), one.change["spec"])
            for one in mistake.dropped_indexes.values()
        ]
        for one in self._rebuilt:
            if has_backup and one.can_be_completed:  # an earlier undo may have lacked the backup
                present[one.dropped.uuid] = one.returned_as
                self._indexes += [(one.returned_as, spec) for spec in one.indexes]
        found = {uuid: targets.existing(client, ns) for uuid, ns in present.items()}
        self._writer, self._changes = Writer(client, found), partial(losses.changes, found)
        self._names = mistake.written | {one.uuid: one.ns for one in self._lost}
        self._names |= {
            one.dropped.uuid: one.dropped.ns if one.returned_as else one.free_name()
            for one in self._rebuilt
        }
        self._names |= {uuid: ns for uuid, ns in present.items() if not is_staging(ns)}
        self._total = 0
        self.lacks_history = mistake.is_partial or bool(losses.unknown)
        self.lacks_history |= any(one.options is None for one in losses.dropped)

    def preview(self) -> bool:
        """Print what an undo would do now, and return whether that is anything."""
        operation, losses = self._mistake.operation, self._losses
        kind = "transaction" if self._mistake.is_transaction else operation.name
        say(f"Undoing the {kind} of {wall_text(operation.wall_ms)} would have this result:")
        pending = [one for one in self._rebuilt if not one.returned_as]
        with Progress(_TITLE, 0, "documents compared") as progress:
            tally = Tally(self._names, progress)
            for reversal in self._writer.preview(self._changes()):
                tally.add(reversal)
            for change in losses.changes(one.dropped.uuid for one in pending):
                tally.add(Reversal(change, None, change.before))
        self._total = tally.total
        for one in self._rebuilt:
            say(one.describe())
        for dropped in self._lost:
            say(f"{dropped.ns}: cannot return, because its definition has no history")
        tally.print(with_examples=True)
        for ns, spec in self._indexes:
            say(rebuilding.describe_index(ns, spec))
        for uuid, number in losses.unknown.items():
            say(f"{self._names[uuid]}: {counted(number)} without a history, which cannot return")
        if self._mistake.is_partial:
            say("The journal may no longer have the beginning of this operation.")
        if self._mistake.is_transaction and (tally.obstacles or self.lacks_history):
            say("A transaction is reversed wholly or not at all, so no document would change.")
        return bool(tally.writes or tally.obstacles or pending or self._indexes)

    def apply(self, prefix: Path) -> Report:
        with (
            Progress(f"{_TITLE}: writing", self._total, "documents") as progress,
            closing(Report(self._names, progress, prefix)) as report,
        ):
            if self._mistake.is_transaction:
                self._writer.undo_all(self._changes, report.add, is_known=not self.lacks_history)
            else:
                may_cycle = self._losses.has_intermediate_versions
                self._writer.undo_each(self._changes(), report.add, may_cycle=may_cycle)
            for one in self._rebuilt:
                if not one.returned_as:
                    one.run(self._losses.changes([one.dropped.uuid]), report)
            for ns, spec in self._indexes:
                rebuilding.restore_index(self._client, ns, spec, report)
            if self._mistake.has_continued():
                report.fail("The command was still running. Repeat the undo when it has ended.")
        return report
