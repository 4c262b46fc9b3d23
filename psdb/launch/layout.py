"""The layout of a multi-process cluster: names, roles, ports and directories of its servers.

The layout is stored in `cluster.json` in the data directory, so that every member keeps its port
across restarts. A restart may add shards, routers or members, but cannot remove any.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict

from psdb.launch import data_directory
from psdb.launch.key_file import write_key
from psdb.launch.shape import Shape
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_world.real import real_world

FILE: Final = data_directory.CLUSTER_FILE
KEY_FILE: Final = "cluster.key"
FORMAT: Final = 1
HOST: Final = "127.0.0.1"


class Process(Struct, frozen=True):
    """One server process of the cluster.

    Attributes:
        name: The base name of its data directory and log file.
        role: Its subcommand: `shardsvr`, `configsvr` or `router`.
        replica_set: The name of its replica set; empty for a router.
    """

    name: str
    role: str
    replica_set: str
    port: int

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"


class Layout(Struct, frozen=True):
    """The processes that share one data directory."""

    dbpath: Path
    processes: tuple[Process, ...]

    @classmethod
    def plan(cls, dbpath: Path, shape: Shape, port: int, free_port: Callable[[], int]) -> Layout:
        """Plan a cluster, keeping the ports of the processes that already exist.

        New processes get consecutive ports from `port` on, or ports from `free_port` if it is 0.
        Raises ValueError if the directory contains another kind of deployment or more processes.
        """
        known = _read(dbpath)
        wanted = shape.processes()
        names = [name for name, _, _ in wanted]
        missing = [name for name in known if name not in names]
        if missing:
            raise ValueError(
                f"{dbpath} contains a cluster that also has {', '.join(missing)}: start it with "
                f"`psdb up {_flags(known)}` or higher counts, or use another --dbpath"
            )
        data_directory.check(dbpath, "processes")
        taken = [process.port for process in known.values()]
        processes = []
        for name, role, replica_set in wanted:
            process = known.get(name)
            if process is None:
                chosen = _next_port(port, taken) if port else free_port()
                taken.append(chosen)
                process = Process(name, role, replica_set, chosen)
            processes.append(process)
        return cls(dbpath, tuple(processes))

    @property
    def key_file(self) -> Path:
        """The generated cluster key. Clusters created by early releases have none."""
        return self.dbpath / KEY_FILE

    def write(self, secrets: Callable[[int], bytes]) -> None:
        """Store the layout durably. A new cluster first gets a key generated from `secrets`."""
        disk, dbpath = real_world().disk, self.dbpath.absolute()
        make_durable_dirs(disk, str(dbpath))
        if not (self.dbpath / FILE).exists():
            write_key(self.key_file, secrets)
        document = {"format": FORMAT, "processes": [asdict(process) for process in self.processes]}
        replace_file(disk, str(dbpath / FILE), f"{json.dumps(document, indent=1)}\n".encode())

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


def _flags(known: dict[str, Process]) -> str:
    """Return the topology flags that describe an existing cluster."""
    sets: dict[str, int] = {}
    for process in known.values():
        sets[process.replica_set] = sets.get(process.replica_set, 0) + 1
    routers = sets.pop("", 1)  # the layout of a restored backup lists no routers
    if all(process.role == "shardsvr" for process in known.values()):
        ((name, replicas),) = sets.items()
        return f"--replset {name} --replicas {replicas}"
    configsvrs = sets.pop("config")
    return (
        f"--shards {len(sets)} --replicas {max(sets.values())} --configsvrs {configsvrs} "
        f"--routers {routers}"
    )


def _next_port(port: int, taken: list[int]) -> int:
    while port in taken:
        port += 1
    return port


def _read(dbpath: Path) -> dict[str, Process]:
    try:
        text = (dbpath / FILE).read_text(encoding="utf-8")
    except FileNotFoundError:
        return {}
    document: dict[str, Any] = json.loads(text)
    if document.get("format") != FORMAT:
        raise ValueError(f"{dbpath / FILE} has format {document.get('format')}, not {FORMAT}")
    rows = [Process(**row) for row in document["processes"]]
    return {process.name: process for process in rows}
