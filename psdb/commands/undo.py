"""`psdb undo`: lists the operations, or undoes some."""

from __future__ import annotations

import argparse
import sqlite3
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from psdb.client import target_flags
from psdb.commands.common.journals import declare_filters
from psdb.recovery import journal_listing
from psdb.recovery.archived import HISTORY_HELP
from psdb.recovery.journal_listing import Filter, Survey, latest_logs
from psdb.recovery.journals import Source, sources_in
from psdb.recovery.times import parse_limit
from psdb.recovery.undo import listing, names, server
from psdb.recovery.undo.procedure import Undo
from psdb.recovery.undo.report import TITLE, say
from psdb.recovery.undo.selection import KINDS
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError
from psdb.terminal.progress import Progress

_LISTED: Final = 20
_LISTING_FLAGS: Final = ("last", "minDocuments")
_FILTER_FLAGS: Final = ("namespace", "operation")
_UNDO_FLAGS: Final = (
    "backup",
    "history",
    "host",
    "ignoreField",
    "out",
    "server_port",
    "uri",
    "yes",
)


def declare(flags: Flags) -> None:
    text = "the operation to reverse: its name in the list, or its time in psdb journal (default: "
    flags.add("name NAME", f"{text}list the recent operations)", nargs="?")
    text = "data directory, whose server may be running, and is found without --uri or --host; "
    text += "repeat it for the servers of a cluster (default: psdb-data)"
    flags.add("--dbpath DIR", text, action="append")
    listed = flags.section("without NAME")
    declare_filters(listed, "single updates, and transactions", "insert", "ttl")
    listed.add("--last N", "list this many operations, or with 0 all (default: 20)", type=int)
    add = flags.section("instead of NAME").add
    text = (
        "reverse all writes to each --namespace from this time on, or those of each --operation; "
    )
    text += "a cluster time from the list, or an ISO 8601 time (UTC by default)"
    add("--since TIME", text, type=parse_limit)
    text = "the first time that --since does not include (default: now)"
    add("--until TIME", text, type=parse_limit)
    add = flags.section("with NAME or --since").add
    text = "leave this field as it is, so that later writes to it are no conflict"
    add("--ignoreField PATH", text, repeats=True)
    add("-y --yes", "do not ask for confirmation", default=None)
    text = "a backup from before the operation, or the destination of a continuous one, for "
    add("--backup DEST", f"{text}documents that are older than the journal")
    add("--history NAME", HISTORY_HELP)
    text = "directory for the earlier versions of the documents that cannot return (default: the "
    add("--out DIR", f"{text}current directory)")
    target_flags.declare(flags)


def run(options: argparse.Namespace) -> int:
    options.dbpath = options.dbpath or ["psdb-data"]
    _check_flags(options)
    given = target_flags.target_of(options, default="")
    try:
        with sources_in(options.dbpath) as sources, ExitStack() as stack:
            if options.name is None and options.since is None:
                return _list(sources, options)
            target = stack.enter_context(server.own_server(given, options.dbpath, sources))
            return Undo(target, sources, options, stack).run()
    except sqlite3.OperationalError as error:
        remedy = "set TMPDIR to a directory with more room"
        raise CommandError(f"a temporary file has failed ({error})", remedy) from error


def _check_flags(options: argparse.Namespace) -> None:
    def refuse(flags: Sequence[str], reason: str) -> None:
        for flag in flags:
            if getattr(options, flag) not in (None, []):
                raise CommandError(f"--{flag.removeprefix('server_')} {reason}")

    if options.name is not None:
        refuse(("since", "until"), "selects a range of writes; omit it, or the NAME")
        refuse(_LISTING_FLAGS, "applies only to the list; omit it, or the NAME")
        refuse(_FILTER_FLAGS, "applies only to the list and to --since; omit it, or the NAME")
        names.time_in(options.name)
    elif options.since is not None:
        refuse(_LISTING_FLAGS, "applies only to the list; omit it, or --since")
        if not options.namespace:
            raise CommandError("--since needs --namespace, the database or collection to reverse")
        for kind in set(options.operation).difference(KINDS):
            raise CommandError(f"a range does not reverse a {kind}; undo that by its NAME")
    else:
        refuse(["until"], "needs --since")
        refuse(_UNDO_FLAGS, "needs the NAME of an operation, or --since")
        if "insert" in options.operation:
            raise CommandError("the list has no inserts; --operation insert needs --since")
    for field in options.ignoreField:
        if "" in field.split(".") or field.partition(".")[0] == "_id":
            raise CommandError(
                f"--ignoreField needs the path of a field besides _id, not {field!r}"
            )


def _list(sources: list[Source], options: argparse.Namespace) -> int:
    last = _LISTED if options.last is None else options.last
    if last < 0:
        raise CommandError("--last cannot be negative")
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
