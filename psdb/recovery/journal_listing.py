"""`psdb journal`: the destructive operations in the retained journal, with their times."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec import Struct

from psdb.cli.messages import print_error
from psdb.launch.data_directory import DISK
from psdb.recovery.replay import sets_in
from psdb.recovery.times import cluster_text, wall_text
from psdb_store.errors import StorageDamagedError
from psdb_store.log import history
from psdb_store.log.entry import Effect, LogEntry
from psdb_store.log.history import entry_times
from psdb_store.log.segments import is_catalog

_AUTOMATIC: Final = ("capped", "migration", "rangeDeletion", "ttl")
_CATALOG_CHANGES: Final = ("drop", "dropDatabase", "dropIndexes", "renameCollection")
_RECORD_CHANGES: Final = {"d": "delete", "u": "update"}
_SAME_COMMAND_MS: Final = 1000
_BATCH_MIN: Final = 100
"""An entry with this many changes may be continued by the next one."""


class _Operation(Struct, order=True):
    """A destructive operation.

    Attributes:
        at, wall_ms: The times of its first entry.
        documents: The number of documents that it changed, if it changes documents.
    """

    at: int
    wall_ms: int
    name: str
    ns: str
    documents: int = 0


def list_operations(dbpath: str) -> int:
    """Print the operations, oldest first. Return the exit code, which is 1 after a gap."""
    operations: list[_Operation] = []
    code, since = 0, 0
    for paths in sets_in(Path(dbpath)).values():
        found, first_ms, gap = max(map(_read, paths), key=lambda read: (not read[2], len(read[0])))
        operations += found
        since = max(since, first_ms)
        if gap:
            print_error(f"later operations are not listed: {gap}", "psdb journal")
            code = 1
    write = sys.stdout.write
    write(f"{'--until':<18}{'time':<26}{'operation':<18}{'documents':>9}  namespace\n")
    for one in sorted(operations):
        ns = one.ns if one.ns.isprintable() else ascii(one.ns)
        write(f"{cluster_text(one.at):<18}{wall_text(one.wall_ms):<26}")
        write(f"{one.name:<18}{one.documents or '':>9}  {ns}\n")
    if since:
        write(f"The journal reaches back to {wall_text(since)}.\n")
    return code


def _read(path: Path) -> tuple[list[_Operation], int, str]:
    """Return a member's operations, the wall time of its first entry, and any gap in its log."""
    operations: list[_Operation] = []
    first_ms = last_ms = 0
    is_batch = False  # a command that changes many documents is logged in batches
    try:
        for line in history.entries_after(DISK, str(path), None):
            first_ms = first_ms or entry_times(line)[1]
            if not (is_catalog(line) or b'{"op":"d"' in line or line.count(b'{"op":"u"') > 1):
                continue
            for new in _operations_in(LogEntry.parse(line)):
                old = (
                    operations[-1]
                    if is_batch and new.wall_ms - last_ms < _SAME_COMMAND_MS
                    else None
                )
                if old is not None and (old.name, old.ns) == (new.name, new.ns):
                    old.documents += new.documents
                else:
                    operations.append(new)
                is_batch = new.name in _RECORD_CHANGES.values() and new.documents >= _BATCH_MIN
                last_ms = new.wall_ms
    except StorageDamagedError as error:
        return operations, first_ms, error.message
    return operations, first_ms, ""


def _operations_in(entry: LogEntry) -> Iterator[_Operation]:
    at, wall_ms = entry_times(entry.line)
    effects = list(filter(_is_of_user, entry.effects)) if entry.kind != "prepare" else []
    counts = Counter((one.op, one.ns) for one in effects if one.op in _RECORD_CHANGES)
    for (op, ns), count in counts.items():
        if op == "d" or count > 1:
            yield _Operation(at, wall_ms, _RECORD_CHANGES[op], ns, count)
    for effect in effects:
        change = effect.document if effect.op == "c" else None
        if change is not None and (verb := next(iter(change))) in _CATALOG_CHANGES:
            ns = effect.ns.partition(".")[0] if verb == "dropDatabase" else effect.ns
            yield _Operation(at, wall_ms, verb, ns, change.get("count", 0))


def _is_of_user(effect: Effect) -> bool:
    return effect.by not in _AUTOMATIC and not effect.ns.startswith(("config.", "local."))
