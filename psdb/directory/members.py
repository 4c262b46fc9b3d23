"""The members that a copy of a stopped deployment, or of a backup, is made from."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from psdb.directory import backup_files, data_directory
from psdb.directory.backup_files import SINGLE
from psdb.directory.data_directory import CONFIG, DirectoryError
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_store.files.inventory import Inventory


@contextmanager
def stopped_members(
    dbpath: Path, kind: data_directory.Kind, warn: Callable[[str], None]
) -> Iterator[dict[str, Inventory]]:
    """Yield the verified members of a directory, and keep servers from starting on it.

    Each has its whole log, because the commit index on its disk lags behind the last acknowledged
    write.
    """
    with data_directory.stopped(dbpath, kind):
        found = data_directory.classify(dbpath, kind)
        if found.faults:
            raise found.refusal()
        if found.in_transit:
            raise DirectoryError(f"{dbpath} has unfinished work. {data_directory.remedy(dbpath)}")
        members = {name or SINGLE: member for name, member in found.members.items()}
        for member in members.values():
            member.check_has_data()
        if kind == "server":
            members[SINGLE] = _without_delayed_entries(members[SINGLE], warn)
        yield members
    if kind == "server" and len((members[SINGLE].membership or {}).get("members", ())) > 1:
        warn(
            "this is one member of a replica set; unless it was the last primary, the other "
            "members may have later writes"
        )


def _without_delayed_entries(member: Inventory, warn: Callable[[str], None]) -> Inventory:
    """Return what a delayed member has applied. The rest may be the accident to recover from."""
    if member.membership is None or member.member is None:
        return member
    row = ReplSetConfig.parse(member.membership).by_member_id(member.member["id"])
    lines = member.journal.lines
    pending = min(len(lines), member.journal.end.index - member.journal.applied)
    if row is None or not row.delay_seconds or pending <= 0:
        return member
    warn(
        f"this member is delayed; the copy omits the {pending} entries that it has not applied, "
        "which psdb restore --replayFrom can add"
    )
    return backup_files.with_log(member, lines[:-pending])


def has_member_names(stored: dict[str, Inventory]) -> bool:
    """Return whether the directories are those of `psdb up`, which names each member `SET-N`."""
    return list(stored) != [SINGLE] and CONFIG not in stored


def latest_members(stored: dict[str, Inventory]) -> dict[str, Inventory]:
    """Return the most recent member of each set, given all by the names of their directories.

    A set can be initiated only if its other members are empty. The config server comes first.
    """
    members: dict[str, Inventory] = {}
    for directory, member in stored.items():
        name = directory.rpartition("-")[0] if has_member_names(stored) else directory
        if name not in members or member.recency >= members[name].recency:
            members[name] = member
    return dict(sorted(members.items(), key=lambda item: item[0] != CONFIG))
