"""`psdb up --grow`: turns the directory of a single process into that of a cluster of processes.

The config server and the shard become the first members of their replica sets:

1. The directory and the free space are verified, the ports are chosen, and a connection between the
   servers is tried. A refusal here has changed nothing.
2. `cluster.json` is written in its unfinished format. This is the commit point: every other command
   and earlier release now refuses the directory, and the next `psdb up` continues with step 3.
3. The members' directories are renamed, and each member learns the new addresses. Both are
   idempotent.
4. `cluster.json` gets its usual format.

The result resembles a restored backup: each set has one member with data, and no configuration.
The usual bootstrap of `cluster_setup` then initiates the sets and adds the other shards.
"""

from __future__ import annotations

import argparse
import asyncio
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import psdb.directory
from psdb.directory import cluster_file, data_directory, disk_room, roster
from psdb.directory.data_directory import CONFIG, DirectoryError
from psdb.directory.key_file import write_key
from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb.launch import rehearsal
from psdb.launch.ports import Ports
from psdb.terminal.errors import UsageError
from psdb.terminal.messages import print_error, print_line
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_store.errors import in_use
from psdb_store.files.inventory import LOCK_NAME
from psdb_wire.connectors import addresses
from psdb_world.files.file_lock import lock_file
from psdb_world.real import RealDisk, real_world

NEXT_STEP: Final = """\
A collection stays on its shard until it is sharded. To spread one, run this in `psdb shell`, with
the names of your database and collection, and a field that its queries use:
  db.getSiblingDB("shop").orders.createIndex({customer: "hashed"})
  sh.shardCollection("shop.orders", {customer: "hashed"})
  sh.reshardCollection("shop.orders", {customer: "hashed"}, {forceRedistribution: true})
The last line divides its documents now. The balancer would wait until it is large."""
_SHARD: Final = "shard0"
_IN_PROCESS: Final = "in-process:0"
_FIRST_MEMBERS: Final = {name: f"{name}-0" for name in (CONFIG, _SHARD)}
_PORT_MAX: Final = 65_535


class PortError(Exception):
    """The router's port is in use."""


def report(step: str) -> None:
    print_line(f"Growing: {step}")


def refusal(dbpath: Path, shape: Shape, command: Sequence[str]) -> UsageError:
    """Return the error for a `command` that would grow a directory, but lacks `--grow`."""
    return UsageError(
        f"{dbpath} contains a single-process cluster, and these flags would turn it into a cluster "
        f"of {len(shape.processes())} processes. The data stays, but there is no way back: "
        "psdb.open and the tools with --dbpath can then only read the directory, and the database "
        "`local` and the commands of a mongod, such as compact and profile, are served only by "
        f"the members. Nothing was changed. To grow it, run:\n  {shlex.join([*command, '--grow'])}"
        "\nTo start it as it is, omit the topology flags; or use another --dbpath"
    )


def begin(dbpath: Path, shape: Shape, options: argparse.Namespace, ports: Ports) -> None:
    """Verify the directory of a single process, and commit it to a layout.

    Raises like `data_directory.require_whole`, PortError, or UsageError for unsuitable options.
    """
    report(f"verifying {dbpath}")
    others = _check_directory(dbpath, shape)
    layout = _plan(dbpath, shape, options.port, ports, others)
    if reason := asyncio.run(rehearsal.obstacle(options, layout.processes[-1].port)):
        raise UsageError(f"{dbpath} cannot grow: {reason}. Nothing was changed")
    with _locked(dbpath / CONFIG), _locked(dbpath / _SHARD):  # the checks above permit a reader
        if (dbpath / cluster_file.FILE).exists():  # another `psdb up --grow` was faster
            raise in_use(str(dbpath))
        cluster_file.write(dbpath, layout.processes, is_finished=False)
    for row in others:  # a stored catalog may have shards that could not reach the others
        if "engine" not in row:
            print_error(
                f"restart {row['host']} with the cluster's --keyFile, and repeat its addShard"
            )


def finish(dbpath: Path) -> None:
    """Complete the steps after the commit point. Raises DBPathInUse (98) beside another process."""
    with _locked(dbpath, roster.LOCK):
        if not cluster_file.is_unfinished(dbpath):
            return
        layout, disk = Layout(dbpath, tuple(cluster_file.read(dbpath).values())), RealDisk()
        moved = {f"{name}/{_IN_PROCESS}": layout.set_address(name) for name in _FIRST_MEMBERS}
        for name, member in _FIRST_MEMBERS.items():
            report(f"{name} becomes the member {member}")
            directory = dbpath / member
            if not directory.exists():
                with _locked(dbpath / name):  # a server may have been started on it by hand
                    disk.rename(str(dbpath / name), str(directory))
            disk.fsync_dir(str(dbpath))
            change = psdb.directory.stored_addresses.move
            asyncio.run(change(str(directory), moved, layout.set_address(CONFIG)))
        roster.record(disk, dbpath, layout.member_names, accepts_losses=True)  # the former names
        if not layout.key_file.exists():
            write_key(layout.key_file, real_world().secrets)
        cluster_file.write(dbpath, layout.processes)


@contextmanager
def _locked(directory: Path, name: str = LOCK_NAME) -> Iterator[None]:
    try:
        unlock = lock_file(str(directory / name))
    except BlockingIOError:
        raise in_use(str(directory)) from None
    try:
        yield
    finally:
        unlock()


def _is_in_process(shard: Document) -> bool:
    return bool(shard["host"].endswith(_IN_PROCESS))


def _check_directory(dbpath: Path, shape: Shape) -> list[Document]:
    """Raise unless every later step can succeed. Return the shards outside the process."""

    def cannot_grow(reason: str) -> DirectoryError:
        return DirectoryError(f"{dbpath} cannot grow: {reason}. Nothing was changed")

    by_hand = "its servers were started separately. Start them that way again, and use addShard"
    data_directory.check_readable(dbpath)
    with data_directory.stopped(dbpath, "one process"):
        # Unlike a startup, this reads every data file: `psdb repair` cannot run after the commit.
        found = data_directory.classify(dbpath, "one process")
        if any(member.membership for member in found.members.values()):
            raise cannot_grow(by_hand)
        shards = psdb.directory.stored_addresses.Shards([], [])
        if CONFIG in found.members:
            shards = asyncio.run(psdb.directory.stored_addresses.read_shards(str(dbpath / CONFIG)))
    own = [row for row in shards.registered if "engine" not in row]
    if own and not any(map(_is_in_process, own)):
        raise cannot_grow(by_hand)
    if found.faults:
        raise found.refusal()
    shard = found.members.get(_SHARD)
    has_identity = shard is not None and data_directory.shard_identities(dbpath / _SHARD, shard)
    if not has_identity or all(row["_id"] != _SHARD for row in own):  # as after a repair
        start = f"psdb up --dbpath {shlex.quote(str(dbpath))}"
        raise cannot_grow(f"{_SHARD} is not registered. Start and stop it once with `{start}`")
    new_sets = {name for _, _, name in shape.processes()} - {"", *_FIRST_MEMBERS}
    for row in (*shards.registered, *shards.removed):
        if taken := new_sets & {row["_id"], row["host"].rpartition("/")[0]}:
            raise cannot_grow(f"the name {min(taken)} is that of {row['host']}. Use fewer --shards")
    for name, role, _ in shape.processes():
        if role != "router" and (dbpath / name).exists():
            raise cannot_grow(f"{dbpath / name} already exists. Move it elsewhere")
    for name in _FIRST_MEMBERS:
        if (dbpath / name).is_mount():
            raise cannot_grow(f"{dbpath / name} is a mount point, which cannot be renamed")
    copies = {dbpath / CONFIG: shape.config_servers - 1, dbpath / _SHARD: shape.replicas - 1}
    if shortage := disk_room.shortage(dbpath, copies):
        raise cannot_grow(f"{shortage}. {disk_room.REMEDY}")
    return [row for row in shards.registered if not _is_in_process(row)]


def _plan(dbpath: Path, shape: Shape, port: int, ports: Ports, others: list[Document]) -> Layout:
    """Give the first router `port`, and the other servers the next ports that are free.

    The ports are stored for good, so those of other programs and of stopped shards are skipped.
    """
    taken = {split_address(one)[1] for row in others for one in addresses(row["host"])}
    try:
        chosen = [ports.reserve(port)]
    except OSError as error:
        raise PortError(f"{error}. Nothing was changed") from None
    wanted = shape.processes()
    following = (one for one in range(port + 1, _PORT_MAX + 1) if port and one not in taken)
    while len(chosen) < len(wanted):
        chosen.append(ports.reserve_first(following))
    pairs = zip(wanted, chosen, strict=True)
    return Layout(dbpath, tuple(cluster_file.Process(*row, number) for row, number in pairs))
