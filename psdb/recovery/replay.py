"""Point-in-time recovery: continuing the logs of a backup with those of the original deployment.

The logs of all replica sets are cut at one cluster time. No entry precedes its causes, even those
in other sets, so the result is a state that the cluster could have had after a power failure.
Ordinary recovery then completes or undoes whatever was in progress.

The cut is exact or refused. Each set that belongs to the cluster at that time must show that it has
no further committed entry before it (see `journals`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from psdb.directory.backup_files import SINGLE
from psdb.directory.data_directory import CONFIG, DirectoryError
from psdb.recovery import catalog_log, dates
from psdb.recovery.catalog_log import END_OF_TIME, CoordinatedChange
from psdb.recovery.journals import Entries, SetLog, Source, oldest_first
from psdb.recovery.times import Limit, cluster_text, wall_text
from psdb_shardsvr.core.shard_identity import VERSION_COLLECTION
from psdb_store.files import manifest as manifests
from psdb_store.files.inventory import Inventory
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import entry_times
from psdb_store.log.recovery import JournalContents
from psdb_store.log.segments import START, WITH_CAUSAL_TIMES, is_catalog
from psdb_store.log.spans import span_of

_EMPTY: Final = Inventory("", None, manifests.empty(), True, JournalContents(START, START))
"""The state before the first entry: of a shard that is newer than the backup, or without one."""


class NotYetProvenError(DirectoryError):
    """The log of a running replica set has not passed the limit, but will soon."""


class Rolled(Struct):
    """A member of a backup, and the entries that continue its log."""

    backup: Inventory
    later: Entries

    @property
    def summary(self) -> Inventory:
        """The member as of the last of those entries. It does not hold their lines."""
        if not self.later:
            return self.backup
        log = self.backup.journal
        landmarks = [*log.landmarks, *self.later.memberships]  # a restore needs no terms
        log = replace(log, landmarks=landmarks, last_line=self.later.last, end=self.later.end)
        return replace(self.backup, journal=log)


class _Set(Struct):
    """A replica set or standalone server: its part of the backup, and the entries after that."""

    name: str
    backup: Inventory
    log: SetLog
    lines: Entries

    @property
    def last_times(self) -> tuple[int, int]:
        return entry_times(self.lines.last) if self.lines else self.backup.last_times

    def before(self, cut: int) -> Rolled:
        """Return the backup with the entries before a cluster time."""
        return Rolled(self.backup, self.lines.before(cut))


def empty_backup(sources: Sequence[Source]) -> dict[str, Inventory]:
    """Return the members of the backup that a deployment would have had before its first entry.

    A cluster then had only its config server, whose log shows the shards that were added.
    """
    if any(source.is_config_server for source in sources):
        return {CONFIG: _EMPTY}
    if len({source.set_name or source for source in sources}) > 1:
        raise DirectoryError(
            "these directories are not of one replica set; for a cluster, add a --replayFrom for "
            "the config servers"
        )
    return {SINGLE: _EMPTY}


def roll_forward(
    members: dict[str, Inventory],
    sources: Sequence[Source],
    until: Limit | None,
    now_ms: int,
    report: Callable[[str], None],
) -> dict[str, Rolled]:
    """Return the members of a backup, with the entries of `sources` up to a limit appended.

    Args:
        members: One member of each set, by the name of its shard.

    Raises DirectoryError if the limit cannot be reached exactly.
    """
    if until is not None and any(until.excludes(*one.last_times) for one in members.values()):
        raise _too_early(until)
    cut, sets = _cut(members, sources, until, now_ms)
    rolled = {one.name: one.before(cut) for one in sets}
    if any(
        one.backup is _EMPTY and not one.later for name, one in rolled.items() if name in members
    ):
        raise DirectoryError(f"the journal has no entry before {until or 'its end'}")
    # A log that was read first may lack the cause of an entry in one that was read later.
    while max(len(members), len(sets)) > 1 and any(source.is_running for source in sources):
        earlier = {name: one.later.end for name, one in rolled.items()}
        cut, sets = _cut(members, sources, until, now_ms)
        rolled = {one.name: one.before(cut) for one in sets}
        if earlier == {name: one.later.end for name, one in rolled.items()}:
            break
    if len(rolled) > 1 and cut < END_OF_TIME and not all(one.shares_clock for one in sources):
        _check_causal(rolled)
    if until is not None and (change := _named_change({one.name: one for one in sets}, until)):
        report(
            f"{until} is a step of {change.name} on {change.ns}, which had begun at "
            f"{cluster_text(change.began)}; stopping before that"
        )
    count = sum(len(one.later) for one in rolled.values())
    where = "to the end of the journal" if cut == END_OF_TIME else f"until {cluster_text(cut)}"
    last = max(one.summary.last_times[1] for one in rolled.values())
    report(f"replaying {count} entries {where}; the last is from {wall_text(last)}")
    for one in sets if len(sets) > 1 and until is not None else ():
        if one.last_times[0] + 1 < cut:
            report(f"{one.name} has logged nothing since {wall_text(one.last_times[1])}")
    return rolled


def _too_early(until: Limit) -> DirectoryError:
    return DirectoryError(f"{until} is not after the backup; restore an earlier backup")


# -- reading ---------------------------------------------------------------------------------------


def _read_sets(members: dict[str, Inventory], sources: Sequence[Source]) -> dict[str, _Set]:
    """Read the log of each member of the backup, and that of each shard that was added later.

    A directory belongs to the set whose hash chain it continues, whatever its name.
    """
    unused = dict(enumerate(oldest_first(sources)))
    sets: dict[str, _Set] = {}
    reasons: dict[str, dict[int, str]] = {name: {} for name in members}
    for name, backup in members.items():
        log = SetLog(backup.journal.end, backup.membership)
        set_name = backup.membership["_id"] if backup.membership and len(members) > 1 else None
        for number, source in list(unused.items()):
            if backup is _EMPTY and name == CONFIG and not source.is_config_server:
                continue  # every log continues the empty state
            if set_name is None or source.set_name in (None, set_name):
                tail = log.read(source)
                if tail.continues:
                    log.add(unused.pop(number), tail)
                else:
                    reasons[name][number] = tail.gap
        sets[name] = _Set(name, backup, log, log.proven())
    for name, one in sets.items():
        one.log.gaps += [gap for number, gap in reasons[name].items() if number in unused]
    changes = catalog_log.shard_changes(sets[CONFIG].lines) if CONFIG in sets else []
    for name in dict.fromkeys(name for _, name, is_added in changes if is_added):
        if name not in sets or not sets[name].log.sources:
            sets[name] = _read_new_shard(name, list(unused.values()))
    return sets


def _read_new_shard(name: str, sources: list[Source]) -> _Set:
    """Read the log of a shard that the backup lacks, from its first entry."""
    log = SetLog(START, None)
    for source in sources:
        tail = log.read(source)
        identities = catalog_log.effects_on(f"admin.{VERSION_COLLECTION}", tail.lines)
        if any((effect.document or {}).get("shardName") == name for _, effect in identities):
            log.add(source, tail)
        elif tail.gap and source.set_name in (None, name):
            log.gaps.append(f"{name} was added after the backup, and {tail.gap}")
    return _Set(name, _EMPTY, log, log.proven())


# -- choosing the cut ------------------------------------------------------------------------------


def _cut(
    members: dict[str, Inventory], sources: Sequence[Source], until: Limit | None, now_ms: int
) -> tuple[int, list[_Set]]:
    """Return the first cluster time that is not restored, and the sets that exist at that time."""
    sets = _read_sets(members, sources)
    if len(sets) > 1:
        _check_passed(list(sets.values()), until, now_ms)
    if until is None:
        cut = _common_end(_registered(sets, members, END_OF_TIME))
        return cut, _registered(sets, members, cut)
    change = _named_change(sets, until)
    cut = END_OF_TIME if change is None else change.began
    if until.is_wall:
        start = max(one.backup.last_times[0] for one in sets.values()) + 1
        cut = dates.cluster_time(until.value, [one.lines for one in sets.values()], start, cut)
    else:
        cut = min(cut, until.value)
    present = _registered(sets, members, cut)
    for one in present:
        if one.backup.last_times[0] >= cut:
            raise _too_early(until)
        last = one.last_times
        has_passed = until.excludes(last[0] + 1, last[1]) and last[0] + 1 >= cut
        if not one.log.sources or not (one.log.is_complete or has_passed):
            raise _unproven(one, f"before {until}")
    return cut, present


def _registered(sets: dict[str, _Set], members: dict[str, Inventory], cut: int) -> list[_Set]:
    """Return the config server and the shards of the cluster at a time."""
    changes = catalog_log.shard_changes(sets[CONFIG].lines if CONFIG in sets else ())
    is_present = {name: name in members for name in sets}
    is_present |= {name: is_added for at, name, is_added in changes if at < cut and name != CONFIG}
    return [one for name, one in sets.items() if is_present[name]]


def _check_passed(sets: list[_Set], until: Limit | None, now_ms: int) -> None:
    """Refuse a limit that a running cluster has not reached."""
    now = max(now_ms // 1000 << 32, *(one.last_times[0] + 1 for one in sets))
    for source in (source for one in sets for source in one.log.sources):
        if source.is_running and (until is None or not until.excludes(now, now_ms)):
            raise DirectoryError(
                f"{source.path} is in use, so the journals of the cluster have no common end. "
                "Stop it, or give --until a time that has passed"
            )


def _common_end(sets: list[_Set]) -> int:
    """Return the time up to which all logs are known."""
    ends = [END_OF_TIME]
    for one in sets:
        if not one.log.is_complete and (one.log.gaps or not one.log.sources):
            raise _unproven(one, "")
        if len(sets) == 1:  # nothing has to agree with it, so even uncommitted entries will do
            one.lines = one.log.latest
        elif not one.log.is_complete:
            ends.append(one.last_times[0] + 1)
    if min(ends) <= max(one.backup.last_times[0] for one in sets):
        raise _unproven(min(sets, key=lambda one: one.last_times), "before the backup's end")
    return min(ends)


def _named_change(sets: dict[str, _Set], until: Limit) -> CoordinatedChange | None:
    """If the limit is the time of a shard's drop or rename, return the whole operation.

    Change streams and the journal of a single shard show the shard's time. The operation has begun
    on the config server by then, so the restored cluster would complete it.
    """
    changes = catalog_log.coordinated_changes(sets[CONFIG].lines if CONFIG in sets else ())
    for line in (line for one in sets.values() for line in one.lines) if changes else ():
        if is_catalog(line) and until.is_time_of(span_of(line).first, *entry_times(line)):
            at, effects = entry_times(line)[0], LogEntry.parse(line).effects
            for change in changes:
                if any(change.includes(at, effect.ns) for effect in effects):
                    return change
    return None


# -- refusals --------------------------------------------------------------------------------------


def _unproven(one: _Set, before: str) -> DirectoryError:
    if one.log.gaps and one.backup is _EMPTY and one.name in (CONFIG, SINGLE):
        return DirectoryError(
            f"the journal does not reach back to the beginning without a gap: {one.log.gaps[0]}. "
            "Name a BACKUP to start from"
        )
    if one.log.gaps:
        return DirectoryError(
            f"the journal of {one.name} does not continue the backup without a gap: "
            f"{one.log.gaps[0]}. Use a later backup or an earlier --until; --oplogSize and "
            "--oplogMinRetentionHours keep more"
        )
    if not one.log.sources:
        return DirectoryError(
            f"the journal of {one.name} is missing, so the cluster cannot be restored to one "
            "time. Give a --replayFrom for the config servers and for each shard"
        )
    is_running = any(source.is_running for source in one.log.sources)
    return (NotYetProvenError if is_running else DirectoryError)(
        f"the journal of {one.name} is known only until {cluster_text(one.last_times[0] + 1)} "
        f"({wall_text(one.last_times[1])}), and its other members may have entries {before}. Add "
        "a --replayFrom for them, or use an earlier --until"
    )


def _check_causal(rolled: dict[str, Rolled]) -> None:
    for name, member in rolled.items():
        if member.summary.entry_format < WITH_CAUSAL_TIMES:
            raise DirectoryError(
                f"at that time {name} still logged in the format of version 0.3.0 or earlier, so "
                "the cluster cannot be restored to one consistent time. Choose a time after the "
                "upgrade, or restore the backup without --until"
            )
