"""Point-in-time recovery: continuing the logs of a backup with those of the original directory.

The members of a single-process cluster share one clock, so a cut at one cluster time is a state in
which the process could have lost power. The members of a multi-process cluster do not: the config
server can log a drop at an earlier time than a shard logged the writes before it.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb.launch import data_directory
from psdb.launch.data_directory import CONFIG, DISK, DirectoryError
from psdb.recovery.times import Limit, cluster_text, wall_text
from psdb_store.errors import StorageDamagedError
from psdb_store.files.inventory import LOCK_NAME, Inventory
from psdb_store.log import history
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import entry_times, position_at
from psdb_store.log.segments import Position
from psdb_world.files.file_lock import is_locked
from psdb_world.real import RealClock

_COORDINATORS: Final = b'"ns":"config.ddlCoordinators"'
_DESTRUCTIVE: Final = ("drop", "dropDatabase", "renameCollection")
"""The coordinated operations that a restored cluster must not complete."""


class _Tail(Struct):
    """The entries of one log between a backup and a limit.

    Attributes:
        stop: The cluster time of the first entry beyond the limit; None if the log ends before.
    """

    end: Position
    lines: list[bytes] = field(default_factory=list)
    stop: int | None = None


def set_of(name: str, member: Inventory) -> str:
    """Return the name that the members of a backup share if they hold the same data."""
    return str((member.membership or {}).get("_id", name))


def sets_in(dbpath: Path) -> dict[str, list[Path]]:
    """Return the directories of a deployment's members, by the name of their set."""
    kind = data_directory.kind_of(dbpath)
    sets = data_directory.by_set(data_directory.member_names(dbpath, kind), kind)
    return {name: [dbpath / member for member in members] for name, members in sets.items()}


def roll_forward(
    members: dict[str, Inventory], old: Path, until: Limit | None
) -> dict[str, Inventory]:
    """Return the members of a backup, with the entries in `old` up to a limit appended."""
    sets = sets_in(old)
    sources = _match(members, sets, old)
    if until is not None and len(sets) > 1 and data_directory.kind_of(old) == "processes":
        raise DirectoryError(
            "a multi-process sharded cluster cannot be restored to one consistent time. Restore "
            "the backup without --until and --replayFrom"
        )
    _check_limit(members, sets, until)
    tails = {
        name: _best_tail(sources[name], one.journal.end, until) for name, one in members.items()
    }
    cut = min((tail.stop for tail in tails.values() if tail.stop is not None), default=None)
    if cut is not None and CONFIG in sets:
        (config,) = [name for name in members if sources[name] is sets[CONFIG]]
        cut = _before_destructive_operations(tails[config].lines, cut)
    rolled, last = {}, 0
    for name, member in members.items():
        lines = [line for line in tails[name].lines if cut is None or entry_times(line)[0] < cut]
        if cut is not None and member.last_times[0] >= cut:
            raise DirectoryError(f"{until} is not after the backup; restore an earlier backup")
        end = position_at(lines[-1]) if lines else member.journal.end
        journal = replace(member.journal, lines=member.journal.lines + lines, end=end)
        rolled[name] = replace(member, journal=journal)
        last = max(last, rolled[name].last_times[1])
    count = sum(rolled[name].journal.end.index - members[name].journal.end.index for name in rolled)
    where = "to the end of the journal" if cut is None else f"until {cluster_text(cut)}"
    sys.stdout.write(f"replaying {count} entries {where}; the last is from {wall_text(last)}\n")
    return rolled


def _match(
    members: dict[str, Inventory], sets: dict[str, list[Path]], old: Path
) -> dict[str, list[Path]]:
    """Return the directories whose logs continue each member of the backup."""
    if len(members) == len(sets) == 1:
        return dict(zip(members, sets.values(), strict=True))
    if len(sets) > len(members):
        raise DirectoryError(
            f"{old} has members that the backup lacks; use a backup of all of them"
        )
    sources = {}
    for name, member in members.items():
        if (paths := sets.get(set_of(name, member))) is None:
            raise DirectoryError(
                f"{old} has no journal of {name}, so the backup cannot be rolled forward to one "
                "consistent time. --replayFrom needs the directory with all of its members"
            )
        sources[name] = paths
    return sources


def _check_limit(
    members: dict[str, Inventory], sets: dict[str, list[Path]], until: Limit | None
) -> None:
    if until is not None and any(until.excludes(*one.last_times) for one in members.values()):
        raise DirectoryError(f"{until} is not after the backup; restore an earlier backup")
    now_ms = RealClock().now_ms()
    if len(sets) > 1 and (until is None or not until.excludes((now_ms // 1000 + 1) << 32, now_ms)):
        for path in (path for paths in sets.values() for path in paths):
            if is_locked(str(path / LOCK_NAME)):
                raise DirectoryError(
                    f"{path} is in use, so the journals of the cluster have no common end. Stop "
                    "it, or give --until a time that has passed"
                )


def _best_tail(paths: list[Path], base: Position, until: Limit | None) -> _Tail:
    """Return the most recent continuation among the members of a set."""
    tails, gap = [], None
    for path in paths:
        try:
            tails.append(_read_tail(path, base, until))
        except StorageDamagedError as error:
            gap = gap or error
    best = max(tails, key=lambda tail: (tail.end.term, tail.end.index), default=None)
    # A log that merely ends could lag behind the one with the gap.
    if best is None or (gap is not None and best.stop is None and 2 * len(tails) <= len(paths)):
        assert gap is not None
        raise DirectoryError(
            f"the journal does not continue the backup without a gap: {gap.message}. Use a later "
            "backup or an earlier --until; --oplogSize and --oplogMinRetentionHours keep more"
        )
    return best


def _read_tail(path: Path, base: Position, until: Limit | None) -> _Tail:
    tail = _Tail(base)
    for line in history.entries_after(DISK, str(path), base):
        at, wall_ms = entry_times(line)
        if until is not None and until.excludes(at, wall_ms):
            tail.stop = at if until.is_wall else until.value
            break
        tail.lines.append(line)
    tail.end = position_at(tail.lines[-1]) if tail.lines else base
    return tail


def _before_destructive_operations(config_lines: list[bytes], cut: int) -> int:
    """Move a cut to before the drops and renames that are in progress at it."""
    spans: dict[int, list[int]] = {}  # the first and last time of each coordinator's record
    for line in config_lines:
        if _COORDINATORS not in line:
            continue
        at = entry_times(line)[0]
        for effect in LogEntry.parse(line).effects:
            if effect.ns != "config.ddlCoordinators":
                continue
            if effect.op == "i" and effect.body["o"].get("op") in _DESTRUCTIVE:
                spans[effect.rid] = [at, cut]
            elif effect.op == "d" and effect.rid in spans:
                spans[effect.rid][1] = at
    for began, ended in sorted(spans.values(), reverse=True):
        if began < cut <= ended:
            cut = began
    return cut
