"""`psdb repair`: makes a damaged data directory start again, with everything that is intact."""

from __future__ import annotations

import shlex
from contextlib import ExitStack
from pathlib import Path

from msgspec.structs import replace

from psdb.cli.messages import print_line
from psdb.launch import data_directory, roster
from psdb.launch.data_directory import DISK, Classification, DirectoryError, State
from psdb.recovery import backup_files
from psdb_store.errors import StorageDamagedError, in_use
from psdb_store.files import relocation
from psdb_store.files.inventory import LOCAL, LOCK_NAME
from psdb_store.repair.rebuild import KEPT, rebuild
from psdb_store.repair.salvage import Salvage
from psdb_world import ownership
from psdb_world.real import RealDisk, real_world


def repair(directory: Path, *, dry_run: bool) -> int:
    """Repair or check a directory. Return the exit code, which is 1 if a check finds damage."""
    directory = directory.absolute()
    if dry_run and (directory / data_directory.BACKUP_INDEX).exists():
        return _check_backup(directory)
    kind = data_directory.kind_of(directory)
    ownership.preserve(str(directory))
    with ExitStack() as locks:
        if dry_run:
            locks.enter_context(data_directory.stopped(directory, kind))
        for name in [] if dry_run else data_directory.member_names(directory, kind):
            _lock(directory / name, locks)
        found = data_directory.classify(directory, kind)
        for fault in found.faults:
            print_line(fault.message)
        if not found.faults:
            print_line(f"{directory} is whole")
            return 0
        to_rebuild, to_empty = _plan(found)
        for name in to_rebuild:
            _repair_member(directory / name, dry_run=dry_run)
        if dry_run:
            return 1
        for name in to_empty:
            _set_aside(directory, name)
        if kind != "server":
            roster.record(RealDisk(), directory, found.names, accepts_losses=True)
    return 0


def _check_backup(directory: Path) -> int:
    index, code = backup_files.read_index(directory), 0
    for name in index.members:
        try:
            backup_files.read_member(directory, index, name)
        except StorageDamagedError as error:
            print_line(error.message)
            code = 1
    print_line(f"the backup {directory} is {'damaged' if code else 'whole'}")
    return code


def _lock(member: Path, locks: ExitStack) -> None:
    """Lock a member that exists, and complete the moves of an interrupted repair."""
    if member.is_dir():
        try:
            locks.callback(RealDisk().lock(str(member / LOCK_NAME)))
        except BlockingIOError:
            raise in_use(str(member)) from None
        relocation.finish(RealDisk(), str(member))


def _plan(found: Classification) -> tuple[list[str], list[str]]:
    """Return the members to rebuild, and those to empty so that they copy from their set."""
    faulty = {fault.member: fault for fault in found.faults}
    to_rebuild, to_empty = [], []
    for name, members in found.replica_sets.items():
        damaged = [member for member in members if member in faulty]
        sound, first = found.sound(members), members[0]
        if sound and found.has_majority(members):
            to_empty += damaged
        elif first == next(iter(sound), first) and (first in sound or first in faulty):
            if first in faulty and faulty[first].state is State.MISMATCHED:
                raise _needs_backup(found, f"{name} does not belong with the other members")
            # `psdb up` initiates a set again on its first member, if the others are empty.
            to_rebuild.append(first)
            to_empty += [member for member in members[1:] if (found.path / member).exists()]
        elif sound or damaged:
            source = shlex.quote(str(found.path / next(iter(sound or damaged))))
            target = shlex.quote(str(found.path / first))
            raise DirectoryError(
                f"{name} can be rebuilt only on its first member: move {target} away, run "
                f"`mv {source} {target}`, and repair again"
            )
        else:
            raise _needs_backup(found, f"{name} has no files to repair")
    if not to_rebuild and not to_empty:
        raise _needs_backup(found, "a repair cannot recreate cluster.json")
    return to_rebuild, to_empty


def _needs_backup(found: Classification, reason: str) -> DirectoryError:
    return DirectoryError(
        f"{reason}. Nothing was changed. Put the right files back or run `psdb restore`; to copy "
        f'what a member of {found.path} holds, see the guide "Disaster recovery"'
    )


def _repair_member(member: Path, *, dry_run: bool) -> None:
    world = real_world()
    for path in (member / LOCAL, member):
        if path == member or data_directory.contains(path, "server"):
            salvage = Salvage(replace(world, disk=DISK), str(path))
            for finding in salvage.findings:
                print_line(finding)
            count = sum(len(salvage.records[bytes(c.uuid)]) for c in salvage.catalog.all())
            if dry_run:
                print_line(f"{path}: a repair would keep {count} documents")
                continue
            kept = rebuild(world, salvage)
            print_line(f"{path}: kept {count} documents; the old files are in {kept}")
            if salvage.was_member:
                print_line(f"{path} has left its replica set, and can initiate a new one")


def _set_aside(directory: Path, name: str) -> None:
    disk = RealDisk()
    kept = relocation.unused_directory(disk, str(directory), KEPT)
    disk.make_dirs(str(directory / kept))
    disk.rename(str(directory / name), str(directory / kept / name))
    disk.fsync_dir(str(directory))
    print_line(f"moved {name} to {directory / kept}; it will copy the data of its replica set")
