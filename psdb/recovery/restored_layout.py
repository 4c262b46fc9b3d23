"""The layout of a restored multi-process deployment, so that its `psdb up` flags start it.

A backup has one copy of each replica set. That copy becomes the set's first electable member, and
the others start empty and synchronize from it. The shards and config servers get the ports that the
restored catalog names.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from psdb.launch.layout import HOST, Layout, Process
from psdb.launch.shape import MEMBERS_MAX, Shape
from psdb.recovery.new_config import seed_of
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_world.real import real_world


def write(dbpath: Path, members: dict[Path, Document | None]) -> Shape | None:
    """Write the layout for restored members, given each one's directory and set configuration.

    Returns the shape that starts them, or None for a deployment that `psdb up` cannot have started.
    """
    processes = []
    first_members = {}
    for directory, config in members.items():
        if config is None or "/" in (name := config["_id"]) or name.startswith("."):
            return None
        addresses = [split_address(member["host"]) for member in config["members"]]
        if any(host != HOST for host, _ in addresses):
            return None
        role = "configsvr" if config.get("configsvr") else "shardsvr"
        processes += [
            Process(f"{name}-{number}", role, name, port)
            for number, (_, port) in enumerate(addresses)
        ]
        first_members[f"{name}-{seed_of(config)}"] = directory
    if (shape := _shape(Counter(process.replica_set for process in processes))) is None:
        return None
    if shape.replica_set:
        processes = []  # a replica set alone is initiated again, on any ports
    for name, directory in first_members.items():
        if directory != dbpath / name:  # a link, so that the member can also be started by itself
            (dbpath / name).symlink_to(directory.relative_to(dbpath))
    Layout(dbpath, tuple(processes)).write(real_world().secrets)
    return shape


def _shape(sizes: dict[str, int]) -> Shape | None:
    """Return the smallest shape with these replica sets. `removeShard` leaves gaps among them."""
    if len(sizes) == 1:
        return Shape(*sizes.popitem())
    counts = {f"shard{number}": number + 1 for number in range(MEMBERS_MAX)}
    config_servers = sizes.pop("config", 0)
    if not config_servers or sizes.keys() - counts.keys():
        return None
    shape = Shape("", max(sizes.values()), max(counts[name] for name in sizes), config_servers)
    return Shape(routers=2) if shape.is_one_process else shape
