"""`addShard`: check a server, give it an identity and settings, and register it with its databases.

The checks change nothing, except that they complete the server's removal from a cluster. The server
itself decides whether it takes the identity, so that two clusters cannot both add it. One log entry
then registers it, and if that has become impossible, the identity is taken back. If the config
server crashes in between, the same command completes the work.

For a server that is one of this cluster's shards already, the command records its new addresses.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import engines
from psdb_configsvr.catalog import sharding_catalog as catalog
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore, Changes
from psdb_configsvr.ddl.remove_shard import TOPOLOGY, clear_identity
from psdb_configsvr.shards.reachability import check_reachable
from psdb_server.auth.client_login import LOGINS, client_host
from psdb_server.peers.joining_settings import align_settings
from psdb_shardsvr.core.shard_identity import is_of_cluster
from psdb_wire.connectors import Peer, addresses, set_name

_OLD_ADDRESS_SECONDS: Final = 3.0


async def add(
    cluster: ClusterContext, config: Peer, host: str, args: Document, config_host: str
) -> str:
    """Add a server or replica set as a shard, unless it is one already, and return its name."""
    store, name = cluster.store, args.get("name")
    _check_arguments(host, args)
    engine, login = await engines.detect_engine(cluster.peers, host, args), engines.login_of(args)
    peer = cluster.peers.peer(host if engine is None else client_host(host, login), "")
    _check_server(host, await _ask(peer, host, {"hello": 1}), is_native=engine is None)
    async with cluster.coordinators.lock(TOPOLOGY):
        await cluster.linearize()  # a deposed primary could take a registered shard for a leftover
        if engine is None:
            # A removed shard keeps its identity for its last readers, and refuses other clusters.
            with suppress(MongoError):  # the next command reports a failure
                await peer.command("admin", {"_shardsvrFinishDeparture": 1})
            await _record_move(cluster, peer, host, name)
        known = catalog.existing_shard(store, host, name)
        if name == catalog.CONFIG_SHARD:
            reason = "use of shard replica set with name 'config' is not allowed"
            raise MongoError(Code.BAD_VALUE, reason)
        if known is None:
            catalog.check_new_servers(store, host)
        name = known["_id"] if known else catalog.new_shard_name(store, host, name)
        if engine is None and await _has_identity(store, peer, host, config_host) and not known:
            # Complete its removal, during which it was unreachable.
            await _ask(peer, host, {"_shardsvrClearIdentity": 1})
        listed = await _ask(peer, host, {"listDatabases": 1, "nameOnly": True})
        names = [row["name"] for row in listed["databases"] if known is None]
        names = [each for each in names if each not in catalog.INTERNAL_DATABASES]
        catalog.check_databases(store, host, names)
        if engine is not None:
            await store.catalog.create_if_missing("config", LOGINS, {})
            await store.ready("databases", "shards", LOGINS)
            changes: Changes = [(LOGINS, {"_id": host, "login": login})]
            if known and engines.UNCONFIRMED in known:
                changes.append(("shards", engines.confirmed(known)))
            store.write(changes if known else changes + _rows(store, name, host, engine, names))
        else:
            if known is None:
                await check_reachable(cluster, host, config_host)
            identity = {"shardName": name, "configsvrConnectionString": config_host}
            await peer.command("admin", {"_shardsvrSetIdentity": 1, **identity})
            if known is None:
                await _register(cluster, config, name, peer.follow() or host, names)
        if known is None:
            await store.note("addShard", "", {"name": name, "host": host})
        await store.settled()
    return str(name)


async def _record_move(cluster: ClusterContext, peer: Peer, host: str, name: str | None) -> None:
    """Update the host string of a registered shard that now runs at `host`.

    Raises IllegalOperation (20) if another primary of the shard still answers at the old addresses.
    """
    store, state = cluster.store, await _ask(peer, host, {"shardingState": 1})
    row = store.find("shards", state.get("shardName", ""))
    own = (store.find("version", 1) or {}).get("clusterId")
    if row is None or state.get("clusterId") != own or name not in (None, row["_id"]):
        return
    old = row["host"]
    if set_name(old) == set_name(host) and not set(addresses(old)).isdisjoint(addresses(host)):
        return
    before: Document = {}
    with suppress(MongoError, TimeoutError):
        async with asyncio.timeout(_OLD_ADDRESS_SECONDS):
            before = await cluster.peers.peer(old).command("admin", {"hello": 1})
    host = peer.follow() or host
    if before.get("isWritablePrimary") and before.get("me", "").lower() not in addresses(host):
        reason = f"A shard named {row['_id']} already exists, and is still running at {old}"
        raise MongoError(Code.ILLEGAL_OPERATION, reason)
    await store.ready("shards")
    store.write([("shards", {**(store.find("shards", row["_id"]) or row), "host": host})])
    cluster.log.info(7200090, "A shard has moved", shard=row["_id"], connectionString=host)


async def _register(
    cluster: ClusterContext, config: Peer, name: str, host: str, databases: list[str]
) -> None:
    try:
        is_first = not cluster.store.shards()
        await align_settings(config, cluster.peers.peer(host, name), is_first=is_first)
        await cluster.store.ready("databases", "shards")
        rows = _rows(cluster.store, name, host, None, databases)
    except MongoError:  # a setting was refused, or a client has created one of the databases
        await clear_identity(cluster, host)
        raise
    cluster.store.write(rows)


def _rows(
    store: CatalogStore, name: str, host: str, engine: Document | None, databases: list[str]
) -> Changes:
    catalog.check_databases(store, host, databases)
    return [
        ("shards", catalog.new_shard_row(store, name, host, engine)),
        *(("databases", catalog.new_database_row(store, db, name)) for db in databases),
    ]


async def _ask(peer: Peer, host: str, command: Document) -> Document:
    try:
        return await peer.command("admin", command)
    except MongoError as error:
        if error.code == Code.INCONSISTENT_SHARD_IDENTITY:
            raise _of_another_cluster(host) from error
        if error.code == Code.FAILED_TO_SATISFY_READ_PREFERENCE:  # the set has no primary
            raise
        raise MongoError(
            Code.OPERATION_FAILED, f"Could not connect to shard {host} :: caused by :: {error}"
        ) from error


async def _has_identity(store: CatalogStore, peer: Peer, host: str, config_host: str) -> bool:
    """Return whether a server has an identity. Raises IllegalOperation (20) for a foreign one."""
    state = await _ask(peer, host, {"shardingState": 1})
    own = (store.find("version", 1) or {}).get("clusterId")
    if state["enabled"] and not is_of_cluster(
        state.get("clusterId"), state["configServer"], own, config_host
    ):
        raise _of_another_cluster(host)
    return bool(state["enabled"])


def _of_another_cluster(host: str) -> MongoError:
    return MongoError(
        Code.ILLEGAL_OPERATION,
        f"Can't add shard {host} because the replica set already contains sharding data: it "
        "belongs to another cluster. Remove it there first. If that cluster no longer exists, "
        "delete the document 'shardIdentity' from the shard's admin.system.version",
    )


def _check_arguments(host: str, args: Document) -> None:
    if "maxSize" in args:
        raise MongoError(40415, "BSON field 'addShard.maxSize' is an unknown field.")
    if args.get("name") == "":
        raise MongoError(Code.BAD_VALUE, "shard name cannot be empty")
    if not host or not all(addresses(host)):
        raise MongoError(Code.FAILED_TO_PARSE, f"'{host}' names no host of a shard")


def _check_server(host: str, hello: Document, *, is_native: bool) -> None:
    """Check that a server can be a shard, and that all addresses in `host` are in its set."""
    name, actual = set_name(host), hello.get("setName")
    problem = None
    if hello.get("msg") == "isdbgrid":
        raise MongoError(Code.ILLEGAL_OPERATION, "cannot add a mongos as a shard")
    if is_native and "configsvr" in hello:
        problem = f"Cannot add {host} as a shard since it is a config server"
    elif actual and not name:
        problem = (
            f"host is part of set {actual}; use replica set url format <setname>/<server1>,"
            "<server2>, ..."
        )
    elif name and actual and name != actual:
        problem = (
            f"the provided connection string ({host}) does not match the actual set name {actual}"
        )
    elif name and actual:
        roles = ("hosts", "passives", "arbiters")
        members = {address.lower() for role in roles for address in hello.get(role, ())}
        unknown = [address for address in addresses(host) if address not in members]
        if unknown:
            problem = (
                f"in seed list {host}, host {unknown[0]} does not belong to replica set {name}"
            )
    if problem is not None:
        raise MongoError(Code.OPERATION_FAILED, problem)
