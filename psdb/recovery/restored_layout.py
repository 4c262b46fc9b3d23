"""The layout of a restored multi-process deployment, so that its `psdb up` flags start it.

A backup has one copy of each replica set. That copy becomes the set's first electable member, and
the others start empty and synchronize from it. The shards and config servers get the ports that the
restored catalog names.
"""

from __future__ import annotations

from pathlib import Path

from psdb.directory.layout import HOST, Layout, Process, layout_shape
from psdb.directory.new_config import seed_of
from psdb.directory.shape import Shape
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
    if (shape := layout_shape(processes)) is None:
        return None
    if shape.replica_set:
        processes = []  # a replica set alone is initiated again, on any ports
    for name, directory in first_members.items():
        if directory != dbpath / name:  # a link, so that the member can also be started by itself
            (dbpath / name).symlink_to(directory.relative_to(dbpath))
    Layout(dbpath, tuple(processes)).write(real_world().secrets)
    return shape
