"""`psdb repair`: makes a damaged data directory start again, with everything that is intact."""

from __future__ import annotations

import argparse
from collections import deque
from contextlib import ExitStack
from pathlib import Path

from msgspec.structs import replace

from psdb.directory import backup_files, cluster_file, data_directory, roster
from psdb.directory.data_directory import (
    CONFIG,
    DISK,
    REPAIRING,
    Classification,
    DirectoryError,
    Fault,
)
from psdb.directory.layout import Layout
from psdb.recovery.catalog_repair import CatalogRepair
from psdb.recovery.layout_repair import recover_processes
from psdb.recovery.set_repair import SetRepair
from psdb.terminal.exit_codes import EXIT_CANNOT_OPEN
from psdb.terminal.failures import run_tool
from psdb.terminal.messages import print_line
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_store.errors import StorageDamagedError, in_use
from psdb_store.files import relocation
from psdb_store.files.damage import KEPT
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_store.files.inventory import LOCK_NAME
from psdb_store.log import history
from psdb_store.log.hard_state import is_witness
from psdb_store.repair.rebuild import rebuild
from psdb_world.files import ownership
from psdb_world.ports import World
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
        _check_retained_logs(found)
        for fault in found.faults:
            print_line(fault.message)
        if not found.faults:
            print_line(f"{directory} is whole")
            return 0
        if is_witness(DISK, str(directory)):
            raise DirectoryError(
                f"{directory} belongs to an arbiter, which has no data to repair. Start it with an "
                "empty directory, at a time when the primary is running"
            )
        sets = _salvage(found)
        for one in sets.values():
            _report(found, one, dry_run=dry_run)
        if dry_run:
            return 1
        kept = _carry_out(found, sets)
    # A cluster of several processes accepts writes only while it runs.
    destination = ["--uri", "URI"] if kind == "processes" else ["--dbpath", str(directory)]
    for one in sets.values():
        for file in one.omitted:
            print_line(file.advice(kept[file.member], destination))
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


def _check_retained_logs(found: Classification) -> None:
    """Also verify the part of each journal that only oplog readers and lagging members need."""
    for name, member in found.members.items():
        try:
            for segment in member.journal.segments[:1] if not member.journal.is_installing else ():
                deque(history.entries_after(DISK, member.dbpath, segment.before), maxlen=0)
        except StorageDamagedError as error:
            found.faults.append(Fault(name, error.message))


def _salvage(found: Classification) -> dict[str, SetRepair]:
    """Decide what happens to each set, and compute the new states. Nothing is written."""
    world = replace(real_world(), disk=DISK)
    sets = {name: SetRepair(found, names, world) for name, names in found.replica_sets.items()}
    is_resumed = (found.path / REPAIRING).exists()
    if CONFIG in sets and len(sets) > 1:
        if is_resumed or any(one.is_rebuilt for one in sets.values()):
            _reconcile(found, sets, world)
    return sets


def _reconcile(found: Classification, sets: dict[str, SetRepair], world: World) -> None:
    shards = {name: one.salvage for name, one in sets.items() if name != CONFIG}
    config = sets[CONFIG]
    if config.source is None:
        config.salvage.findings.append(f"{CONFIG}: users, roles, zones and settings are lost")
    elif config.is_outdated:
        # The operations that were in progress then have ended since.
        config.salvage.remove_where(f"config.{COORDINATORS}", lambda _: True)
    catalog = CatalogRepair(config.salvage, shards, world.random)
    if found.kind == "processes":  # a single process registers its shards at each start
        layout = _layout(found, sets)
        if lost := [name for name in sets if name not in layout.replica_sets()]:
            raise DirectoryError(
                f"no intact file has the addresses of {', '.join(lost)}. Nothing was changed. Put "
                f"{cluster_file.FILE} back, or run `psdb restore`"
            )
        hosts = {name: layout.set_address(name) for name in shards}
        catalog.register(hosts, layout.set_address(CONFIG))
    catalog.run()


def _layout(found: Classification, sets: dict[str, SetRepair]) -> Layout:
    states = {name: one.salvage for name, one in sets.items()}
    return Layout(found.path, tuple(recover_processes(found, states)))


def _report(found: Classification, one: SetRepair, *, dry_run: bool) -> None:
    for salvage in one.rebuilt_states:
        for finding in salvage.findings:
            if not any(_repeats(finding, fault.message) for fault in found.faults):
                print_line(finding)
        count = sum(len(salvage.records[bytes(c.uuid)]) for c in salvage.catalog.all())
        verb = "a repair would keep" if dry_run else "keeping"
        print_line(f"{salvage.dbpath}: {verb} {count} documents")
    for file in one.omitted:
        print_line(file.finding())
    for name in one.to_empty if dry_run else ():
        print_line(f"{found.path / name}: a repair would move it aside")


def _repeats(finding: str, message: str) -> bool:
    """Return whether a finding says that a file or a line is damaged, as a fault has said."""
    return message.startswith(finding.removesuffix("the line is damaged"))


def _carry_out(found: Classification, sets: dict[str, SetRepair]) -> dict[Path, Path]:
    """Change the directory, in an order that lets an interrupted repair be run again.

    Returns where the old files of each changed member are.
    """
    kept: dict[Path, Path] = {}
    disk, world, directory = RealDisk(), real_world(), found.path
    if found.kind == "processes" and any(fault.member is None for fault in found.faults):
        _layout(found, sets).rewrite(world.secrets)
    for one in sets.values():
        for name in one.to_empty:
            kept[directory / name] = _set_aside(directory, name)
    if found.kind != "server":
        replace_file(disk, str(directory / REPAIRING), b"")
    for one in sets.values():
        for salvage in one.rebuilt_states:
            make_durable_dirs(disk, salvage.dbpath)
            old = rebuild(world, salvage)
            kept.setdefault(Path(salvage.dbpath), Path(old))
            print_line(f"{salvage.dbpath}: the old files are in {old}")
        if one.is_rebuilt and one.salvage.membership is not None and found.kind == "server":
            print_line(f"{directory} has left its replica set, and can initiate a new one")
    if found.kind != "server":
        listed = cluster_file.read(directory) if found.kind == "processes" else found.names
        names = [name for name in found.names if name in listed]
        roster.record(disk, directory, names, accepts_losses=True)
        disk.remove(str(directory / REPAIRING))
        disk.fsync_dir(str(directory))
    return kept


def _set_aside(directory: Path, name: str) -> Path:
    disk = RealDisk()
    kept = relocation.unused_directory(disk, str(directory), KEPT)
    disk.make_dirs(str(directory / kept))
    disk.rename(str(directory / name), str(directory / kept / name))
    disk.fsync_dir(str(directory))
    print_line(f"moved {name} to {directory / kept}")
    return directory / kept / name


def instead_of_start(options: argparse.Namespace) -> int:
    """Run the `--repair` of a server, and return mongod's exit code."""

    def run(_: argparse.Namespace) -> int:
        data_directory.check_readable(dbpath := Path(options.dbpath))
        # A start script may run `mongod --repair` before every start, including the first.
        return repair(dbpath, dry_run=False) if data_directory.has_data(dbpath) else 0

    return EXIT_CANNOT_OPEN if run_tool(run, options) else 0
