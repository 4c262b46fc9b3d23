"""Which shards are another engine, what it offers, and how the cluster logs in there."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_server.auth.client_login import LOGINS, client_host
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_wire.connectors import Peer, addresses

_NAMES: Final = {"ferretdb": "FerretDB", "ferretdbVersion": "FerretDB", "psdb": "PSDB"}
"""By a field of `buildInfo`."""
RETURNED: Final = "returnedDatabases"


def login_of(args: Document) -> Document:
    """Return the login that `addShard` was given."""
    if ("user" in args) != ("pwd" in args):
        raise MongoError(Code.BAD_VALUE, "a login needs both 'user' and 'pwd'")
    return {name: args[name] for name in ("user", "pwd", "authSource") if name in args}


async def recognise(peers: ClusterPeers, host: str, args: Document) -> Document | None:
    """Return what engine is at a host; None for PSDB, unless it is to be used as a stranger."""
    login = login_of(args)
    is_stranger = bool(args.get("foreign") or login)
    failure = ""
    for address in addresses(host):
        if peers.connect is None or address.endswith(":0"):
            return None
        probe = peers.connect(client_host(address, login))
        try:
            build = await probe.command("admin", {"buildInfo": 1})
            hello = await probe.command("admin", {"isMaster": 1})
        except MongoError as error:
            failure = str(error)
            continue
        finally:
            await probe.close()
        if "psdb" in build and not is_stranger:
            return None
        name = next((name for key, name in _NAMES.items() if key in build), "MongoDB")
        return {
            "name": name,
            "version": build.get("ferretdbVersion", build.get("version")),
            "sessions": "logicalSessionTimeoutMinutes" in hello,
            "replicaSet": "setName" in hello and "$clusterTime" in hello,
        }
    if is_stranger:
        raise MongoError(
            Code.OPERATION_FAILED, f"Could not connect to shard {host} :: caused by :: {failure}"
        )
    return None


async def keep_login(store: CatalogStore, host: str, login: Document) -> None:
    """Store the login to a host, apart from the rows that everybody may list."""
    await store.catalog.create_quietly("config", LOGINS, {})
    await store.ready(LOGINS)
    store.write([(LOGINS, {"_id": host, "login": login})])


def is_foreign(store: CatalogStore, shard: str) -> bool:
    """Tell whether a shard is another engine."""
    return "engine" in (store.find("shards", shard) or {})


def _host(store: CatalogStore, row: Document) -> str:
    if "engine" not in row:
        return str(row["host"])
    kept = store.find(LOGINS, row["host"]) or {}
    return client_host(row["host"], kept.get("login", {}))


def way_to(cluster: ClusterContext, row: Document) -> Peer:
    """Return the way to a shard of either kind."""
    return cluster.peers.peer(_host(cluster.store, row))


def for_routers(store: CatalogStore) -> Document:
    """Return how the other engines are reached, and which databases are or were there."""
    hosts = {row["_id"]: _host(store, row) for row in store.unordered("shards") if "engine" in row}
    databases = store.unordered("databases") if hosts else []
    return {
        "hosts": hosts,
        "away": {row["_id"]: row["primary"] for row in databases if row["primary"] in hosts},
        "returned": {row["_id"]: row["token"] for row in store.unordered(RETURNED)},
    }
