"""The commands that start a restored deployment, which `psdb restore` prints."""

from __future__ import annotations

import shlex
from pathlib import Path

from msgspec import Struct

from psdb.directory.cluster_file import HOST
from psdb.directory.data_directory import CONFIG
from psdb.directory.layout import next_port
from psdb.directory.new_config import seed_of
from psdb.directory.shape import Shape
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import split_address
from psdb_wire.connectors import addresses

_DEFAULT_PORT = 27017


class RestoredMember(Struct, frozen=True):
    """A restored data directory.

    Attributes:
        config: The configuration of its replica set, if it has one.
        host: Its connection string, or "" if it may start at any address.
    """

    dbpath: str
    config: Document | None
    host: str


def with_psdb_up(
    target: Path,
    members: dict[str, RestoredMember],
    shape: Shape,
    port: int | None,
    security: list[str],
) -> str:
    """Return the `psdb up` command. `port` is that of the restore, if it had one."""
    words: list[object] = ["up", "--dbpath", target]
    if shape.replica_set:
        words += ["--replset", shape.replica_set, "--replicas", shape.replicas]
    elif not shape.is_one_process:
        words += ["--shards", shape.shards, "--replicas", shape.replicas]
        words += ["--configsvrs", shape.config_servers, "--routers", shape.routers]
    if port is not None:
        words += ["--port", port if shape.replica_set else _router_port(members)]
    return _command([*words, *security])


def of_servers(
    members: dict[str, RestoredMember], security: list[str], *, has_moved: bool
) -> list[str]:
    """Return one command for each server, which ends with the flags in `security`."""
    commands = []
    for name, member in members.items():
        config = member.config or {}
        role = "configsvr" if name == CONFIG or config.get("configsvr") else "shardsvr"
        words = [role, *(("--replSet", config["_id"]) if config else ()), "--dbpath"]
        if not member.host:
            note = "  # then run rs.initiate()" if config else ""
            commands.append(_command([*words, member.dbpath, *security]) + note)
            continue
        for number, address in enumerate(addresses(member.host)):
            host, port = split_address(address)
            has_data = not config or number == seed_of(config)
            dbpath = member.dbpath if has_data else f"{member.dbpath}-{number}"
            bind = () if host in (HOST, "localhost") else ("--bind_ip", f"localhost,{host}")
            commands.append(_command([*words, dbpath, "--port", port, *bind, *security]))
    if CONFIG in members and members[CONFIG].host:
        port = _router_port(members) if has_moved else next_port(_DEFAULT_PORT, _ports(members))
        router = ["router", "--configdb", members[CONFIG].host, "--port", port]
        commands.append(_command([*router, *security]))
    return commands


def _ports(members: dict[str, RestoredMember]) -> list[int]:
    hosts = (one.host for one in members.values() if one.host)
    return [split_address(address)[1] for host in hosts for address in addresses(host)]


def _router_port(members: dict[str, RestoredMember]) -> int:
    """Return a port beside those of the copy, since the original may use the default."""
    taken = _ports(members)
    return next_port(min(taken), taken)


def _command(words: list[object]) -> str:
    return shlex.join(["psdb", *map(str, words)])
