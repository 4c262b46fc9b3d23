"""The layout of a multi-process cluster: names, roles, ports and directories of its servers.

The layout is stored in `cluster.json` in the data directory, so that every member keeps its port
across restarts, and a restart needs no topology flags. A restart may add shards, routers or
members, and `psdb scale` adds shards while the cluster runs. Neither can remove any.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from psdb.directory import cluster_file, data_directory, roster
from psdb.directory.cluster_file import FILE, HOST, KEY_FILE, Process
from psdb.directory.key_file import is_key, write_key
from psdb.directory.shape import Shape
from psdb.terminal.errors import UsageError
from psdb_store.errors import StorageDamagedError
from psdb_store.files.durable import make_durable_dirs
from psdb_world.real import RealDisk

__all__ = [
    "HOST",
    "Layout",
    "Process",
    "check_includes",
    "layout_shape",
    "next_port",
    "stored_shape",
]


class Layout(Struct, frozen=True):
    """The processes that share one data directory."""

    dbpath: Path
    processes: tuple[Process, ...]

    @classmethod
    def plan(cls, dbpath: Path, shape: Shape, port: int, free_port: Callable[[], int]) -> Layout:
        """Plan a cluster, keeping the ports of the processes that already exist.

        New processes get consecutive ports from `port` on, or ports from `free_port` if it is 0.
        Raises UsageError if the directory contains another kind of deployment or more processes.
        """
        known = cluster_file.read(dbpath)
        check_includes(shape, dbpath)
        data_directory.check(dbpath, "processes")
        taken = [process.port for process in known.values()]
        processes = []
        for name, role, replica_set in shape.processes():
            process = known.get(name)
            if process is None:
                chosen = next_port(port, taken) if port else free_port()
                taken.append(chosen)
                process = Process(name, role, replica_set, chosen)
            processes.append(process)
        return cls(dbpath, tuple(processes))

    def with_shards(
        self, count: int, choose_port: Callable[[list[int]], int], removed: int = 0
    ) -> Layout:
        """Return the layout with further shards, each with as many members as the first.

        The new processes come last, because a process's position determines its metrics port.
        `choose_port` is given the ports that are taken. Raises UsageError for an invalid count.
        The `removed` shards keep their place in the layout, but do not count.
        """
        if not self.of_role("router"):
            raise UsageError(f"{self.dbpath} contains a replica set, which has no shards")
        sets = self.replica_sets()
        shape = Shape(shards=count + removed, replicas=len(sets["shard0"]))
        shape.check()
        if count < (present := len(sets) - 1 - removed):
            raise UsageError(
                f"the cluster has {present} shards, and their number cannot be lowered; "
                "removeShard moves the data off a shard"
            )
        processes = list(self.processes)
        for name, role, replica_set in shape.processes():
            if role == "shardsvr" and replica_set not in sets:
                port = choose_port([process.port for process in processes])
                processes.append(Process(name, role, replica_set, port))
        return Layout(self.dbpath, tuple(processes))

    @property
    def flags(self) -> str:
        """The topology flags with which `psdb up` starts this cluster."""
        return (layout_shape(self.processes) or Shape()).flags

    @property
    def key_file(self) -> Path:
        """The generated cluster key. Clusters created by early releases have none."""
        return self.dbpath / KEY_FILE

    def write(self, secrets: Callable[[int], bytes]) -> None:
        """Store the layout durably. A new cluster first gets a key generated from `secrets`."""
        disk, dbpath = RealDisk(), self.dbpath.absolute()
        make_durable_dirs(disk, str(dbpath))
        if not (dbpath / roster.FILE).exists():
            # Without a roster, a listed member that has never started would count as lost.
            roster.record(disk, dbpath, self.member_names)
        if not (dbpath / FILE).exists():
            write_key(self.key_file, secrets)
        if list(cluster_file.read(dbpath).values()) != list(self.processes) or not self.processes:
            cluster_file.write(dbpath, self.processes)

    def rewrite(self, secrets: Callable[[int], bytes]) -> None:
        """Replace the stored layout, and a damaged key, whatever state they are in."""
        if self.key_file.exists() and not is_key(self.key_file.read_bytes()):
            write_key(self.key_file, secrets)
        cluster_file.write(self.dbpath, self.processes)

    @property
    def member_names(self) -> list[str]:
        """The names of the processes that have data."""
        return [process.name for process in self.processes if process.role != "router"]

    def of_role(self, role: str) -> list[Process]:
        return [process for process in self.processes if process.role == role]

    def replica_sets(self) -> dict[str, list[Process]]:
        """Return the members of each replica set, by its name."""
        sets: dict[str, list[Process]] = {}
        for process in self.processes:
            if process.replica_set:
                sets.setdefault(process.replica_set, []).append(process)
        return sets

    def set_address(self, name: str) -> str:
        """Return `name/host:port,…`."""
        members = self.replica_sets()[name]
        return f"{name}/{','.join(member.address for member in members)}"

    @property
    def uri(self) -> str:
        """The connection string for drivers."""
        routers = self.of_role("router")
        if routers:
            return f"mongodb://{','.join(router.address for router in routers)}/"
        name = self.processes[0].replica_set
        hosts = ",".join(process.address for process in self.processes)
        return f"mongodb://{hosts}/?replicaSet={name}"

    def directory(self, process: Process) -> Path:
        return self.dbpath / process.name

    def log(self, process: Process) -> Path:
        return self.dbpath / f"{process.name}.log"


def check_includes(shape: Shape, dbpath: Path) -> None:
    """Raise UsageError if a directory's layout has processes that a shape lacks."""
    known = cluster_file.read(dbpath)
    names = [name for name, _, _ in shape.processes()]
    if missing := [name for name in known if name not in names]:
        flags = Layout(dbpath, tuple(known.values())).flags
        raise UsageError(
            f"{dbpath} contains a cluster that also has {', '.join(missing)}: start it with "
            f"`psdb up {flags}` or higher counts and this --dbpath, or use another one"
        )


def layout_shape(processes: Iterable[Process]) -> Shape | None:
    """Return the smallest shape that includes the processes. A restored layout has no routers."""
    sizes = Counter(process.replica_set for process in processes)
    routers = sizes.pop("", 0)
    return Shape.smallest(sizes, routers)


def stored_shape(dbpath: Path) -> Shape | None:
    """Return the shape of the cluster of processes in a directory, if it has one."""
    try:
        if not data_directory.contains(dbpath, "processes"):
            return None
        with suppress(StorageDamagedError, ValueError):
            if (dbpath / FILE).exists():
                return layout_shape(cluster_file.read(dbpath).values())
    except OSError:  # the server reports it
        return None
    # The layout file is missing or unreadable. With any such shape, the supervisor says so.
    return Shape(routers=2)


def next_port(port: int, taken: list[int]) -> int:
    while port in taken:
        port += 1
    return port
