"""Recreating `cluster.json` from the addresses that the members have stored."""

from __future__ import annotations

from contextlib import suppress

from psdb.directory import cluster_file
from psdb.directory.cluster_file import HOST, Process
from psdb.directory.data_directory import CONFIG, Classification
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_store.errors import StorageDamagedError
from psdb_store.repair.salvage import Salvage
from psdb_wire.connectors import addresses, set_name


def recover_processes(found: Classification, sets: dict[str, Salvage]) -> list[Process]:
    """Return the processes whose ports are known. `psdb up` assigns ports to the others."""
    known: dict[str, Process] = {}
    with suppress(StorageDamagedError):
        known = cluster_file.read(found.path)
    for name, hosts in _stored_addresses(sets).items():
        role = "configsvr" if name == CONFIG and len(sets) > 1 else "shardsvr"
        ports = [port for host, port in map(split_address, hosts) if host == HOST]
        for number, port in enumerate(ports):
            known.setdefault(f"{name}-{number}", Process(f"{name}-{number}", role, name, port))
    return list(known.values())


def _stored_addresses(sets: dict[str, Salvage]) -> dict[str, list[str]]:
    """Return the members of each set, by its own configuration or else by what others know."""
    strings = []
    for salvage in sets.values():
        strings += [row["host"] for row in salvage.documents("config.shards")]
        if identity := salvage.find(f"admin.{VERSION_COLLECTION}", SHARD_IDENTITY):
            strings.append(identity["configsvrConnectionString"])
    hosts = {name: addresses(one) for one in strings if (name := set_name(one)) in sets and name}
    for name, salvage in sets.items():
        if salvage.membership is not None:
            hosts[name] = [row["host"] for row in salvage.membership["members"]]
    return hosts
