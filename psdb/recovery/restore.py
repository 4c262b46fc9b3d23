"""`psdb restore`: a new data directory from a backup, optionally rolled forward to a later time.

1. The backup is verified, and `replay` extends its logs. A refusal here has written nothing.
   Without a backup, the logs are replayed from their first entries.
2. Each member is copied and opened, which applies its log. `new_cluster` then changes its identity.
3. Its log is restarted, and the configuration of its replica set is left for it to initiate.

The directory is marked as incomplete until everything in it is durable. No server starts on a
marked directory, and another restore may replace its content.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from psdb.archive.history import History
from psdb.directory import backup_files, secured_directory
from psdb.directory.data_directory import CONFIG, DISK, DirectoryError
from psdb.directory.key_file import write_key
from psdb.directory.members import has_member_names, latest_members
from psdb.directory.new_cluster import NewCluster, Placement
from psdb.directory.new_config import seed_of
from psdb.directory.shape import Shape
from psdb.directory.stored_addresses import rewrite
from psdb.recovery import archived, replay, restore_origin, restored_layout, start_commands
from psdb.recovery.journals import Entries, Source, sources_in
from psdb.recovery.start_commands import RestoredMember
from psdb.recovery.times import Limit
from psdb.terminal.errors import CommandError
from psdb.terminal.messages import print_line
from psdb.terminal.progress import Progress
from psdb_base.documents import order
from psdb_shardsvr.catalog.settings import BACKUPS
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_store.engine import Engine
from psdb_store.files import manifest as manifests
from psdb_store.files import restored_set, secured_mark
from psdb_store.files.inventory import JOURNAL, RESTORING, Inventory
from psdb_store.log.hard_state import HardState
from psdb_store.log.segments import Position
from psdb_store.options import StoreOptions
from psdb_world.files import ownership
from psdb_world.files.file_lock import lock_file
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import Disk, World
from psdb_world.real import real_world

_TITLE: Final = "psdb restore"
_KEY_FILE: Final = "restored.key"
_IDLE_SECONDS_MAX: Final = 25
"""An idle primary logs a no-op within twice the default `periodicNoopIntervalSecs`."""


def restore(
    directory: str | None,
    dbpath: str,
    replay_from: Sequence[str],
    until: Limit | None,
    placement: Placement,
) -> int:
    """Restore a backup into an empty data directory. Return the exit code."""
    target, world = Path(dbpath).absolute(), real_world()
    if until is not None and not replay_from:
        raise CommandError(
            "--until needs --replayFrom, the data directory whose journal is replayed"
        )
    inputs = [*([] if directory is None else [directory]), *replay_from]
    if not inputs:
        raise CommandError("name a BACKUP, or with --replayFrom a data directory, or both")
    _check_outside(inputs, target)
    work = Restore(world, DISK, directory, print_line)
    with sources_in(replay_from) as sources:
        asyncio.run(work.prepare(sources, until))
        work.place(placement)
        return _write(world, work, target, placement, inputs)


def restore_history(
    history: History, dbpath: str, until: Limit | None, placement: Placement
) -> int:
    """Restore a continuous backup, up to a time or to its end."""
    target, world = Path(dbpath).absolute(), real_world()
    _check_outside([history.store.name], target)
    if not (target / RESTORING).exists():
        backup_files.require_empty(target)  # before the download
    with archived.fetched(history, _TITLE, until, until) as (backup, sources):
        work = Restore(world, DISK, backup, print_line)
        asyncio.run(work.prepare(sources, until))
        work.place(placement)
        code = _write(world, work, target, placement, [backup])
    print_line(f"to back the copy up too, add --backupTo {shlex.quote(history.store.name)}")
    return code


def _check_outside(inputs: list[str], target: Path) -> None:
    for other in inputs:
        if Path(other).resolve().is_relative_to(target.resolve()):
            raise DirectoryError(f"{other} is inside {target}; restore into another directory")


def _write(
    world: World, work: Restore, target: Path, placement: Placement, inputs: list[str]
) -> int:
    """Fill the target with a prepared restore of the directories `inputs`, and say how to start."""
    ownership.preserve(str(target))
    if not (target / RESTORING).exists():
        backup_files.create_empty(target)
    try:
        unlock = lock_file(str(target / RESTORING))
    except BlockingIOError:
        raise DirectoryError(f"another restore into {target} is running") from None
    try:
        world.disk.fsync_dir(str(target))
        backup_files.clear(world.disk, str(target))  # what an interrupted restore has left
        try:
            restored = asyncio.run(work.write(str(target)))
        except DirectoryError:  # the request does not fit the catalog, or a journal has changed
            backup_files.clear(world.disk, str(target))
            (target / RESTORING).unlink()
            raise
        configs = {Path(one.dbpath): one.config for one in restored.values()}
        shape = restored_layout.write(target, configs)
        is_secured = any(secured_directory.marks(Path(one)) for one in inputs)
        for marked in (target, *configs) if is_secured else ():
            secured_mark.write(world.disk, str(marked))
        commands = _start_commands(target, restored, shape, placement, is_secured=is_secured)
        (target / RESTORING).unlink()
        world.disk.fsync_dir(str(target))
    finally:
        unlock()
    options = "TLS" if is_secured else "authentication and TLS"
    print_line(f"start it as follows, adding the original's options for {options}:")
    for command in commands:
        print_line(f"  {command}")
    return 0


def _start_commands(
    target: Path,
    members: dict[str, RestoredMember],
    shape: Shape | None,
    placement: Placement,
    *,
    is_secured: bool,
) -> list[str]:
    """Return the commands, after creating the key that those of secured servers name."""
    security = ["--auth"] if is_secured else []
    if any(member.host.endswith(":0") for member in members.values()):
        shape = Shape()  # a single-process cluster
    if shape is not None and not placement.addresses:
        return [start_commands.with_psdb_up(target, members, shape, placement.port, security)]
    if is_secured and any(member.config or member.host for member in members.values()):
        write_key(target / _KEY_FILE, real_world().secrets)
        # Shards and empty members have no users, so any local client could create one there.
        security += ["--keyFile", str(target / _KEY_FILE)]
        security += ["--setParameter", "enableLocalhostAuthBypass=false"]
    has_moved = bool(placement.addresses or placement.port)
    return start_commands.of_servers(members, security, has_moved=has_moved)


class Restore:
    """One restore: `prepare` and `place` only read, and `write` creates the members in `world`.

    Args:
        disk: The disk that has the backup in `directory`, if there is one.
        report: Prints a line for the operator.

    Attributes:
        members: What is restored of each set, by the name of its shard, the config server first.
    """

    def __init__(
        self, world: World, disk: Disk, directory: str | None, report: Callable[[str], None]
    ) -> None:
        self._world = world
        self._disk = disk
        self._directory = directory
        self._report = report
        self.members: dict[str, Inventory] = {}
        self._later: dict[str, Entries] = {}
        self._is_cluster = self._is_sharded = self._has_member_names = self._initiates = False
        self._cluster: NewCluster

    async def prepare(self, sources: Sequence[Source], until: Limit | None) -> None:
        """Verify the backup, and continue its logs with those of `sources`."""
        if self._directory is None:
            stored = replay.empty_backup(sources)
        else:
            index = backup_files.read_index(self._directory, self._disk)
            inspect = partial(backup_files.inspect_member, self._disk, self._directory, index)
            stored = {name: await inspect(name) for name in index.members}
        self.members = latest_members(stored)
        self._is_cluster = list(stored) != [backup_files.SINGLE]
        self._has_member_names = has_member_names(stored)
        self._is_sharded = CONFIG in self.members
        if sources:
            rolled = await self._roll_forward(self.members, sources, until)
            self.members = {name: one.summary for name, one in rolled.items()}
            self._later = {name: one.later for name, one in rolled.items()}

    async def _roll_forward(
        self, members: dict[str, Inventory], sources: Sequence[Source], until: Limit | None
    ) -> dict[str, replay.Rolled]:
        clock = self._world.clock
        deadline = clock.monotonic() + _IDLE_SECONDS_MAX
        while True:
            try:
                return replay.roll_forward(members, sources, until, clock.now_ms(), self._report)
            except replay.NotYetProvenError:
                if clock.monotonic() > deadline:
                    raise
            await asyncio.sleep(1)

    def place(self, placement: Placement) -> None:
        """Choose the addresses of the servers."""
        self._initiates = self._is_cluster or bool(placement.addresses or placement.port)
        configs = {name: member.membership for name, member in self.members.items()}
        self._cluster = NewCluster(self._world.random.object_id(), configs, placement, self._report)
        if not self._is_sharded:
            self._cluster.check_names()
            if self._initiates and not self._is_cluster and not self._cluster.configs:
                raise DirectoryError("a standalone server stores no address: start it on any")

    async def write(self, target: str) -> dict[str, RestoredMember]:
        """Restore the members into an empty directory. Return them by the name of their shard."""
        restored: dict[str, RestoredMember] = {}
        for name, member in self.members.items():
            config, host = self._cluster.configs.get(name), self._cluster.host_string(name)
            seed = seed_of(config) if config else 0
            subdirectory = f"{name}-{seed}" if self._has_member_names else name  # as in `psdb up`
            dbpath = f"{target}/{subdirectory}" if self._is_cluster else target
            with Progress(_TITLE, backup_files.data_bytes([member.manifest])) as progress:
                backup_files.copy_checkpoint(self._disk, member, self._world, dbpath, progress)
            backup_files.extend_journal(member, self._later.get(name, ()), self._world, dbpath)
            documents = await self._apply_log(name, dbpath)
            self._restart_log(dbpath, None if self._later.get(name) else member.journal.end)
            if config is not None and self._initiates:
                restored_set.write(self._world.disk, dbpath, config)
            where = f", for {host}" if host and self._initiates else ""
            self._report(f"restored {documents} documents to {dbpath}{where}")
            restored[name] = RestoredMember(dbpath, config, host if host and where else "")
        stored = self._cluster.stored_hosts
        return {
            name: replace(one, host=stored.get(name, one.host)) for name, one in restored.items()
        }

    async def _apply_log(self, name: str, dbpath: str) -> int:
        """Load a member, which checks it, and checkpoint its log. Return its number of documents.

        The member leaves its replica set, whose other members are those of the original.
        """
        await HardState.create(self._world, dbpath)
        with Progress(_TITLE, 0, "documents") as progress:
            options = StoreOptions(background=False, leaves_set=True, on_loading=progress.update)
            engine = await Engine.open(self._world, dbpath, options=options)
        try:
            rewrite(engine, "config", BACKUPS, lambda _: None)  # a copy has its own histories
            if self._is_sharded:
                await self._cluster.rewrite(name, engine)
            elif _is_part_of_cluster(engine):
                self._report(
                    "this is only a part of a sharded cluster, and still belongs to it; back up "
                    "through a router to get an independent copy"
                )
            await engine.checkpoint()
            return sum(c.count for c in engine.catalog.all())
        finally:
            await engine.close()

    def _restart_log(self, dbpath: str, backup_end: Position | None) -> None:
        """Remove the checkpointed log, whose configurations new members would otherwise receive."""
        backup_files.clear(self._world.disk, f"{dbpath}/{JOURNAL}")
        manifest = manifests.read_manifest(self._world.disk, dbpath)
        entry_format = manifests.entry_format_of(manifest)
        backup_files.write_journal(self._world, dbpath, manifest, entry_format, ())
        times = timestamp_to_int(manifests.time_of(manifest)), self._world.clock.now_ms()
        origin = restore_origin.Origin(manifests.position_of(manifest), backup_end, times)
        restore_origin.write(self._world.disk, dbpath, origin)


def _is_part_of_cluster(engine: Engine) -> bool:
    versions = engine.collection("admin", VERSION_COLLECTION)
    is_shard = versions is not None and versions.by_id(order.key(SHARD_IDENTITY)) is not None
    return is_shard or engine.collection("config", "shards") is not None
